"""How lookups change the known addresses, when DNS counts as failing, and what is written to /etc/hosts."""

from __future__ import annotations

import logging
import socket
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import dns.exception
import dns.message
import dns.resolver
import dns.rrset
import pytest

from ha.base.settings import Member
from ha.net.hosts_file import (
    ABSENT,
    SIZE,
    SLOW_S,
    Hosts,
    LookupResult,
    Names,
    _resolver,
    dns_is_failing,
    lookup,
    merge_lookup,
    parse_hosts,
    render_hosts,
    resolve,
)
from ha.tests.waiting import until

KNOWN = LookupResult("10.0.0.1")
SILENCE = LookupResult(error="no name server answers", failed=True)
GONE = LookupResult(error="its name does not resolve", gone=True)
MEMBERS = [Member("postgres-0.x"), Member("postgres-1.x")]


@pytest.mark.parametrize(
    ("outcome", "address", "failed"),
    [
        (None, "10.0.0.2", False),
        (dns.resolver.NXDOMAIN, "", False),
        (dns.exception.Timeout, "", True),
        (dns.resolver.NoResolverConfiguration, "", True),
        (OSError, "", True),
    ],
)
def test_nxdomain_is_an_answer_and_a_timeout_is_not(
    outcome: type[Exception] | None, address: str, failed: bool
) -> None:
    def question(host: str, patience_s: float) -> str:
        if outcome:
            raise outcome
        return "10.0.0.2"

    found = lookup("postgres-0.x", 1, question)
    assert (found.address, found.failed, bool(found.error)) == (address, failed, outcome is not None)


@pytest.mark.parametrize(
    ("found", "address"), [(SILENCE, "10.0.0.1"), (GONE, ""), (LookupResult("10.0.0.2"), "10.0.0.2")]
)
def test_only_a_negative_answer_removes_an_address(found: LookupResult, address: str) -> None:
    after = merge_lookup({"a": KNOWN}, "a", found)["a"]
    assert (after.address, after.error, after.failed) == (address, found.error, found.failed)
    assert merge_lookup({"a": after}, "a", LookupResult("10.0.0.3"))["a"] == LookupResult("10.0.0.3")


def test_a_deleted_pod_stays_gone_while_dns_is_down() -> None:
    gone = merge_lookup({"a": KNOWN}, "a", GONE)
    assert merge_lookup(gone, "a", SILENCE)["a"].gone


def test_an_address_belongs_to_the_instance_for_which_it_was_found_last() -> None:
    after = merge_lookup({"a": KNOWN, "b": LookupResult()}, "b", KNOWN)
    assert (after["a"].address, after["b"].address) == ("", "10.0.0.1")
    assert merge_lookup(after, "a", SILENCE)["b"] == KNOWN, "who was not answered claims nothing"


@pytest.mark.parametrize(
    ("known", "expected"),
    [
        ([KNOWN, KNOWN], False),
        ([KNOWN, SILENCE], True),
        ([KNOWN, LookupResult("10.0.0.1", began=99.1)], False),
        ([KNOWN, LookupResult("10.0.0.1", began=98.9)], True),
        ([KNOWN, GONE], False),
    ],
)
def test_one_unanswered_name_marks_dns_as_failing(known: list[LookupResult], expected: bool) -> None:
    assert dns_is_failing(known, 100) is expected


class Dns:
    """A resolver that answers at once, except for the names that hang."""

    def __init__(self) -> None:
        self.addresses = {"postgres-0.x": "10.0.0.2", "postgres-1.x": "10.0.0.3"}
        self.hangs: set[str] = set()
        self.is_hanging, self.ended = threading.Event(), threading.Event()

    def __call__(self, host: str, patience_s: float) -> str:
        if host in self.hangs:
            self.is_hanging.set()
            self.ended.wait(10)
        return self.addresses[host]


@pytest.fixture
def servers() -> Iterator[Dns]:
    made = Dns()
    yield made
    made.ended.set()


def test_a_hung_lookup_marks_dns_as_failing_and_blocks_no_other(servers, monkeypatch):
    servers.hangs = {"postgres-1.x"}
    changed: list[float] = []
    names = Names(MEMBERS, lambda: changed.append(time.monotonic()), question=servers)
    began = time.monotonic()
    names.start()
    assert time.monotonic() - began < 3
    assert names.of("postgres-0").address == "10.0.0.2"
    assert len(changed) == 1, "the answer of the one was told at once"
    assert servers.is_hanging.wait(10)
    asked_at = names.of("postgres-1").began
    assert asked_at is not None
    monkeypatch.setattr("ha.net.hosts_file.time", SimpleNamespace(monotonic=lambda: asked_at + SLOW_S + 0.01))
    assert names.dns_is_failing
    names.stop()


