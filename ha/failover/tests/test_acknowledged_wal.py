"""When a primary is known to have the acknowledged writes of an instance's data."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ha.decider.action import Disown
from ha.decider.executor import Executor
from ha.failover.acknowledged_wal import next_acknowledged, why_not_on
from ha.postgres.data_directory import Acknowledged
from ha.postgres.monitoring.status import CLOSED, NodeStatus
from ha.quorum.record import GENESIS, Epoch, Lost, Record, Term

FIVE, NINE = Epoch(5), Epoch(9)
HISTORY = (*GENESIS.history, Term(FIVE, 100, 2))
LEADING = Record(FIVE, FIVE, leading=FIVE, history=HISTORY)
PRIMARY = NodeStatus(
    "postgres-2",
    "primary",
    lsn=500,
    vote_record=LEADING,
    primary_in_epoch=FIVE,
    started_with=3,
    system_id="1",
    major=17,
)
UNLOCKED = replace(PRIMARY, vote_record=replace(LEADING, unlocked=FIVE))
OTHER_SIDE = Record(NINE, NINE, history=(*GENESIS.history, Term(NINE, 100, 2)))


def standby(ordinal: int, lsn: int, **more) -> NodeStatus:
    return replace(
        NodeStatus(f"postgres-{ordinal}", "standby", lsn=lsn, streaming=True, following=FIVE), **more
    )


@pytest.mark.parametrize(
    ("primary", "memory", "known", "why"),
    [
        pytest.param(PRIMARY, GENESIS, Acknowledged(0, 0, 100), None, id="an ordinary failover"),
        pytest.param(PRIMARY, GENESIS, None, None, id="data of an older release"),
        pytest.param(PRIMARY, LEADING, Acknowledged(5, 100, 500), None, id="a repair"),
        pytest.param(replace(PRIMARY, lsn=0), LEADING, Acknowledged(5, 100, 500), None, id="a slow primary"),
        pytest.param(PRIMARY, GENESIS, Acknowledged(0, 0, 101), "lacks", id="elected from snapshots"),
        pytest.param(PRIMARY, LEADING, Acknowledged(5, 100, 501), "lacks", id="resumed from a snapshot"),
        pytest.param(PRIMARY, LEADING, Acknowledged(5, 100, 200, True), "lacks", id="and caught up since"),
        pytest.param(PRIMARY, GENESIS, Acknowledged(5, 150, 200), "lacks", id="an epoch used twice"),
        pytest.param(
            UNLOCKED, GENESIS, Acknowledged(0, 0, 90), "kube-flask unlock", id="absent at the unlock"
        ),
        pytest.param(UNLOCKED, OTHER_SIDE, None, "kube-flask unlock", id="the other side of a split brain"),
        pytest.param(UNLOCKED, LEADING, None, None, id="rejoined since the unlock"),
        pytest.param(UNLOCKED, Lost(""), Acknowledged(5, 100, 200), None, id="and lost its vote record"),
        pytest.param(replace(PRIMARY, system_id="2"), GENESIS, None, "identifier", id="another cluster"),
        pytest.param(replace(PRIMARY, system_id="2", major=18), GENESIS, None, None, id="a major upgrade"),
    ],
)
def test_whether_the_primary_has_the_acknowledged_writes(primary, memory, known, why) -> None:
    found = why_not_on(primary, memory, known, "1", 17)
    assert found is None if why is None else why in found


OF_FIVE = replace(PRIMARY, started_with=5)
KNOWN = Acknowledged(5, 100, 200)


@pytest.mark.parametrize(
    ("me", "others", "lsn"),
    [
        pytest.param(PRIMARY, [standby(0, 300), standby(1, 400)], 400, id="one standby of three suffices"),
        pytest.param(OF_FIVE, [standby(0, 300), standby(1, 400)], 300, id="five need two"),
        pytest.param(standby(1, 400), [OF_FIVE], 200, id="one of five is not enough"),
        pytest.param(standby(1, 300), [PRIMARY, standby(0, 400)], 300, id="only what it has itself"),
        pytest.param(PRIMARY, [standby(3, 400)], 200, id="a non-voting instance"),
        pytest.param(PRIMARY, [standby(0, 400, following=Epoch(0))], 200, id="another epoch's standby"),
        pytest.param(PRIMARY, [standby(0, 400, note=CLOSED)], 200, id="perhaps a partial record"),
        pytest.param(PRIMARY, [standby(0, 150)], 200, id="it never goes back"),
        pytest.param(standby(1, 400, streaming=False), [PRIMARY, standby(0, 400)], 200, id="not streaming"),
    ],
)
def test_what_counts_as_acknowledged(settings, me, others, lsn) -> None:
    assert next_acknowledged(settings, KNOWN, me, {one.name: one for one in others}) == replace(
        KNOWN, lsn=lsn
    )


def test_a_primarys_outdated_status_is_no_rollback(settings) -> None:
    known, others = KNOWN, {"postgres-2": PRIMARY}
    for _ in range(2):
        known = next_acknowledged(settings, known, standby(1, PRIMARY.lsn + 100), others)
    assert known == replace(KNOWN, lsn=PRIMARY.lsn)


def test_a_rolled_back_primary_is_remembered_after_it_has_caught_up(settings) -> None:
    me = standby(1, 200, streaming=False)
    known = next_acknowledged(settings, KNOWN, me, {"postgres-2": replace(PRIMARY, lsn=150)})
    assert next_acknowledged(settings, known, standby(1, 400), {"postgres-2": PRIMARY}).is_missing


@pytest.mark.parametrize(("lineage", "is_kept"), [("before", True), ("now", False)])
def test_a_non_voting_instance_keeps_its_data_from_before_a_restore(world, lineage, is_kept) -> None:
    world.remember(replace(GENESIS, lineage=lineage))
    primary = replace(PRIMARY, vote_record=replace(LEADING, lineage="now"))
    now = type("Snapshot", (), {"me": world.instance.status(), "known": {"postgres-2": primary}})
    Executor(world.instance).execute(Disown("its data is foreign"), now, None)
    assert not world.instance.volume.has_complete_data
    assert world.instance.volume.before.exists() is is_kept
