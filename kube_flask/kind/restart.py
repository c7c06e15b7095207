"""Restarts the kind nodes after a host reboot at their original IP addresses, which certificates and routes need.

Docker gives a starting container the lowest free address, so nodes that start together can swap addresses, and kind's
network does not accept static ones. So the nodes are started one at a time, while placeholder containers occupy the
lower free addresses.
"""

import ipaddress
import json
from collections.abc import Collection, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from itertools import takewhile
from typing import Any

from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.kind import health

SETTLE_TIMEOUT_S = 300.0
"""How long a restarted cluster may take to become healthy. Generous, because recreating it deletes user data."""
PLACEHOLDER_S = 60
"""Lifetime of a placeholder container, so that its address is released even if this process is killed."""


def displaced(known: Mapping[str, str], now: Mapping[str, tuple[bool, str]]) -> list[str]:
    """Return the nodes that are stopped or have a different address, ordered by their original addresses.

    `known` holds the addresses at creation, and `now` the result of `health.containers`. The list is empty if `known`
    and `now` do not contain the same nodes.
    """
    if known.keys() != now.keys():
        return []
    wrong = [name for name, address in known.items() if now[name] != (True, address)]
    return sorted(wrong, key=lambda name: ipaddress.ip_address(known[name]))


def free_below(subnet: str, taken: Collection[str], address: str) -> int:
    """Return how many free addresses Docker would assign before this one."""
    lower = takewhile(lambda host: str(host) != address, ipaddress.ip_network(subnet).hosts())
    return sum(str(host) not in taken for host in lower)


def ensure(shell: Shell, settings: Settings, known: Mapping[str, str]) -> None:
    """Start every stopped or displaced node at its original address.

    Raises:
        StepFailed: a node did not start, or got another address. No data is lost in that case.

    """
    now = health.containers(shell, settings)
    names = displaced(known, now)
    if not names:
        return
    shell.say(f"starting {len(names)} nodes at their original addresses")
    if running := [name for name in names if now[name][0]]:
        shell.run(["docker", "stop", *running])
    for name in names:
        _start(shell, settings, name, known[name])


def _start(shell: Shell, settings: Settings, name: str, address: str) -> None:
    facts = _inspect(shell, "container", name)
    [network] = facts["NetworkSettings"]["Networks"]
    network_info = _inspect(shell, "network", network)
    [subnet] = [one for one in network_info["IPAM"]["Config"] if ":" not in one["Subnet"]]
    taken = {one["IPv4Address"].partition("/")[0]: one["Name"] for one in network_info["Containers"].values()}
    if address in taken:
        raise StepFailed(
            f"{taken[address]} has the address of {name} in the Docker network {network}",
            f"docker stop {taken[address]}, and run this again",
        )
    before = free_below(subnet["Subnet"], {subnet.get("Gateway", ""), *taken}, address)
    with ExitStack() as stack:
        for _ in range(before):
            stack.enter_context(_placeholder(shell, network, facts["Image"]))
        shell.run(
            ["docker", "start", name],
            advice=f"read its log; or {settings.recreate_commands} (deletes all data)",
        )
    if (got := health.containers(shell, settings)[name]) != (True, address):
        raise StepFailed(
            f"{name} had the address {address}, but Docker started it with {got[1] or 'no address'}",
            f"{settings.recreate_commands} (deletes all data)",
        )


@contextmanager
def _placeholder(shell: Shell, network: str, image: str) -> Iterator[None]:
    """Occupy the network's lowest free address with a placeholder container."""
    flags = ("--detach", "--rm", f"--network={network}", "--entrypoint=sleep")
    container = shell.require_output(["docker", "run", *flags, image, str(PLACEHOLDER_S)])
    try:
        yield
    finally:
        shell.try_output(["docker", "rm", "--force", container])


def _inspect(shell: Shell, kind: str, name: str) -> Any:
    return json.loads(shell.require_output(["docker", kind, "inspect", name]))[0]
