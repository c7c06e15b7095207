"""Each new connection uses the current DNS answer, or the last one while DNS is down."""

from __future__ import annotations

import socket
import threading
from collections.abc import Iterator

import dns.message
import dns.rcode
import dns.rrset
import pytest
from dns.resolver import Resolver

from app.addresses import Addresses

HOST = "pgpool.test"


class NameServer:
    """A name server on loopback. It answers `found` (NXDOMAIN if empty) and ignores the first `deaf` queries."""

    def __init__(self) -> None:
        self.found: tuple[str, ...] = ("10.0.0.5", "10.0.0.6")
        self.deaf = 0
        self.ports: list[int] = []
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.bind(("127.0.0.1", 0))

    def resolver(self) -> Resolver:
        made = Resolver(configure=False)
        made.nameservers, made.port = ["127.0.0.1"], self.socket.getsockname()[1]
        return made

    def serve(self) -> None:
        while True:
            wire, client = self.socket.recvfrom(512)
            if not wire:
                return
            self.ports.append(client[1])
            if len(self.ports) <= self.deaf:
                continue
            query = dns.message.from_wire(wire)
            answer = dns.message.make_response(query)
            if self.found:
                answer.answer.append(dns.rrset.from_text(query.question[0].name, 5, "IN", "A", *self.found))
            else:
                answer.set_rcode(dns.rcode.NXDOMAIN)
            self.socket.sendto(answer.to_wire(), client)


@pytest.fixture
def server() -> Iterator[NameServer]:
    server = NameServer()
    thread = threading.Thread(target=server.serve)
    thread.start()
    yield server
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as last:
        last.sendto(b"", server.socket.getsockname())
    thread.join()
    server.socket.close()


def test_a_name_resolves_to_all_its_addresses(server: NameServer) -> None:
    assert sorted(Addresses(HOST, server.resolver()).lookup()) == ["10.0.0.5", "10.0.0.6"]


def test_a_lost_query_is_repeated_from_another_port(server: NameServer) -> None:
    server.deaf = 1
    assert Addresses(HOST, server.resolver()).lookup()
    assert len(set(server.ports)) == 2


def test_addresses_survive_a_dns_outage_but_not_nxdomain(server: NameServer) -> None:
    addresses = Addresses(HOST, server.resolver())
    before = addresses.lookup()
    server.deaf = 1000
    assert addresses.lookup() == before
    server.deaf, server.found = 0, ()
    assert addresses.lookup() == ()


@pytest.mark.parametrize("host", ["127.0.0.1", "::1", "/run/postgresql"])
def test_an_ip_address_is_not_resolved(host: str, server: NameServer) -> None:
    assert Addresses(host, server.resolver()).lookup() == ()
    assert not server.ports
