"""Count the connections that `pgpool.node_local` does not protect, because their pooler pod is on another node.

This runs with the user's rights. The agents may not list pods, so they cannot find the node of a client's address.
"""

import ipaddress
import struct
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple

from kube_flask.base.kubectl import Kubectl
from kube_flask.installation import service_proxy
from kube_flask.installation.diagnosis import COMPONENT, Problem
from kube_flask.installation.installation import Installation
from kube_flask.synth.settings.ports import POOLED_PORT, PORT, READ_PORT, RELAY_PORT

__all__ = ["Pod", "check", "client_addresses", "notes", "parse_pods"]

ESTABLISHED = "01"
TIMEOUT_S, NAMED = 10, 5
RUNNING = (
    "--field-selector=status.phase=Running",
    "--output=jsonpath={range .items[*]}"
    '{.metadata.namespace} {.metadata.name} {.spec.nodeName} {.status.hostIP} {.status.podIPs[*].ip}{"\\n"}{end}',
)
NO_POOLER = (
    "from nodes without a pooler pod",
    "raise pgpool.replicas, or give these pods an affinity to the pooler pods",
)
OTHER_POOLER = (
    "that bypass their node's pooler pod",
    "restart these pods; if that does not help, check that their host is pgpool-rw or pgpool-ro, and that the "
    "cluster's Service proxy supports trafficDistribution: PreferSameNode",
)
IGNORED = (
    "{} probably ignores trafficDistribution: PreferSameNode; see docs/how-to/neighbours.md#service-proxies"
)
UNKNOWN = "from outside the cluster, a node's network, or pods that you may not list", ""


class Pod(NamedTuple):
    """A running pod."""

    namespace: str
    name: str
    node: str
    addresses: tuple[str, ...] = ()


def check(installation: Installation, kubectl: Kubectl, live: Sequence[Mapping[str, Any]]) -> list[Problem]:
    """Return notes on the unprotected connections, or nothing without `pgpool.node_local`.

    live: the installation's objects, among them the Services and pods.
    """
    services = {one["metadata"]["name"]: one["spec"] for one in live if one["kind"] == "Service"}
    if services.get(installation.named("pgpool-rw"), {}).get("trafficDistribution") != "PreferSameNode":
        return []

    def clients(pooler: Pod) -> list[str] | None:
        command = "exec", pooler.name, "--container=pgpool", "--", "sh", "-c", "cat /proc/net/tcp*"
        table = kubectl.try_run(*command, timeout_s=TIMEOUT_S)
        return None if table is None else list(client_addresses(table))

    poolers = [
        Pod(installation.namespace, one["metadata"]["name"], one["spec"]["nodeName"])
        for one in live
        if one["kind"] == "Pod"
        and one["metadata"]["labels"].get(COMPONENT) == "pgpool"
        and one["status"].get("phase") == "Running"
    ]
    with ThreadPoolExecutor(len(poolers) or 1) as threads:
        connected = dict(zip(poolers, threads.map(clients, poolers), strict=True))
    # The pods are listed last, so that every connected one is among them.
    pods = _pods(kubectl, "--all-namespaces") or _pods(kubectl)
    found = notes(connected, pods)
    if all(note.remedy != OTHER_POOLER[1] for note in found):
        return found
    proxy = service_proxy.find(kubectl)
    return notes(connected, pods, "" if proxy.is_suitable else proxy.name)


def _pods(kubectl: Kubectl, *options: str) -> list[Pod]:
    return parse_pods(kubectl.try_run("get", "pods", *options, *RUNNING) or "")


def parse_pods(output: str) -> list[Pod]:
    """Parse kubectl's list. A node's address identifies no pod, because clients of a NodePort appear to have it too."""
    rows = (row for row in map(str.split, output.splitlines()) if len(row) > 3)
    return [
        Pod(space, name, node, () if host in own else tuple(own)) for space, name, node, host, *own in rows
    ]


def client_addresses(table: str) -> Iterator[str]:
    """Yield the peer of each connection to a client port in /proc/net/tcp and tcp6, except the pod's own."""
    for _, local, remote, state, *_ in map(str.split, table.splitlines()):
        if (
            state == ESTABLISHED
            and int(local[-4:], 16) in (PORT, READ_PORT, POOLED_PORT, RELAY_PORT)
            and local[:-5] != remote[:-5]
        ):
            # The kernel prints 32-bit words in its own byte order, and all images are for little-endian machines.
            words = struct.iter_unpack("4s", bytes.fromhex(remote[:-5]))
            address = ipaddress.ip_address(b"".join(word[::-1] for (word,) in words))
            yield str(getattr(address, "ipv4_mapped", None) or address)


def notes(
    connected: Mapping[Pod, Sequence[str] | None], pods: Sequence[Pod], doubtful_proxy: str = ""
) -> list[Problem]:
    """Return one note for each cause. `connected` has each pooler pod's client addresses, or None if unknown.

    `doubtful_proxy` names the cluster's Service proxy if that may ignore PreferSameNode.
    """
    remedies = {OTHER_POOLER[0]: IGNORED.format(doubtful_proxy)} if doubtful_proxy else {}
    by_address = {address: pod for pod in pods for address in pod.addresses}
    covered = {pooler.node for pooler in connected}
    counts = {cause: Counter[str]() for cause in (NO_POOLER, OTHER_POOLER, UNKNOWN)}
    connections = [
        (pooler, address) for pooler, addresses in connected.items() for address in addresses or ()
    ]
    for pooler, address in connections:
        if (client := by_address.get(address)) is None:
            counts[UNKNOWN][address] += 1
        elif client.node != pooler.node:
            counts[OTHER_POOLER if client.node in covered else NO_POOLER][
                f"{client.namespace}/{client.name}"
            ] += 1
    found = [
        Problem(
            f"client connections {what}: {by.total()} of {len(connections)} ({_names(by)})",
            remedies.get(what, remedy),
            is_note=True,
        )
        for (what, remedy), by in counts.items()
        if by
    ]
    if unread := [pooler.name for pooler, addresses in connected.items() if addresses is None]:
        found.append(
            Problem(
                f"not checked, as kubectl exec failed: the clients of {', '.join(unread)}", "", is_note=True
            )
        )
    return found


def _names(clients: Counter[str]) -> str:
    more = f" and {len(clients) - NAMED} more" if len(clients) > NAMED else ""
    return ", ".join(name for name, _ in clients.most_common(NAMED)) + more
