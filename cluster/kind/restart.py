"""After this machine was restarted: the nodes run again, with the addresses that certificates and routes carry.

docker gives a container the lowest free address of its network when it starts, so nodes that start together swap
theirs; and the network that kind makes takes no address of our choice.
"""

import ipaddress
import json
from collections.abc import Collection, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from itertools import takewhile
from typing import Any

from cluster.kind import health
from cluster.settings import Settings
from cluster.shell import Shell, StepFailed

PATIENCE_S = 300.0
"""For a cluster whose nodes have just started, and which holds somebody's data."""
HELD_S = 60
"""An address that is held ends to be so by itself, should we be killed."""


def displaced(known: Mapping[str, str], now: Mapping[str, tuple[bool, str]]) -> list[str]:
    """Return the nodes that do not run where they did, in the order of their addresses.

    known: the address of each after the creation. now: as health.containers says. Nothing can be said, and the list is
    empty, when these are not the same nodes.
    """
    if known.keys() != now.keys():
        return []
    wrong = [name for name, address in known.items() if now[name] != (True, address)]
    return sorted(wrong, key=lambda name: ipaddress.ip_address(known[name]))


def free_below(subnet: str, taken: Collection[str], address: str) -> int:
    """Return how many lower addresses docker would give away before this one."""
    lower = takewhile(lambda host: str(host) != address, ipaddress.ip_network(subnet).hosts())
    return sum(str(host) not in taken for host in lower)


def ensure(shell: Shell, settings: Settings, known: Mapping[str, str]) -> None:
    """Start the nodes that do not run where they did.

    Raises:
        StepFailed: docker does not start one, or not where it was. Nothing is lost by that.

    """
    now = health.containers(shell, settings)
    names = displaced(known, now)
    if not names:
        return
    shell.say(f"starting {len(names)} nodes at their former addresses")
    if running := [name for name in names if now[name][0]]:
        shell.run(["docker", "stop", *running])
    for name in names:
        _start(shell, settings, name, known[name])


def _start(shell: Shell, settings: Settings, name: str, address: str) -> None:
    facts = _inspect(shell, "container", name)
    [network] = facts["NetworkSettings"]["Networks"]
    told = _inspect(shell, "network", network)
    [subnet] = [one for one in told["IPAM"]["Config"] if ":" not in one["Subnet"]]
    taken = {one["IPv4Address"].partition("/")[0]: one["Name"] for one in told["Containers"].values()}
    if address in taken:
        raise StepFailed(
            f"{taken[address]} has the address of {name} in docker's network {network}",
            f"docker stop {taken[address]}, and run this again",
        )
    before = free_below(subnet["Subnet"], {subnet.get("Gateway", ""), *taken}, address)
    with ExitStack() as stack:
        for _ in range(before):
            stack.enter_context(_held(shell, network, facts["Image"]))
        shell.run(["docker", "start", name], advice=f"see its log; or {settings.renewal} (its data goes)")
    if (got := health.containers(shell, settings)[name]) != (True, address):
        raise StepFailed(
            f"{name} was at {address}, and docker started it at {got[1] or 'no address'}",
            f"{settings.renewal} (its data goes)",
        )


@contextmanager
def _held(shell: Shell, network: str, image: str) -> Iterator[None]:
    """Keep the lowest free address of a network from being given away."""
    flags = ("--detach", "--rm", f"--network={network}", "--entrypoint=sleep")
    container = shell.need(["docker", "run", *flags, image, str(HELD_S)])
    try:
        yield
    finally:
        shell.ask(["docker", "rm", "--force", container])


def _inspect(shell: Shell, kind: str, name: str) -> Any:
    return json.loads(shell.need(["docker", kind, "inspect", name]))[0]
