"""Tests for the repairs that unblock logical slot synchronization on a standby."""

from __future__ import annotations

from typing import Any

import psycopg2.errors
import pytest

from ha.base.settings import Settings
from ha.postgres.data_directory import Volume
from ha.postgres.slots import slot_copies
from ha.postgres.slots.slot_copies import Repairs, Slot, SlotCopies, needed_repairs
from ha.tests.stand_ins import Postgres

THERE = Slot("shop", 100, failover=True)
COPY = Slot("shop", 100, failover=True, is_copy=True)
NOTHING = Repairs((), {}, ())


@pytest.mark.parametrize(
    ("mine", "theirs", "expected"),
    [
        pytest.param([COPY], [THERE], NOTHING, id="in sync"),
        pytest.param([], [THERE], Repairs((), {}, ("shop",)), id="new"),
        pytest.param([], [Slot("shop")], NOTHING, id="a slot without failover is not synchronized"),
        pytest.param(
            [], [Slot("shop", failover=True, is_good=False)], NOTHING, id="the primary's slot is invalidated"
        ),
        pytest.param(
            [Slot("shop", 100, failover=True, is_copy=True, is_good=False)],
            [THERE],
            Repairs((), {}, ("shop",)),
            id="not complete yet",
        ),
        pytest.param([THERE], [], Repairs((THERE,), {}, ()), id="left from its time as primary"),
        pytest.param(
            [THERE], [THERE], Repairs((THERE,), {}, ("shop",)), id="left from its time as primary, same name"
        ),
        pytest.param(
            [Slot("shop")], [THERE], Repairs((Slot("shop"),), {}, ("shop",)), id="same name, without failover"
        ),
        pytest.param(
            [Slot("shop", reader=7)],
            [THERE],
            Repairs((), {}, ("shop",)),
            id="a consumer reads from the standby",
        ),
        pytest.param([Slot("receivewal")], [THERE], Repairs((), {}, ("shop",)), id="an unrelated slot"),
        pytest.param(
            [Slot("shop", 150, failover=True, is_copy=True)],
            [THERE],
            Repairs((), {"shop": 150}, ()),
            id="its consumer has not reconnected since the failover",
        ),
        pytest.param(
            [Slot("shop", 150, failover=True, is_copy=True)],
            [Slot("shop", 100, reader=7, failover=True)],
            NOTHING,
            id="its consumer is back and catches up",
        ),
    ],
)
def test_conflicting_slots_are_dropped_and_lagging_slots_are_advanced(
    mine: list[Slot], theirs: list[Slot], expected: Repairs
) -> None:
    assert needed_repairs(mine, theirs) == expected


class Session:
    """A fake session that returns the given slot rows, and records the parameters of other statements."""

    def __init__(self, *rows: tuple[Any, ...]) -> None:
        self.rows, self.done = list(rows), list[tuple[Any, ...]]()
        self.busy = ""

    def __enter__(self) -> Session:
        return self

    def __exit__(self, *_: object) -> None: ...

    def cursor(self) -> Session:
        return self

    def close(self) -> None: ...

    def execute(self, statement: str, values: tuple[Any, ...] = ()) -> None:
        if values:
            if self.busy in values:
                raise psycopg2.errors.ObjectInUse("replication slot is active")
            self.done.append(values)

    def fetchall(self) -> list[tuple[Any, ...]]:
        return self.rows


class FakeServer(Postgres):
    session: Session

    def query(
        self, sql: str, values: tuple[Any, ...] = (), dbname: str = "postgres"
    ) -> list[tuple[Any, ...]]:
        self.session.execute(sql, values)
        return self.session.fetchall()


def test_a_slot_in_use_does_not_block_the_repair_of_other_slots(
    settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    there = Session(*((name, "0/10", None, True, False, True) for name in ("back", "gone", "young")))
    there.busy = "back"
    server = FakeServer(settings, Volume(settings.volume), lambda: None)
    server.session = Session(
        *((name, "0/20", None, True, True, True) for name in ("back", "gone")),
        ("mine", "0/20", 4711, True, False, True),
    )
    monkeypatch.setattr(slot_copies, "connect_to", lambda *_: there)
    copies = SlotCopies(settings, server)
    copies.repair(settings.peers[0])
    assert there.done == [("gone", "0/20")]
    assert server.session.done == [(4711,), ("mine",)]
    assert copies.lacking == ("young",)
