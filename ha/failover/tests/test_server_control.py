"""The order of the steps of a promotion, and the state after a step fails."""

from __future__ import annotations

from dataclasses import replace
from io import StringIO
from typing import Any

import psycopg2
import pytest

from ha.base.process import CommandFailed
from ha.base.settings import Settings
from ha.base.timeouts import STAND_BACK_S
from ha.failover import server_control
from ha.failover.failed_promotions import FailedPromotions
from ha.failover.instance import Instance
from ha.postgres.monitoring.status import NodeStatus
from ha.quorum.record import Epoch, Record, Term
from ha.tests.stand_ins import BOUND, Others, Postgres, World

SEVEN = Epoch(7)
WON = replace(BOUND, promise=SEVEN, floor=SEVEN, leading=SEVEN, history=(*BOUND.history, Term(SEVEN, 100)))


class Promoting:
    """A standby that has won an election. `steps` records what was done; `fails` maps a step to its error."""

    def __init__(self, settings: Settings, monkeypatch: pytest.MonkeyPatch) -> None:
        self.steps: list[str] = []
        self.fails: dict[str, Exception] = {}
        self.instance = Instance(settings, Postgres, Others)
        self.instance.voter.persist(WON)
        self.instance.server.says = NodeStatus("postgres-1", "standby", lsn=100)  # type: ignore[attr-defined]
        monkeypatch.setattr(self.instance.server, "connect", lambda dbname: StringIO())
        monkeypatch.setattr(server_control.repmgr, "promote", self._promote)
        monkeypatch.setattr(server_control, "read_table", lambda _: None)
        monkeypatch.setattr(server_control, "ensure_slots", lambda *_: self._step("slots"))
        monkeypatch.setattr(server_control, "write_epoch", lambda *_: self._step("the epoch's row"))
        monkeypatch.setattr(
            self.instance.control.promotions, "publish", lambda _: self._step("notify the others")
        )

    def _step(self, name: str) -> None:
        self.steps.append(f"{name}, epoch {self.instance.voter.primary_in_epoch}")
        if name in self.fails:
            raise self.fails.pop(name)

    def _promote(self, settings: Any, server: Any, is_primary: Any, beat: Any) -> None:
        self._step("promote")
        assert not is_primary()
        server.says = NodeStatus("postgres-1", "primary", timeline=3, lsn=101)
        assert is_primary()


@pytest.fixture
def promoting(world: World, settings: Settings, monkeypatch: pytest.MonkeyPatch) -> Promoting:
    return Promoting(settings, monkeypatch)


def test_a_new_primary_is_announced_only_after_its_epoch_row_is_written(promoting: Promoting) -> None:
    promoting.instance.control.promote(SEVEN)
    assert promoting.steps == [
        "slots, epoch None",
        "promote, epoch None",
        "slots, epoch None",
        "the epoch's row, epoch None",
        "notify the others, epoch 7",
    ]
    memory = promoting.instance.voter.record
    assert isinstance(memory, Record)
    assert memory.history[-1] == Term(SEVEN, 100, timeline=3)
    conf = (promoting.instance.settings.run / "kube-flask.conf").read_text()
    assert "kube_flask.epoch = '7'\n" in conf


@pytest.mark.parametrize(
    ("step", "error"),
    [
        ("the epoch's row", psycopg2.ProgrammingError("relation does not exist")),
        ("slots", psycopg2.extensions.QueryCanceledError("a slow disk has caused a statement timeout")),
    ],
)
def test_a_harmless_failure_does_not_stop_a_promotion(promoting, step, error):
    promoting.fails[step] = error
    promoting.instance.control.promote(SEVEN)
    assert (promoting.instance.voter.primary_in_epoch, promoting.instance.status().promotion_error) == (
        SEVEN,
        "",
    )


@pytest.mark.parametrize(
    ("step", "error"),
    [
        ("promote", CommandFailed(["pg_promote"], None, "PostgreSQL takes no writes yet")),
        ("promote", RuntimeError("can't start new thread")),
        ("slots", psycopg2.OperationalError("all replication slots are in use")),
    ],
)
def test_after_a_failed_promotion_the_instance_is_a_standby_that_stands_back(world, promoting, step, error):
    promoting.fails[step] = error
    with pytest.raises(type(error)):
        promoting.instance.control.promote(SEVEN)
    assert (promoting.instance.control.standby, promoting.instance.voter.primary_in_epoch) == (True, None)
    assert promoting.instance.status().promotion_error == str(error)
    world.sleep(STAND_BACK_S[0])
    assert not promoting.instance.status().promotion_error


def test_the_pause_doubles_with_each_failed_promotion_and_ends_with_a_newer_epoch(world):
    failures = FailedPromotions()
    for epoch, pause_s in zip(range(7, 100, 15), (4, 8, 16, 32, 32), strict=False):
        record = Record(Epoch(epoch), Epoch(epoch))
        failures.add(record.floor, OSError("no slots"))
        world.sleep(pause_s - 1)
        assert (failures.why(record), failures.why(Record(Epoch(200), Epoch(200)))) == ("no slots", "")
        world.sleep(1)
        assert not failures.why(record)


def test_a_winner_with_outdated_synchronous_standby_names_restarts_before_its_promotion(
    promoting: Promoting, monkeypatch: pytest.MonkeyPatch
) -> None:
    acts = promoting.instance.control
    monkeypatch.setattr(server_control, "standby_floor", lambda _: {})
    monkeypatch.setattr(acts.altered, "settle", lambda refused: {})
    promoting.instance.voter.persist(replace(WON, sizes=((3, BOUND.floor), (5, SEVEN))))
    acts.next_members = 3
    acts.promote(SEVEN)
    assert (promoting.steps, acts.resuming) == ([], True)
    assert (
        "has won already" in promoting.instance.campaign.run("repmgrd has lost contact with the primary").why
    )
    acts.promote(SEVEN)
    assert promoting.instance.voter.primary_in_epoch == SEVEN
    assert "'ANY 2 (" in (promoting.instance.settings.run / "kube-flask.conf").read_text()


def test_a_winner_that_votes_for_another_before_its_promotion_is_an_ordinary_standby(world: World) -> None:
    world.remember(WON)
    world.control.start_to_resume()
    assert world.control.resuming
    world.remember(replace(WON, promise=Epoch(17), holds=frozenset({Epoch(17)})))
    assert not world.control.resuming
