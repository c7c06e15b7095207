"""The NodePorts through which a run's clients reach the platform on kind, never through `kubectl port-forward`."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Mapping, Sequence
from pathlib import Path

from lightkube.codecs import load_all_yaml

from kube_flask.chaos.clients.postgres import Endpoint
from kube_flask.chaos.kube import COMPONENT, MANAGER, Kube
from kube_flask.chaos.targets.clients import Addresses
from kube_flask.chaos.targets.kind_entry import TODO_PORT
from kube_flask.chaos.targets.kubernetes import LABELS

PGPOOL_PORT = 30432
MEMBER_PORT = 30440
POOL_PORT = 30460
PORT = Path(__file__).with_name("kind_port.yaml.j2")
POOLS_MAX = 16
"""How many NodePorts are reserved for individual pooler pods. A rollout briefly needs more than one per replica."""


def member_port(member: str, first_port: int = MEMBER_PORT) -> int:
    """Return the NodePort of one PostgreSQL instance."""
    return first_port + int(member.rsplit("-", 1)[1])


def pooled_port(pool_port: int) -> int:
    """Return the NodePort of PgBouncer in the pod whose pgpool has the NodePort `pool_port`."""
    return pool_port + POOLS_MAX


def _pool_service(pool_port: int) -> str:
    return f"chaos-pool-{pool_port - POOL_PORT}"


def addresses(host: str, members: Sequence[str], todo_port: int = TODO_PORT) -> Addresses:
    """Return the NodePort addresses of the instances, pgpool and the demo application on this host."""
    direct = {member: Endpoint(host, member_port(member)) for member in members}
    return Addresses(direct, Endpoint(host, PGPOOL_PORT), Endpoint(host, todo_port))


class NodePorts:
    """A run's NodePorts: for the pgpool Service, each instance and each pooler pod. Methods raise KubeError."""

    def __init__(self, kube: Kube, members: Sequence[str]) -> None:
        self._kube, self._members = kube, tuple(members)
        self._lock = threading.Lock()
        self.pools: dict[str, int] = {}
        """The NodePort of each pooler pod by name, as of the last refresh."""
        self._ip_by_port: dict[int, str] = {}
        # Reuse a freed port as late as possible. Until kube-proxy sees a change, the port still forwards to its
        # previous pod, which would be mistaken for the new one.
        self._free = deque(range(POOL_PORT, POOL_PORT + POOLS_MAX))

    def open(self) -> None:
        """Create the Services, or update those that an earlier run left."""
        self._apply_service("chaos-pgpool", PGPOOL_PORT, {COMPONENT: "pgpool"})
        for member in self._members:
            selector = {"statefulset.kubernetes.io/pod-name": member}
            self._apply_service(f"chaos-{member}", member_port(member), selector)
        self.refresh()

    def refresh(self) -> dict[str, int]:
        """Give each pooler pod that has an IP address a NodePort, and return the ports by pod name.

        After its node was killed, a pod returns with the same name and a new IP, and another pod may get the old IP. So
        a port is updated whenever its pod's IP changes. Pods beyond POOLS_MAX get no port.

        The Service of a deleted pod is deleted too, so that clients are refused at once and try the next pod. Removing
        only its endpoint would not do: kube-proxy then refuses by ICMP, which the kernel limits to one reply a second.
        """
        addresses = {pod.name: pod.ip for pod in self._kube.pods("pgpool") if pod.ip}
        with self._lock:
            for gone in self.pools.keys() - addresses.keys():
                self._free.append(self.pools.pop(gone))
            for name, ip in addresses.items():
                if name not in self.pools and self._free:
                    self.pools[name] = self._free.popleft()
                port = self.pools.get(name)
                if port and self._ip_by_port.get(port) != ip:
                    self._apply_service(_pool_service(port), port, ip=ip)
                    self._ip_by_port[port] = ip
            for port in self._ip_by_port.keys() - self.pools.values():
                self._kube.delete_service(_pool_service(port))
                del self._ip_by_port[port]
            return dict(self.pools)

    def _apply_service(
        self, name: str, port: int, selector: Mapping[str, str] | None = None, ip: str = ""
    ) -> None:
        values = {"name": name, "port": port, "pooled": pooled_port(port), "selector": selector, "ip": ip}
        self._kube.apply(*load_all_yaml(PORT.read_text(), values | {"labels": LABELS, "manager": MANAGER}))
