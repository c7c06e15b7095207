"""Querying the instances: parsing their answers, when a round stops waiting, and the state kept between rounds.

A round queries all instances once.
"""

from __future__ import annotations

import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from ha.base.settings import Secrets, Settings
from ha.base.tests.test_settings import GROUPS
from ha.net.hosts_file import LookupResult
from ha.pgpool import servers
from ha.pgpool.pcp import Pcp
from ha.pgpool.servers import Observer, Servers, ViewHistory, read_node, record_view
from ha.pgpool.status import Node
from ha.pgpool.tests.test_reconcile import view
from ha.pgpool.wakeup import Wakeup
from ha.postgres.sessions.sql import QueryFailed, SqlSession

AT = {"postgres-0": "10.0.0.1", "postgres-1": "10.0.0.2"}
SEEN = ViewHistory(dict(AT), "postgres-0")
RAW = {"cluster": "c", "members": [f"postgres-{i}.x" for i in range(3)], "pools": "p", "sync_standbys": 1}
SETTINGS = Settings.parse(RAW | {"port": 5432, "agent_port": 1, **GROUPS}, Secrets(), "")


@pytest.mark.parametrize(
    ("before", "seen", "expected"),
    [
        (ViewHistory(), "p s", SEEN),
        (
            ViewHistory({"postgres-0": "10.0.0.9"}),
            "p s",
            replace(SEEN, addresses=AT | {"postgres-0": "10.0.0.9"}),
        ),
        (
            ViewHistory({"postgres-1": "10.0.0.9"}),
            "p d",
            replace(SEEN, addresses={"postgres-0": "10.0.0.1"}),
        ),
        (SEEN, "s s", ViewHistory(AT)),
        (SEEN, "-", SEEN),
    ],
)
def test_view_history_keeps_addresses_at_attach_time_and_the_primary(
    before: ViewHistory, seen: str, expected: ViewHistory
) -> None:
    assert record_view(before, view(seen), AT) == expected


def row(**change: Any) -> tuple[Any, ...]:
    """Return the answer of postgres-0, the primary of epoch 5, with these changes."""
    known = {"who": "postgres-0", "epoch": "5", "in_recovery": False, "timeline": 2, "streaming": False}
    more = {
        "replicas": ["postgres-1"],
        "members": 3,
        "upstream": "",
        "open": True,
        "replayed": "",
        "connected": [],
        "has_module": True,
    }
    return tuple((known | more | change).values())


@pytest.mark.parametrize(("text", "epoch"), [("5", 5), ("0", 0), ("-1", -1), ("", -1), ("²", -1), ("x", -1)])
def test_an_epoch_is_a_number_or_unknown(text: str, epoch: int) -> None:
    node = read_node("postgres-0", row(epoch=text))
    assert (node.epoch, node.timeline, node.is_primary, node.replicas) == (epoch, 2, True, ("postgres-1",))


def test_an_answer_from_another_instance_at_the_same_address_is_an_error() -> None:
    assert read_node("postgres-0", row(who="postgres-2")).error == "its address answers as postgres-2"


class Addresses:
    """A fake resolver: every instance has an address, except the one named in `gone`."""

    def __init__(self) -> None:
        self.gone = ""
        self.wanted = threading.Event()

    def of(self, name: str) -> LookupResult:
        self.wanted.set()
        if name == self.gone:
            return LookupResult(error="its name does not resolve", gone=True)
        return LookupResult(f"10.0.0.{name[-1]}")


@pytest.fixture
def addresses() -> Addresses:
    return Addresses()


