"""Changing the number of voting instances: what the primary, the standbys and removed instances do."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ha.base.settings import Settings
from ha.failover.non_voting import may_have_unacknowledged_rows, why_foreign
from ha.failover.scaling import LAG_BYTES, is_needed, is_restart_due, plan
from ha.postgres.monitoring.status import CLOSED, NodeStatus, Replica
from ha.postgres.wal.wal_names import SEGMENT_BYTES
from ha.quorum.record import Epoch, Record, Term
from ha.tests.stand_ins import World

LED = Epoch(15)
HISTORY = (Term(Epoch(0), 0, 1), Term(LED, 50, 2))


def cluster(words: str, announced: int = 0) -> dict[str, NodeStatus | None]:
    """Build statuses from one word per ordinal: a letter, then the number of voting instances that it started with.

    P: primary. S: streams. L: streams and lags. s: does not stream. B: has voted for a higher epoch. -: unreachable.
    """
    named = {f"postgres-{ordinal}": word for ordinal, word in enumerate(words.split())}
    members = next((int(word[1]) for word in named.values() if word[0] == "P"), 5)
    record = Record(LED, LED, history=HISTORY, sizes=((members, LED),), lineage="a")
    replicas = [
        Replica(n, "streaming", "", 2 * LAG_BYTES * (w[0] == "L")) for n, w in named.items() if w[0] in "SL"
    ]

    def status(name: str, word: str) -> NodeStatus:
        one = NodeStatus(name, "standby", vote_record=record, system_id="1", started_with=int(word[1]))
        if word[0] == "P":
            confirming = sum(int(replica.name[-1]) < members for replica in replicas)
            return replace(
                one,
                role="primary",
                primary_in_epoch=LED,
                replicas=tuple(replicas),
                confirming=confirming,
                resizing_to=announced,
            )
        if word[0] == "B":
            return replace(one, vote_record=replace(record, promise=Epoch(19), holds=frozenset({Epoch(19)})))
        return replace(one, streaming=word[0] != "s")

    return {name: None if word == "-" else status(name, word) for name, word in named.items()}


@pytest.mark.parametrize(
    ("words", "wanted", "announced", "successor", "why"),
    [
        ("P3 S3 S3", 3, 0, None, ""),
        ("P3 S3 S3 S5 -", 5, 0, None, "postgres-4 does not respond"),
        ("P3 S3 S3 s5 S5", 5, 0, None, "postgres-3 does not stream"),
        ("P3 S3 S3 B5 S5", 5, 0, 1, "higher epoch"),
        ("P3 S5 S3 S5 S5", 5, 5, None, "standbys restart"),
        ("P3 S5 - S5 S5", 5, 5, None, "postgres-2 does not stream"),
        ("P3 S5 S5 S5 L5", 5, 5, None, "caught up"),
        ("S5 P3 S5 S5 S5", 5, 5, 0, "switchover"),
        ("P5 S5 S5 S5 S5", 3, 3, None, "standbys restart"),
        ("P5 S3 S3 S5 S5", 3, 3, 1, "switchover"),
        ("P5 - S3 S5 S5", 3, 3, 2, "switchover"),
        ("P5 - - S5 S5", 3, 3, None, "postgres-1 does not stream"),
        ("P5 S5 S3 - -", 3, 3, 2, "switchover"),
        ("P5 S5 S5 - -", 3, 3, 1, "switchover"),
        ("S3 S3 - S5 P5", 3, 3, 0, "switchover"),
        ("S3 - - S5 P5", 3, 3, None, "does not stream"),
        ("P1", 1, 0, None, ""),
        ("P1 S3 -", 3, 0, None, "postgres-2 does not respond"),
        ("P1 S3 B3", 3, 0, None, "postgres-2 does not stream"),
        ("P1 S3 L3", 3, 3, None, "caught up"),
        ("P1 S3 S3", 3, 3, 0, "restarts"),
        ("P1 S3 S3 - -", 5, 3, 0, "restarts"),
        ("P3 S3 S3", 1, 0, None, "cannot shrink"),
    ],
)
def test_the_primarys_next_step(
    settings: Settings, words: str, wanted: int, announced: int, successor: int | None, why: str
) -> None:
    answers = cluster(words)
    me = next(one for one in answers.values() if one and one.primary_in_epoch)
    mine = replace(settings, me=me.name)
    planned = plan(mine.resized(me.started_with), mine.resized(wanted), me, answers)
    assert planned.announced == announced
    assert planned.successor == (None if successor is None else f"postgres-{successor}")
    assert why in planned.why


@pytest.mark.parametrize(
    ("words", "announced", "due"),
    [
        ("P3 S3 S3 S5 S5", 0, []),
        ("P3 S3 S3 S5 S5", 5, [1]),
        ("P3 s3 S3 S5 S5", 5, []),
        ("P3 S5 S3 S5 S5", 5, [2]),
        ("P3 S5 S3", 0, [1]),
        ("P5 S3 S3 S5 S5", 3, []),
        ("P5 S5 S5 - -", 3, []),
    ],
)
def test_one_standby_at_a_time_restarts_while_enough_others_acknowledge(
    settings: Settings, words: str, announced: int, due: list[int]
) -> None:
    answers = cluster(words, announced)
    assert [i for i, me in enumerate(answers.values()) if me and is_restart_due(settings, me, answers)] == due


@pytest.mark.parametrize(
    ("words", "wanted", "stays"),
    [
        ("P5 S5 S5 S5 S5", 5, False),
        ("P5 S5 S5 S5 S5", 3, True),
        ("S5 S5 S5 S5 P5", 3, True),
        ("s5 s3 s3 s5 s5", 3, True),
        ("s5 P3 s3 S5 s5", 3, True),
        ("s5 P3 S3 s5 s5", 3, False),
    ],
)
def test_the_fifth_instance_exits_once_three_work_without_it(words: str, wanted: int, *, stays: bool) -> None:
    answers = cluster(words)
    assert is_needed(4, wanted, answers.pop("postgres-4"), answers) is stays


@pytest.mark.parametrize(
    ("words", "ordinal", "system_id", "changes", "why"),
    [
        ("P3 S3 S3 s5", 3, "1", {}, None),
        ("P3 S3 S3 s5", 3, "2", {}, "system identifier"),
        ("P3 S3 S3 s5", 3, "1", {"lineage": "b"}, "lineage"),
        ("P3 S3 S3 s5", 3, "1", {"history": (Term(Epoch(0), 0, 7),)}, "restore"),
        ("P3 S3 S3 s5", 3, "1", {"lineage": ""}, None),
        ("P3 s3 s3 s5", 3, "2", {}, None),
        ("P5 S5 S5 s5", 3, "2", {}, None),
        ("P3 S3 S3 B5", 3, "1", {}, None),
        ("P3 S3 S3 B5", 5, "1", {}, "may still win"),
    ],
)
def test_only_a_non_voting_instance_discards_foreign_data_and_only_for_an_acknowledged_primary(
    settings: Settings, words: str, ordinal: int, system_id: str, changes: dict, why: str | None
) -> None:
    primary, *_, me = cluster(words).values()
    me = replace(me, system_id=system_id, vote_record=replace(me.vote_record, **changes))
    found = why_foreign(settings.member_at(ordinal), me, primary)
    assert found is None if why is None else why in found


def test_an_instance_that_has_never_been_voting_is_ignored(world: World) -> None:
    world.others.say = cluster("P3 S3 S3") | {"postgres-4": cluster("- - - - P5")["postgres-4"]}
    world.others.extend(5, world.others.say.pop("postgres-1").vote_record, 100)
    assert list(world.others.voter_statuses()) == ["postgres-0", "postgres-2"]


@pytest.mark.parametrize(
    ("received", "replayed", "note", "expected"),
    [
        pytest.param(100, 100, "", False, id="the stream has reached the replay"),
        pytest.param(50, 100, "", True, id="it has replayed copied WAL"),
        pytest.param(SEGMENT_BYTES, SEGMENT_BYTES, "", True, id="a clone that has received nothing"),
        pytest.param(100, 100, CLOSED, True, id="the replay position is unknown"),
    ],
)
def test_when_a_read_replica_may_have_unacknowledged_rows(
    received: int, replayed: int, note: str, expected: bool
) -> None:
    status = NodeStatus("postgres-reader-0", "standby", lsn=replayed, received=received, note=note)
    assert may_have_unacknowledged_rows(status) is expected
    assert not may_have_unacknowledged_rows(replace(status, name="postgres-1"))
