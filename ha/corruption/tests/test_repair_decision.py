"""When an instance with corrupt pages switches over, is recloned or waits, and where a clone comes from."""

from dataclasses import replace

import pytest

from ha.backup.catalog import Backup, Span
from ha.backup.restore.backup_choice import intact_first, newest_intact
from ha.corruption.repair_attempts import RepairAttempts
from ha.corruption.repair_decision import (
    SUSPENDED,
    WINDOW_S,
    Reclone,
    SwitchOver,
    Verify,
    Wait,
    decide_repair,
)
from ha.corruption.repair_sources import BACKUP, next_source
from ha.postgres.monitoring.status import NodeStatus, Replica
from ha.quorum.record import Epoch, Record

EPOCH = Epoch(15)
P0, P1, P2 = "postgres-0", "postgres-1", "postgres-2"
REPLICAS = tuple(Replica(name, "streaming", "quorum", 0) for name in (P1, P2))
BAD, FRESH, STALE = {"corrupt": ("shop.orders",)}, {"verified_ago_s": 9.0}, {"verified_ago_s": 11.0}


def cluster(*changes):
    """Return the statuses of the primary postgres-0 and two standbys, with these changes. None does not answer."""
    memory = Record(EPOCH, EPOCH)
    statuses = [
        NodeStatus(
            P0, "primary", vote_record=memory, primary_in_epoch=EPOCH, confirming=2, replicas=REPLICAS
        ),
        *(
            NodeStatus(name, "standby", vote_record=memory, following=EPOCH, streaming=True)
            for name in (P1, P2)
        ),
    ]
    return {
        status.name: None if change is None else replace(status, **change)
        for status, change in zip(statuses, changes, strict=True)
    }


@pytest.mark.parametrize(
    ("name", "changes", "attempts", "expected"),
    [
        (P0, (BAD, {}, STALE), 0, Verify((P1, P2))),
        (P0, (BAD, STALE, FRESH), 2, SwitchOver(P2)),
        (P0, (BAD, BAD, {}), 0, Verify((P2,))),
        (P0, (BAD, None, FRESH), 0, "until postgres-1 is in service"),
        (P0, (BAD, {"paused": True}, FRESH), 0, "until postgres-1 is in service"),
        (P0, (BAD, FRESH, FRESH), 3, SUSPENDED),
        (P0, (BAD, BAD, BAD), 0, "kube-flask restore --in-place --at"),
        (P0, (BAD, BAD, None), 0, "until postgres-2 is in service"),
        (P1, (BAD, BAD, {"damage": "no databases"}), 0, "kube-flask restore --in-place --at"),
        (P1, (STALE, BAD, {}), 0, Verify((P0, P2))),
        (P1, (FRESH, BAD, {}), 0, Reclone()),
        (P1, (FRESH, BAD, {}), 3, SUSPENDED),
        (P1, (FRESH, BAD, BAD), 0, Reclone()),
        (P2, (FRESH, BAD, BAD), 0, "until postgres-1 is repaired"),
        (P2, (FRESH, BAD | {"note": SUSPENDED}, BAD), 0, Reclone()),
        (P1, (FRESH, BAD, {"role": "starting"}), 0, "until postgres-2 is in service"),
        (P1, (FRESH | {"replicas": REPLICAS[:1]}, BAD, {}), 0, "until postgres-2 is in service"),
        (P1, (FRESH | {"handing_over": True}, BAD, {}), 0, "until postgres-0 is in service"),
        (P1, (BAD, BAD, FRESH), 0, "the switchover from postgres-0"),
        (P1, (BAD | {"note": SUSPENDED}, BAD, FRESH), 0, Reclone()),
    ],
)
def test_the_next_step_of_a_repair(name, changes, attempts, expected):
    answers = cluster(*changes)
    step = decide_repair(answers.pop(name), answers, list(answers), 10.0, attempts)
    if isinstance(expected, str):
        assert isinstance(step, Wait)
        assert expected in step.why
    else:
        assert step == expected


@pytest.mark.parametrize(
    ("changes", "has_backups", "expected"),
    [
        (({}, {}, FRESH), True, [P0, P2, P1, BACKUP]),
        ((BAD, {}, BAD), True, [P1, BACKUP, P0]),
        ((BAD, None, {"streaming": False}), False, [P0]),
        (({}, {"paused": True}, {"vote_record": Record(Epoch(17), Epoch(17))}), True, [P0, BACKUP]),
    ],
)
def test_the_order_of_a_clones_sources(changes, has_backups, expected):
    tried = []
    while source := next_source(P0, EPOCH, cluster(*changes), set(tried), has_backups=has_backups):
        tried.append(source)
    assert tried == expected


def test_an_intact_backup_is_preferred_but_not_across_a_gap_in_the_archive():
    before_gap, intact, corrupt = (
        Backup("a", True, 1),
        Backup("b", True, 2),
        Backup("c", True, 3, damaged=True),
    )
    spans = [Span((before_gap,), ()), Span((intact, corrupt), ())]
    assert intact_first([corrupt, intact, before_gap], spans) == [intact, corrupt, before_gap]
    assert newest_intact(spans) == intact
    assert newest_intact([spans[0], Span((corrupt,), ())]) is None


def test_attempts_survive_a_restart_and_expire(tmp_path):
    (tmp_path / "repairs.json").write_text("torn")
    for at in (0, 100):
        RepairAttempts(tmp_path).add("standby", at)
    attempts = RepairAttempts(tmp_path)
    assert [attempts.count("standby", at) for at in (100, WINDOW_S + 1)] == [2, 1]
    assert attempts.count("primary", 100) == 0