@pytest.fixture
def make_servers(monkeypatch: pytest.MonkeyPatch, addresses: Addresses) -> Iterator[Callable[..., Servers]]:
    """Make instances that answer after the given seconds, or never for None. `epochs` overrides epoch 5."""

    ended, opened = threading.Event(), ExitStack()

    def make(delays: dict[str, float | None], epochs: dict[str, str] | None = None) -> Servers:
        def ask(self: SqlSession, _: str, *, within_s: float, host: str, **__: Any) -> tuple[Any, ...]:
            name = host.split(".")[0]
            delay = delays[name]
            ended.wait(within_s if delay is None else delay)
            if delay is None:
                raise QueryFailed("no answer in time")
            return row(who=name, epoch=(epochs or {}).get(name, "5"))

        monkeypatch.setattr(SqlSession, "ask", ask)
        return opened.enter_context(closing(Servers(SETTINGS, addresses)))  # type: ignore[arg-type]

    yield make
    opened.close()
    ended.set()


@pytest.fixture
def long_timeouts(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the timeouts so long that a round which ends early must have had another reason."""
    monkeypatch.setattr(servers, "NODE_S", 60.0)
    monkeypatch.setattr(servers, "ROUND_S", 60.0)


@pytest.fixture
def observer(tmp_path: Path) -> Observer:
    return Observer(replace(SETTINGS, hosts_file=tmp_path / "hosts"), lambda: None)


def test_the_round_after_a_promotion_reuses_pgpools_view(
    monkeypatch: pytest.MonkeyPatch, observer: Observer
) -> None:
    views = iter([view("p s s"), view("s p s"), view("s s p")])
    monkeypatch.setattr(Pcp, "view", lambda _: next(views))
    monkeypatch.setattr(Servers, "_query", lambda _, member: read_node(member.name, row(who=member.name)))
    seen = [observer.facts((), list, calm=False)]
    observer.notify_promotion()
    seen += [observer.facts((), list, calm=False) for _ in range(2)]
    observer.reset()
    observer.notify_promotion()
    seen.append(observer.facts((), list, calm=False))
    assert [facts.view for facts in seen] == [view("p s s"), view("p s s"), view("s p s"), view("s s p")]


@pytest.mark.parametrize(("calm", "every"), [(True, "VIEW_S"), (False, "BUSY_S")], ids=["calm", "no primary"])
def test_rounds_reuse_pgpools_view(monkeypatch, observer, calm, every):
    monkeypatch.setattr(servers, every, 60.0)
    views = iter([view("p s s"), view("p d s")])
    monkeypatch.setattr(Pcp, "view", lambda _: next(views))
    monkeypatch.setattr(Servers, "_query", lambda _, member: Node(member.name, error="refused"))
    assert [observer.facts((), list, calm=calm).view for _ in range(3)] == [view("p s s")] * 3
    monkeypatch.setattr(servers, every, 0.0)
    assert observer.facts((), list, calm=calm).view == view("p d s")


def test_a_silent_instance_delays_only_the_first_round(
    make_servers: Callable[..., Servers], request: pytest.FixtureRequest
) -> None:
    instances = make_servers({"postgres-0": 0, "postgres-1": 0, "postgres-2": None})
    began = time.monotonic()
    assert [bool(node.error) for node in instances.query_all()] == [False, False, True]
    assert time.monotonic() - began > 0.9
    request.getfixturevalue("long_timeouts")
    began = time.monotonic()
    for _ in range(2):
        assert [bool(node.error) for node in instances.query_all()] == [False, False, True]
    assert time.monotonic() - began < servers.NODE_S


def test_an_instance_that_answers_late_is_waited_for_again(make_servers: Callable[..., Servers]) -> None:
    delays: dict[str, float | None] = {"postgres-0": 0, "postgres-1": 0, "postgres-2": None}
    instances = make_servers(delays)
    instances.query_all()
    delays["postgres-2"] = 0.4
    instances.query_all()
    time.sleep(0.5)
    assert not any(node.error for node in instances.query_all())


@pytest.mark.usefixtures("long_timeouts")
def test_a_new_primary_is_seen_without_waiting_for_the_dead_one(make_servers: Callable[..., Servers]) -> None:
    delays: dict[str, float | None] = {"postgres-0": 0, "postgres-1": 0, "postgres-2": 0}
    epochs: dict[str, str] = {}
    instances = make_servers(delays, epochs)
    assert not any(node.error for node in instances.query_all())
    delays["postgres-0"], epochs["postgres-1"] = None, "6"
    began = time.monotonic()
    assert instances.query_all()[1].epoch == 6
    assert time.monotonic() - began < servers.NODE_S


@pytest.mark.usefixtures("long_timeouts")
def test_the_round_after_one_that_was_cut_short_queries_all_instances(
    make_servers: Callable[..., Servers], addresses: Addresses, monkeypatch: pytest.MonkeyPatch
) -> None:
    instances = make_servers(dict.fromkeys(("postgres-0", "postgres-1", "postgres-2"), 0.3))
    threading.Thread(target=lambda: (addresses.wanted.wait(), instances.notify_promotion())).start()
    instances.query_all()
    monkeypatch.setattr(servers, "SLICE_S", 60.0)
    assert not any(node.error for node in instances.query_all())


def test_the_first_round_waits_for_all_instances(make_servers: Callable[..., Servers]) -> None:
    instances = make_servers({"postgres-0": 0, "postgres-1": 0.3, "postgres-2": 0.3})
    assert not any(node.error for node in instances.query_all())


@pytest.mark.usefixtures("long_timeouts")
@pytest.mark.parametrize("event", ["a promotion is announced", "the silent pod is deleted"])
def test_a_promotion_or_a_deleted_pod_cuts_a_round_short(
    make_servers: Callable[..., Servers], addresses: Addresses, event: str
) -> None:
    instances = make_servers({"postgres-0": None, "postgres-1": 0, "postgres-2": 0})

    def happen() -> None:
        # Wait until the round has begun, because it ignores a promotion that was announced before.
        addresses.wanted.wait()
        time.sleep(0.2)
        if "promotion" in event:
            instances.notify_promotion()
        else:
            addresses.gone = "postgres-0"

    threading.Thread(target=happen).start()
    began = time.monotonic()
    silent, *others = instances.query_all()
    assert time.monotonic() - began < servers.NODE_S
    assert silent.error in ("no answer in time", "its name does not resolve")
    assert silent.gone is ("pod" in event)
    assert not any(node.error for node in others)


class Postgres:
    """A fake session whose server side the test can close."""

    def __init__(self) -> None:
        self.ours, self.theirs = socket.socketpair()

    def fileno(self) -> int:
        return self.ours.fileno()

    def close(self) -> None:
        self.ours.close()


def test_a_closed_session_wakes_the_loop_exactly_once(
    make_servers: Callable[..., Servers], addresses: Addresses
) -> None:
    instances = make_servers(dict.fromkeys(("postgres-0", "postgres-1", "postgres-2"), 0.0))
    session = Postgres()
    instances.query_all()
    instances._sessions["postgres-1"]._session = session  # type: ignore[assignment]
    assert not Wakeup().wait(0, instances.descriptors)
    session.theirs.close()
    assert Wakeup().wait(0, instances.descriptors)
    addresses.gone = "postgres-1"
    instances.query_all()
    assert not Wakeup().wait(0, instances.descriptors)


def test_only_the_sessions_on_the_primarys_former_address_are_terminated(monkeypatch, observer):
    observer._memory = ViewHistory({"postgres-0": "10.0.0.1"}, "postgres-0")
    connected = {"10.0.0.1": {7}, "10.0.0.9": {8}}
    monkeypatch.setattr(servers, "connected_to", lambda address, *_: set(connected[address]))

    def found(address: str, *children: int) -> set[int]:
        return observer._find_left_behind({"postgres-0": address}, lambda: list(children))

    assert found("10.0.0.1", 7, 8) == found("", 7, 8) == set()
    assert found("10.0.0.9", 7, 8) == {7}
    connected["10.0.0.1"].add(9)
    assert found("10.0.0.9", 7, 8, 9) == {7}
    assert found("10.0.0.9", 8, 9) == set()
