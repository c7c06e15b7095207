from typing import Any, cast

from lightkube.resources.core_v1 import Service
from lightkube.resources.discovery_v1 import EndpointSlice

from chaos.kube import Kube, PodInfo
from chaos.targets.clients import Clients
from chaos.targets.kind import POOL_PORT, POOLS_MAX, Access, NodePorts, addresses, member_port, pooled_port


def test_every_member_has_its_own_door() -> None:
    assert [member_port(f"postgres-{i}") for i in (0, 1, 4)] == [30440, 30441, 30444]


class Cluster:
    """Stands for the API server: the pgpool pods by name with their addresses, and where each door leads."""

    def __init__(self) -> None:
        self.doors: dict[str, list[str]] = {}
        self.addresses: dict[str, str] = {}
        self.ports: list[tuple[int | None, int]] = []

    def pods(self, component: str) -> list[PodInfo]:
        return [
            PodInfo(name, "worker", ip, True, False, "c", "u", component)
            for name, ip in self.addresses.items()
        ]

    def apply(self, *objects: object) -> None:
        for one in objects:
            if isinstance(one, EndpointSlice) and one.metadata and one.metadata.name and one.endpoints:
                self.doors[one.metadata.name] = one.endpoints[0].addresses
            if isinstance(one, Service) and one.spec:
                self.ports += [(port.nodePort, port.port) for port in one.spec.ports or []]


class Doors(NodePorts):
    """Counts the doors from 0."""

    def __init__(self) -> None:
        self.cluster = Cluster()
        super().__init__(cast(Kube, self.cluster), ["postgres-0"])

    def to(self, *names: str, ip: str = "10.0.0.1") -> dict[str, int]:
        self.cluster.addresses = dict.fromkeys(names, ip)
        return {name: port - POOL_PORT for name, port in self.refresh().items()}


def test_a_pool_keeps_its_door_and_its_successor_does_not_take_it() -> None:
    doors = Doors()
    assert doors.to("a", "b") == {"a": 0, "b": 1}
    assert doors.to("b", "c") == {"b": 1, "c": 2}
    assert doors.to("b", "c", "a") == {"b": 1, "c": 2, "a": 3}


def test_a_door_is_used_again_after_all_others() -> None:
    doors = Doors()
    assert [doors.to(f"p{n}")[f"p{n}"] for n in range(POOLS_MAX + 2)] == [*range(POOLS_MAX), 0, 1]


def test_a_pod_without_an_address_waits() -> None:
    assert Doors().to("a", ip="") == {}


def test_there_are_so_many_doors_and_no_more() -> None:
    assert len(Doors().to(*(f"p{i}" for i in range(POOLS_MAX + 2)))) == POOLS_MAX


def test_a_door_follows_its_pod_to_another_address() -> None:
    doors = Doors()
    assert doors.to("a") == doors.to("a", ip="10.0.0.9")
    assert doors.cluster.doors == {"chaos-pool-0": ["10.0.0.9"]}


def test_every_pool_has_a_second_door_to_its_pooled_port() -> None:
    doors = Doors()
    doors.cluster.addresses = {f"p{i}": "10.0.0.1" for i in range(POOLS_MAX)}
    doors.open()
    leads = dict(doors.cluster.ports)
    assert len(leads) == len(doors.cluster.ports)
    assert {port for port in leads if leads[port] == 6432} == set(map(pooled_port, doors.pools.values()))


def test_pooled_clients_get_the_present_pools_in_the_order_in_which_faults_name_them() -> None:
    doors, unused = Doors(), cast(Any, None)
    access = Access(unused, doors, unused, Clients(addresses("172.18.0.4", ()), ""), unused)
    doors.to("b", "c")
    doors.cluster.addresses = dict.fromkeys(("c", "a"), "10.0.0.1")
    assert [pool.port for pool in access.pooled()] == [pooled_port(POOL_PORT + door) for door in (2, 1)]