def test_dns_failures_do_not_matter_for_names_in_the_file(
    servers: Dns, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ha.net.hosts_file.PERIOD_S", 0.05)
    monkeypatch.setattr("ha.net.hosts_file.SLOW_S", 0.3)
    path = tmp_path / "hosts"
    path.touch()
    names = Names(MEMBERS, lambda: None, Hosts(path), servers)
    names.start()
    servers.addresses["postgres-0.x"], servers.hangs = "10.0.0.4", {"postgres-1.x"}
    until(
        lambda: names.of("postgres-0").address == "10.0.0.4" and names.of("postgres-1").began is not None, 60
    )
    time.sleep(0.4)
    assert path.read_text().split("postgres-0.x")[0].split()[-1] == "10.0.0.4"
    assert (names.of("postgres-1").began is not None, names.dns_is_failing) == (True, False)
    names.stop()


def test_addresses_from_before_a_restart_are_kept_while_dns_is_down(servers: Dns, tmp_path: Path) -> None:
    path = tmp_path / "hosts"
    path.touch()
    Hosts(path).put({"postgres-0.x": "10.0.0.7", "postgres-1.x": "10.0.0.8"})
    servers.hangs = {"postgres-1.x"}
    names = Names(MEMBERS, lambda: None, Hosts(path), servers)
    names.start()
    assert Hosts(path).known == {"postgres-0.x": "10.0.0.2", "postgres-1.x": "10.0.0.8"}
    names.stop()


def test_a_connection_to_a_deleted_pod_is_refused_at_once(tmp_path: Path) -> None:
    def question(host: str, patience_s: float) -> str:
        raise dns.resolver.NXDOMAIN

    path = tmp_path / "hosts"
    path.touch()
    names = Names(MEMBERS, lambda: None, Hosts(path), question)
    names.start()
    names.stop()
    assert (Hosts(path).known["postgres-0.x"], names.of("postgres-0").address) == (ABSENT, "")
    with socket.socket() as client, pytest.raises(OSError, match="unreachable"):
        client.connect((ABSENT, 5432))


def test_an_ip_address_is_not_looked_up() -> None:
    assert resolve("10.0.0.7", 0.25) == "10.0.0.7"


def test_a_lost_query_is_repeated_from_another_port(monkeypatch: pytest.MonkeyPatch) -> None:
    ports = []
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as server:
        server.bind(("127.0.0.1", 0))

        def serve() -> None:
            ports.append(server.recvfrom(512)[1][1])
            # Answer every later query, as a real server does. On a busy machine, an answer can come too late.
            while (received := server.recvfrom(512))[0]:
                wire, client = received
                ports.append(client[1])
                query = dns.message.from_wire(wire)
                answer = dns.message.make_response(query)
                answer.answer.append(dns.rrset.from_text(query.question[0].name, 5, "IN", "A", "10.0.0.5"))
                server.sendto(answer.to_wire(), client)

        made = dns.resolver.Resolver(configure=False)
        made.nameservers, made.port = ["127.0.0.1"], server.getsockname()[1]
        monkeypatch.setattr(dns.resolver, "Resolver", lambda: made)
        # A busy machine may need longer than the production timeout of one second.
        monkeypatch.setattr("ha.net.hosts_file.SLOW_S", 10.0)
        _resolver.cache_clear()
        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        assert resolve("postgres-0.x", 0.25) == "10.0.0.5"
        server.sendto(b"", server.getsockname())
        thread.join()
    _resolver.cache_clear()
    assert ports[0] != ports[1]


BASE = "# Kubernetes-managed hosts file.\n127.0.0.1\tlocalhost\n10.0.0.9\tpostgres-2.p.ns.svc\tpostgres-2\n"
ZERO, ONE, TWO = (f"postgres-{i}.p.ns.svc" for i in range(3))
ADDRESSES = {ZERO: "10.0.0.1", ONE: "10.0.0.2"}


def words(content: bytes) -> list[list[str]]:
    """Parse the file as a resolver would."""
    lines = (line.partition("#")[0].split() for line in content.decode().splitlines())
    return [line for line in lines if line]


@pytest.fixture
def path(tmp_path: Path) -> Path:
    file = tmp_path / "hosts"
    file.write_text(BASE)
    return file


def test_every_instance_has_its_full_and_its_short_name() -> None:
    found = words(render_hosts(BASE, ADDRESSES))
    assert found[:2] == words(BASE.encode())
    assert found[2:] == [["10.0.0.1", ZERO, "postgres-0"], ["10.0.0.2", ONE, "postgres-1"]]


def test_an_instance_without_an_address_is_left_to_dns() -> None:
    assert [line[1] for line in words(render_hosts("", {ZERO: "", ONE: "10.0.0.2"}))] == [ONE]


def test_the_pods_own_name_and_address_are_not_written_again() -> None:
    assert render_hosts(BASE, {ZERO: "10.0.0.9", TWO: "10.0.0.3"}).count(b"10.0.0.") == 1


@pytest.mark.parametrize("base", ["", BASE, BASE + "#" * SIZE + "\n", "x" * (SIZE - 1) + "\n"])
def test_a_changed_address_keeps_the_file_length_and_line_offsets(base: str) -> None:
    longest = "2001:0db8:85a3:0000:0000:8a2e:0370:7334"
    made = [render_hosts(base, {ZERO: address, ONE: "10.0.0.2"}) for address in ("", "10.0.0.1", longest)]
    assert {len(content) % SIZE for content in made} == {0}
    assert len({(len(content), content.index(ONE.encode())) for content in made}) == 1
    assert {content[-1:] for content in made} == {b"\n"}


def test_what_was_written_can_be_read_again() -> None:
    base, known = parse_hosts(render_hosts(BASE, ADDRESSES | {"postgres-4.p.ns.svc": ""}).decode())
    assert (base, known) == (BASE, ADDRESSES)
    assert render_hosts(base, known) == render_hosts(BASE, ADDRESSES)


def test_the_file_is_changed_in_place(path: Path) -> None:
    inode, hosts = path.stat().st_ino, Hosts(path)
    for address in ("10.0.0.1", "10.0.0.111"):
        hosts.put({ZERO: address})
        assert (path.stat().st_ino, path.stat().st_size) == (inode, SIZE)
        assert words(path.read_bytes())[2][0] == address
    assert hosts.held == {ZERO}


def test_nothing_is_written_when_nothing_changed(path: Path) -> None:
    hosts = Hosts(path)
    hosts.put(ADDRESSES)
    path.write_text("somebody else's\n")
    hosts.put(ADDRESSES)
    assert path.read_text() == "somebody else's\n"


def test_a_restarted_container_reads_the_addresses_from_the_file(path: Path) -> None:
    Hosts(path).put(ADDRESSES)
    assert Hosts(path).known == ADDRESSES


def test_without_a_path_no_file_is_written() -> None:
    hosts = Hosts(None)
    hosts.put(ADDRESSES)
    assert (hosts.held, hosts.known) == (frozenset(), {})


def test_a_write_error_is_logged_once(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    with caplog.at_level(logging.WARNING):
        hosts = Hosts(tmp_path / "none")
        hosts.put(ADDRESSES)
        hosts.put({ZERO: "10.0.0.3"})
    assert (len(caplog.records), hosts.held) == (1, frozenset())
    assert not (tmp_path / "none").exists()


def test_every_lookup_sends_one_query_and_sees_a_new_address(monkeypatch: pytest.MonkeyPatch) -> None:
    told = ["10.0.0.5", "10.0.0.5", "10.0.0.6"]
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as server:
        server.bind(("127.0.0.1", 0))

        def serve() -> None:
            for address in told:
                wire, client = server.recvfrom(512)
                answer = dns.message.make_response(dns.message.from_wire(wire))
                answer.answer.append(dns.rrset.from_text("another.x.", 5, "IN", "A", "10.0.0.9"))
                answer.answer.append(dns.rrset.from_text("postgres-0.x.", 5, "IN", "A", address))
                server.sendto(answer.to_wire(), client)

        made = dns.resolver.Resolver(configure=False)
        made.nameservers, made.port, made.timeout = ["127.0.0.1"], server.getsockname()[1], 10
        monkeypatch.setattr("ha.net.hosts_file._resolver", lambda patience_s: made)
        threading.Thread(target=serve, daemon=True).start()
        assert [resolve("postgres-0.x", 10) for _ in told] == told
