from typing import Any, cast

from lightkube.resources.core_v1 import Service
from lightkube.resources.discovery_v1 import EndpointSlice

from kube_flask.chaos.kube import Kube, PodInfo
from kube_flask.chaos.targets.clients import Clients
from kube_flask.chaos.targets.kind import Access
from kube_flask.chaos.targets.kind_node_ports import (
    POOL_PORT,
    POOLS_MAX,
    NodePorts,
    addresses,
    member_port,
    pooled_port,
)


def test_every_instance_has_its_own_node_port() -> None:
    assert [member_port(f"postgres-{i}") for i in (0, 1, 4)] == [30440, 30441, 30444]


class Cluster:
    """A fake API server with the pooler pods' IP addresses and the endpoints of each NodePort Service."""

    def __init__(self) -> None:
        self.node_ports: dict[str, list[str]] = {}
        self.addresses: dict[str, str] = {}
        self.ports: list[tuple[int | None, int]] = []

    def pods(self, component: str) -> list[PodInfo]:
        return [
            PodInfo(name, "worker", ip, True, False, "c", "u", component)
            for name, ip in self.addresses.items()
        ]

    def delete_service(self, name: str) -> None:
        del self.node_ports[name]

    def apply(self, *objects: object) -> None:
        for one in objects:
            if isinstance(one, EndpointSlice) and one.metadata and one.metadata.name and one.endpoints:
                self.node_ports[one.metadata.name] = one.endpoints[0].addresses
            if isinstance(one, Service) and one.spec:
                self.ports += [(port.nodePort, port.port) for port in one.spec.ports or []]


class FakePorts(NodePorts):
    """NodePorts on a fake cluster. `to` sets the pods and returns their ports as offsets from POOL_PORT."""

    def __init__(self) -> None:
        self.cluster = Cluster()
        super().__init__(cast(Kube, self.cluster), ["postgres-0"])

    def to(self, *names: str, ip: str = "10.0.0.1") -> dict[str, int]:
        self.cluster.addresses = dict.fromkeys(names, ip)
        return {name: port - POOL_PORT for name, port in self.refresh().items()}


def test_pooler_keeps_its_port_and_a_new_pod_gets_another() -> None:
    node_ports = FakePorts()
    assert node_ports.to("a", "b") == {"a": 0, "b": 1}
    assert node_ports.to("b", "c") == {"b": 1, "c": 2}
    assert node_ports.to("b", "c", "a") == {"b": 1, "c": 2, "a": 3}


def test_freed_port_is_reused_last() -> None:
    node_ports = FakePorts()
    assert [node_ports.to(f"p{n}")[f"p{n}"] for n in range(POOLS_MAX + 2)] == [*range(POOLS_MAX), 0, 1]


def test_pod_without_an_ip_gets_no_port() -> None:
    assert FakePorts().to("a", ip="") == {}


def test_number_of_pooler_ports_is_limited() -> None:
    assert len(FakePorts().to(*(f"p{i}" for i in range(POOLS_MAX + 2)))) == POOLS_MAX


def test_port_follows_its_pod_to_a_new_ip() -> None:
    node_ports = FakePorts()
    assert node_ports.to("a") == node_ports.to("a", ip="10.0.0.9")
    assert node_ports.cluster.node_ports == {"chaos-pool-0": ["10.0.0.9"]}


def test_only_the_port_of_a_deleted_pod_is_closed() -> None:
    node_ports = FakePorts()
    node_ports.to("a", "b")
    node_ports.to("b")
    assert node_ports.cluster.node_ports == {"chaos-pool-1": ["10.0.0.1"]}


def test_every_pooler_has_a_second_port_for_pgbouncer() -> None:
    node_ports = FakePorts()
    node_ports.cluster.addresses = {f"p{i}": "10.0.0.1" for i in range(POOLS_MAX)}
    node_ports.open()
    targets = dict(node_ports.cluster.ports)
    assert len(targets) == len(node_ports.cluster.ports)
    assert {port for port in targets if targets[port] == 6432} == set(
        map(pooled_port, node_ports.pools.values())
    )


def test_pgbouncer_addresses_are_current_and_sorted_by_pod_name() -> None:
    node_ports, unused = FakePorts(), cast(Any, None)
    access = Access(unused, node_ports, unused, Clients(addresses("172.18.0.4", ()), ""), unused, unused)
    node_ports.to("b", "c")
    node_ports.cluster.addresses = dict.fromkeys(("c", "a"), "10.0.0.1")
    assert [pool.port for pool in access.pooled()] == [pooled_port(POOL_PORT + offset) for offset in (2, 1)]
