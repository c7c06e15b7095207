"""Tests for the comparison of a standby's logical slots with the primary's, and for a switchover's wait."""

from __future__ import annotations

import threading
import time
from typing import Any

import psycopg2
import pytest

from ha.base.settings import Member, Settings
from ha.postgres.data_directory import Volume
from ha.postgres.slots import slot_copies
from ha.postgres.slots.slot_copies import Repairs, Slot, SlotCopies, needed_repairs
from ha.tests.stand_ins import Postgres

THERE = Slot("shop", failover=True)
COPY = Slot("shop", failover=True, is_copy=True)
READ = Slot("shop", reader=7, failover=True)
LACKING = Repairs(lacking=("shop",))


@pytest.mark.parametrize(
    ("mine", "theirs", "expected"),
    [
        pytest.param([COPY], [THERE], Repairs(), id="in sync"),
        pytest.param([], [THERE], LACKING, id="new"),
        pytest.param([], [Slot("shop")], LACKING, id="the primary does not set the flag yet"),
        pytest.param([], [Slot("shop", failover=True, is_lasting=False)], Repairs(), id="invalidated"),
        pytest.param([Slot("shop", is_copy=True, is_lasting=False)], [THERE], LACKING, id="not complete yet"),
        pytest.param([THERE], [THERE], LACKING, id="left from its time as primary, and about to be a copy"),
        pytest.param([READ], [], Repairs(disconnected=(READ,)), id="left from its time as primary, and read"),
        pytest.param(
            [Slot("shop")], [THERE], Repairs(dropped=("shop",), lacking=("shop",)), id="same name, no flag"
        ),
        pytest.param([Slot("shop", reader=7)], [THERE], LACKING, id="a consumer reads from the standby"),
        pytest.param([Slot("receivewal")], [THERE], LACKING, id="an unrelated slot"),
    ],
)
def test_missing_copies_are_found_and_their_obstacles_removed(
    mine: list[Slot], theirs: list[Slot], expected: Repairs
) -> None:
    assert needed_repairs(mine, theirs) == expected


def test_a_read_replica_keeps_its_own_slot_of_the_same_name() -> None:
    assert needed_repairs([Slot("shop")], [THERE], is_voting=False) == LACKING


def row(
    name: str, *, reader: int | None = None, failover: bool = True, is_copy: bool = False
) -> tuple[Any, ...]:
    return name, reader, failover, is_copy, True


class Session:
    """A fake session that returns the given slot rows after `late` queries, and records other statements' values."""

    def __init__(self, *rows: tuple[Any, ...], late: int = 0) -> None:
        self.rows, self.late, self.done = list(rows), late, list[tuple[Any, ...]]()

    def __enter__(self) -> Session:
        return self

    def __exit__(self, *_: object) -> None: ...

    def cursor(self) -> Session:
        return self

    def close(self) -> None: ...

    def execute(self, statement: str, values: tuple[Any, ...] = ()) -> None:
        if values:
            self.done.append(values)

    def fetchall(self) -> list[tuple[Any, ...]]:
        self.late -= 1
        return self.rows if self.late < 0 else []


class FakeServer(Postgres):
    session: Session

    def query(
        self, sql: str, values: tuple[Any, ...] = (), dbname: str = "postgres"
    ) -> list[tuple[Any, ...]]:
        self.session.execute(sql, values)
        return self.session.fetchall()


def copies_with(settings: Settings, local: Session) -> SlotCopies:
    server = FakeServer(settings, Volume(settings.volume), lambda: None)
    server.session = local
    return SlotCopies(settings, server)


def test_a_standby_disconnects_a_stale_consumer_and_drops_a_namesake(
    settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    here = Session(row("copied", is_copy=True), row("mine", reader=4711), row("old", failover=False))
    monkeypatch.setattr(slot_copies, "connect_to", lambda *_: Session(row("copied"), row("old")))
    copies = copies_with(settings, here)
    copies.repair(settings.peers[0])
    assert (here.done, copies.lacking) == ([(4711,), ("old",)], ("old",))


def test_a_switchover_waits_only_until_the_copies_exist(
    settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(slot_copies, "connect_to", lambda *_: Session(row("shop", is_copy=True), late=2))
    start = time.monotonic()
    assert copies_with(settings, Session(row("shop"))).await_on(settings.peers, 60) == []
    assert time.monotonic() - start < 30


@pytest.mark.parametrize("fault", ["lacks the copy", "hangs", "refuses"])
def test_a_switchover_waits_for_a_bad_standby_only_until_the_deadline(
    settings: Settings, monkeypatch: pytest.MonkeyPatch, fault: str
) -> None:
    bad, ended = settings.peers[0], threading.Event()

    def connect(_: Settings, standby: Member) -> Session:
        if standby != bad:
            return Session(row("shop", is_copy=True))
        if fault == "refuses":
            raise psycopg2.OperationalError
        if fault == "hangs":
            ended.wait()
        return Session()

    monkeypatch.setattr(slot_copies, "connect_to", connect)
    assert copies_with(settings, Session(row("shop"))).await_on(settings.peers, 0.2) == [bad.name]
    ended.set()


def test_a_switchover_without_logical_slots_queries_no_standby(
    settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    queried: list[object] = []
    monkeypatch.setattr(slot_copies, "connect_to", lambda *given: queried.append(given))
    physical = Session(("node_1000_epoch_5", 7, False, False, False))
    assert (copies_with(settings, physical).await_on(settings.peers, 60), queried) == ([], [])
