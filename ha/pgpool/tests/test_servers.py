"""What is remembered from round to round, and what a server's row says about it."""

from __future__ import annotations

import socket
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from ha.base.settings import Secrets, Settings
from ha.base.tests.test_settings import GROUPS
from ha.net.hosts_file import Looked
from ha.pgpool import servers
from ha.pgpool.pcp import Pcp
from ha.pgpool.servers import Memory, Observer, Servers, read_node, recall
from ha.pgpool.status import Node
from ha.pgpool.tests.test_reconcile import view
from ha.pgpool.wakeup import Wakeup
from ha.postgres.sql import Silence, Talk

AT = {"postgres-0": "10.0.0.1", "postgres-1": "10.0.0.2"}
SEEN = Memory(None, dict(AT), "postgres-0")
RAW = {"cluster": "c", "members": [f"postgres-{i}.x" for i in range(3)], "pools": "p", "sync_standbys": 1}
SETTINGS = Settings.parse(RAW | {"port": 5432, "agent_port": 1, **GROUPS}, Secrets(), "")


@pytest.mark.parametrize(
    ("before", "seen", "expected"),
    [
        (Memory(), "p s", SEEN),
        (
            Memory(None, {"postgres-0": "10.0.0.9"}),
            "p s",
            replace(SEEN, addresses=AT | {"postgres-0": "10.0.0.9"}),
        ),
        (
            Memory(None, {"postgres-1": "10.0.0.9"}),
            "p d",
            replace(SEEN, addresses={"postgres-0": "10.0.0.1"}),
        ),
        (SEEN, "s s", Memory(100, AT)),
        (Memory(90, AT), "s s", Memory(90, AT)),
        (Memory(90, AT), "p s", SEEN),
        (Memory(90, AT), "-", Memory(90, AT)),
        (SEEN, "-", SEEN),
    ],
)
def test_addresses_are_those_of_the_attachment_and_searches_are_timed(
    before: Memory, seen: str, expected: Memory
) -> None:
    assert recall(before, view(seen), AT, 100) == expected


def row(**change: Any) -> tuple[Any, ...]:
    """What postgres-0, a primary of epoch 5, answers, with changes."""
    known = {"who": "postgres-0", "epoch": "5", "in_recovery": False, "timeline": 2, "streaming": False}
    more = {
        "replicas": ["postgres-1"],
        "members": 3,
        "upstream": "",
        "open": True,
        "replayed": "",
        "connected": [],
    }
    return tuple((known | more | change).values())


@pytest.mark.parametrize(("text", "epoch"), [("5", 5), ("0", 0), ("-1", -1), ("", -1), ("²", -1), ("x", -1)])
def test_an_epoch_is_a_number_or_unknown(text: str, epoch: int) -> None:
    node = read_node("postgres-0", row(epoch=text))
    assert (node.epoch, node.timeline, node.is_primary, node.replicas) == (epoch, 2, True, ("postgres-1",))


def test_an_address_that_became_somebody_elses_does_not_speak_for_its_former_owner() -> None:
    assert read_node("postgres-0", row(who="postgres-2")).error == "its address answers as postgres-2"


class Addresses:
    """Everybody has one, until the pod is gone."""

    def __init__(self) -> None:
        self.gone = ""
        self.wanted = threading.Event()

    def of(self, name: str) -> Looked:
        self.wanted.set()
        if name == self.gone:
            return Looked(error="its name does not resolve", gone=True)
        return Looked(f"10.0.0.{name[-1]}")


@pytest.fixture
def addresses() -> Addresses:
    return Addresses()


@pytest.fixture
def look(monkeypatch: pytest.MonkeyPatch, addresses: Addresses) -> Iterator[Callable[..., Servers]]:
    """Servers that answer after so many seconds, by name; None never. epochs: of those who lead another."""

    ended = threading.Event()

    def make(delays: dict[str, float | None], epochs: dict[str, str] | None = None) -> Servers:
        def ask(self: Talk, _: str, *, within_s: float, host: str, **__: Any) -> tuple[Any, ...]:
            name = host.split(".")[0]
            delay = delays[name]
            ended.wait(within_s if delay is None else delay)
            if delay is None:
                raise Silence("no answer in time")
            return row(who=name, epoch=(epochs or {}).get(name, "5"))

        monkeypatch.setattr(Talk, "ask", ask)
        return Servers(SETTINGS, addresses)  # type: ignore[arg-type]

    yield make
    ended.set()


@pytest.fixture
def patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """Whoever is silent is waited for so long that a look which ends before it was ended by something else."""
    monkeypatch.setattr(servers, "NODE_S", 60.0)
    monkeypatch.setattr(servers, "ROUND_S", 60.0)


def test_after_a_promotion_only_the_servers_are_asked(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    views = iter([view("p s s"), view("s p s"), view("s s p")])
    monkeypatch.setattr(Pcp, "view", lambda _: next(views))
    monkeypatch.setattr(Servers, "_ask", lambda _, member: Node(member.name))
    observer = Observer(replace(SETTINGS, hosts_file=tmp_path / "hosts"), lambda: None)
    seen = [observer.facts((), list, calm=False)]
    observer.hurry()
    seen += [observer.facts((), list, calm=False) for _ in range(2)]
    observer.forget()
    observer.hurry()
    seen.append(observer.facts((), list, calm=False))
    assert [facts.view for facts in seen] == [view("p s s"), view("p s s"), view("s p s"), view("s s p")]
    assert [facts.recalled for facts in seen] == [False, True, False, False]


def test_calm_rounds_reuse_pgpools_view(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    views = iter([view("p s s"), view("p d s")])
    monkeypatch.setattr(Pcp, "view", lambda _: next(views))
    monkeypatch.setattr(Servers, "_ask", lambda _, member: Node(member.name))
    observer = Observer(replace(SETTINGS, hosts_file=tmp_path / "hosts"), lambda: None)
    assert [observer.facts((), list, calm=True).view for _ in range(3)] == [view("p s s")] * 3
    monkeypatch.setattr(servers, "VIEW_S", 0.0)
    assert observer.facts((), list, calm=True).view == view("p d s")


def test_who_was_silent_once_delays_no_further_look(
    look: Callable[..., Servers], request: pytest.FixtureRequest
) -> None:
    asked = look({"postgres-0": 0, "postgres-1": 0, "postgres-2": None})
    began = time.monotonic()
    assert [bool(node.error) for node in asked.look()] == [False, False, True]
    assert time.monotonic() - began > 0.9
    request.getfixturevalue("patient")
    began = time.monotonic()
    for _ in range(2):
        assert [bool(node.error) for node in asked.look()] == [False, False, True]
    assert time.monotonic() - began < servers.NODE_S
    asked.close()


def test_one_that_became_slow_is_waited_for_again(look: Callable[..., Servers]) -> None:
    delays: dict[str, float | None] = {"postgres-0": 0, "postgres-1": 0, "postgres-2": None}
    asked = look(delays)
    asked.look()
    delays["postgres-2"] = 0.4
    asked.look()
    time.sleep(0.5)
    assert not any(node.error for node in asked.look())
    asked.close()


@pytest.mark.usefixtures("patient")
def test_a_new_primary_is_seen_without_waiting_for_the_dead_one(look: Callable[..., Servers]) -> None:
    delays: dict[str, float | None] = {"postgres-0": 0, "postgres-1": 0, "postgres-2": 0}
    epochs: dict[str, str] = {}
    asked = look(delays, epochs)
    assert not any(node.error for node in asked.look())
    delays["postgres-0"], epochs["postgres-1"] = None, "6"
    began = time.monotonic()
    assert asked.look()[1].epoch == 6
    assert time.monotonic() - began < servers.NODE_S
    asked.close()


def test_the_first_look_waits_for_everybody(look: Callable[..., Servers]) -> None:
    asked = look({"postgres-0": 0, "postgres-1": 0.3, "postgres-2": 0.3})
    assert not any(node.error for node in asked.look())
    asked.close()


@pytest.mark.usefixtures("patient")
@pytest.mark.parametrize("event", ["a promotion that is told of", "the end of the pod that is silent"])
def test_what_ends_a_look_under_way(look: Callable[..., Servers], addresses: Addresses, event: str) -> None:
    asked = look({"postgres-0": None, "postgres-1": 0, "postgres-2": 0})

    def happen() -> None:
        # Once a look is under way: what was told of before it began is no news to it.
        addresses.wanted.wait()
        time.sleep(0.2)
        if "promotion" in event:
            asked.hurry()
        else:
            addresses.gone = "postgres-0"

    threading.Thread(target=happen).start()
    began = time.monotonic()
    silent, *others = asked.look()
    assert time.monotonic() - began < servers.NODE_S
    assert silent.error in ("no answer in time", "its name does not resolve")
    assert silent.gone is ("pod" in event)
    assert not any(node.error for node in others)
    asked.close()


class Postgres:
    """One end of a session."""

    def __init__(self) -> None:
        self.ours, self.theirs = socket.socketpair()

    def fileno(self) -> int:
        return self.ours.fileno()

    def close(self) -> None:
        self.ours.close()


def test_a_server_that_ends_its_session_is_looked_at_at_once_and_only_once(
    look: Callable[..., Servers], addresses: Addresses
) -> None:
    asked, session = look(dict.fromkeys(("postgres-0", "postgres-1", "postgres-2"), 0.0)), Postgres()
    asked.look()
    asked._sessions["postgres-1"]._session = session  # type: ignore[assignment]
    assert not Wakeup().wait(0, asked.descriptors)
    session.theirs.close()
    assert Wakeup().wait(0, asked.descriptors)
    addresses.gone = "postgres-1"
    asked.look()
    assert not Wakeup().wait(0, asked.descriptors)
    asked.close()
