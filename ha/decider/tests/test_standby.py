"""What a standby does, depending on the statuses of its primary and the other standby."""

from __future__ import annotations

from dataclasses import replace
from itertools import pairwise
from types import SimpleNamespace
from typing import Any

import pytest

from ha.base.settings import Member
from ha.base.timeouts import NO_WAL_S, RANK_S, STUCK_S, DetectionTimes
from ha.decider import observe
from ha.decider.conditions import may_restart_for_logins, wal_source
from ha.failover import server_control
from ha.postgres.limits.disk_space import MB, DiskSpace
from ha.postgres.monitoring.login_check import Logins
from ha.postgres.monitoring.status import Gone, NodeStatus, Replica
from ha.quorum.record import GENESIS, NEVER, Epoch, Record, Term
from ha.quorum.timeline import RejoinMethod
from ha.tests.stand_ins import BOUND, FIVE, HISTORY, World

SIX = Epoch(6)
ME = NodeStatus(
    "postgres-1", "standby", lsn=101, has_replayed_all_wal=True, streaming=True, receiving_from="postgres-2"
)
OTHER = NodeStatus(
    "postgres-0", "standby", lsn=100, has_replayed_all_wal=True, vote_record=BOUND, following=FIVE
)
AHEAD = replace(OTHER, lsn=102)
STANDS = replace(OTHER, vote_record=replace(BOUND, promise=SIX, asking=SIX, holds=frozenset({SIX})))
CLONED = replace(GENESIS, leading=NEVER)
LEADER = NodeStatus(
    "postgres-2",
    "primary",
    started_with=3,
    vote_record=replace(BOUND, leading=FIVE),
    primary_in_epoch=FIVE,
    confirming=1,
    lsn=101,
)
DOWN = replace(LEADER, role="stopped", primary_in_epoch=None)
SWITCHOVER = replace(DOWN, handing_over=True)
NEWER = replace(
    OTHER,
    role="primary",
    vote_record=replace(BOUND, promise=SIX, floor=SIX, leading=SIX, history=(*HISTORY, Term(SIX, 101, 3))),
    primary_in_epoch=SIX,
    confirming=1,
)


@pytest.fixture(autouse=True)
def following(world: World) -> None:
    """A standby that has streamed from postgres-2, and for which the other standby would vote."""
    world.remember(BOUND)
    world.instance.voter.following = FIVE
    world.others.reply = lambda name, body: {"granted": body["epoch"], "position": [5, 100]}
    world.observe(ME)
    world.hear("postgres-2", LEADER)
    world.others.say["postgres-0"] = OTHER
    world.tick()


def ticks(world: World, seconds: float, says: NodeStatus, primary: Any, step_s: float = 0.05) -> list[str]:
    """Tick for so many seconds with this local status and this status of the primary, and return the actions taken."""
    until = world.now + seconds
    while world.now < until and not world.control.done:
        world.observe(says)
        world.hear("postgres-2", primary)
        world.tick()
        # Long waits take large steps, except for their last second.
        world.sleep(0.5 if seconds >= 10 and until - world.now > 1 else step_s)
    return world.control.done


ALONE = replace(ME, streaming=False, receiving_from=None)


@pytest.mark.parametrize(
    ("primary", "other", "says", "not_within_s", "within_s"),
    [
        pytest.param(LEADER, OTHER, ME, 60, None, id="its primary is healthy"),
        pytest.param(DOWN, OTHER, ME, 0, 0.2, id="PostgreSQL is down on the primary"),
        pytest.param(DOWN, AHEAD, ME, 4.9, 5.3, id="the other one is ahead, and starts no election"),
        pytest.param(
            DOWN,
            replace(OTHER, streaming=True, corrupt=("t",)),
            ME,
            2.9,
            3.3,
            id="the other one's position is not final",
        ),
        pytest.param(DOWN, STANDS, ME, 5.9, 6.3, id="the other one is a candidate already"),
        pytest.param(DOWN, replace(STANDS, lsn=102), ME, 10.9, 11.3, id="that candidate is ahead, too"),
        pytest.param(DOWN, None, ME, 0, 0.2, id="only the primary's agent can vote"),
        pytest.param(SWITCHOVER, OTHER, ALONE, 5.8, 6.3, id="switchover to the other standby"),
        pytest.param(SWITCHOVER, OTHER, ME, 14.8, 19.3, id="the shutdown for a switchover hangs"),
        pytest.param(Gone(), OTHER, ALONE, 0.2, 0.5, id="the pod is gone"),
        pytest.param(None, OTHER, ALONE, 0.9, 1.3, id="the connection has ended and the agent is silent"),
        pytest.param(
            None,
            OTHER,
            replace(ME, streaming=True),
            0.9,
            4.3,
            id="no response while replication is connected",
        ),
        pytest.param(None, None, ALONE, 60, None, id="cut off: it could not win"),
    ],
)
def test_when_a_standby_starts_an_election(
    world: World,
    primary: Any,
    other: NodeStatus | None,
    says: NodeStatus,
    not_within_s: float,
    within_s: float | None,
) -> None:
    world.others.say["postgres-0"] = other
    assert ticks(world, not_within_s, says, primary) == []
    if within_s is not None:
        assert ticks(world, within_s - not_within_s, says, primary) == ["promote 16"]


@pytest.mark.parametrize(("other", "after_s"), [(OTHER, 0), (AHEAD, RANK_S)])
def test_standbys_take_turns_when_replication_from_a_silent_primary_times_out(
    world, monkeypatch, other, after_s
):
    world.others.say["postgres-0"] = other
    monkeypatch.setattr(observe, "receivers", lambda: [7])
    assert ticks(world, 3, ME, None) == []
    assert ticks(world, after_s - 0.1, ALONE, None) == []
    assert ticks(world, 0.3, ALONE, None) == ["promote 16"]


@pytest.mark.parametrize(
    ("memory", "other", "is_restarted"),
    [
        pytest.param(
            GENESIS, NodeStatus("postgres-0", "empty", has_complete_data=False), True, id="an empty peer"
        ),
        pytest.param(
            GENESIS,
            replace(OTHER, role="empty", has_complete_data=False, vote_record=CLONED),
            True,
            id="a cloning peer",
        ),
        pytest.param(
            GENESIS, replace(OTHER, vote_record=CLONED, following=None), False, id="a peer can vote"
        ),
        pytest.param(GENESIS, None, False, id="it is still cut off"),
        pytest.param(
            CLONED,
            NodeStatus("postgres-0", "empty", has_complete_data=False),
            False,
            id="it was never primary",
        ),
    ],
)
def test_the_first_primary_resumes_if_its_peers_cannot_vote_yet(world, memory, other, is_restarted):
    world.remember(memory)
    world.instance.voter.following = None
    world.hear("postgres-0", other)
    done = ticks(world, 3, ALONE, None)
    assert any("resumes as primary" in action for action in done) is is_restarted
    assert not is_restarted or world.instance.voter.record == GENESIS


STALLED = replace(LEADER, confirming=0)


def own_disk(world: World, *, is_quick: bool) -> None:
    world.instance.write_check = SimpleNamespace(is_quick=is_quick)


def test_a_primary_without_progress_is_replaced(world: World) -> None:
    own_disk(world, is_quick=True)
    no_progress_s = DetectionTimes.of(world.instance.settings.timing.profile).no_progress_s
    assert ticks(world, no_progress_s - 0.5, ME, STALLED) == []
    assert ticks(world, 1, ME, STALLED) == ["promote 16"]


def test_a_primary_with_slow_progress_stays_and_its_standby_refuses_votes(world: World) -> None:
    own_disk(world, is_quick=True)
    assert ticks(world, 60, ME, replace(STALLED, advancing=1)) == []
    assert world.control.last_facts().progressing_epoch == FIVE


@pytest.mark.parametrize(
    ("is_quick", "me"),
    [
        pytest.param(False, ME, id="its own disk is stalled"),
        pytest.param(
            True, replace(ME, streaming=False, has_replayed_all_wal=False), id="it replays a backlog"
        ),
    ],
)
def test_a_standby_that_could_not_accept_wal_does_not_blame_the_primary(
    world: World, is_quick: bool, me: NodeStatus
) -> None:
    own_disk(world, is_quick=is_quick)
    assert ticks(world, 60, me, STALLED) == []
    own_disk(world, is_quick=True)
    assert ticks(world, 5, ME, STALLED) == []


def test_a_standby_whose_walreceiver_waits_for_the_disk_does_not_blame_the_primary(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    own_disk(world, is_quick=True)
    monkeypatch.setattr(observe, "receivers", lambda: [7])
    monkeypatch.setattr(observe, "waits_for_disk", lambda pid: pid == 7)
    assert ticks(world, 60, ME, STALLED) == []


def test_one_missed_poll_after_a_long_wait_starts_no_election(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(observe, "receivers", lambda: [7])
    assert ticks(world, 60, ME, STALLED) == []
    assert ticks(world, 2, ME, None) == []


DAMAGED = replace(ME, damage='"base/16386" is not a valid data directory')


@pytest.mark.parametrize(
    ("other", "done"),
    [(OTHER, []), (replace(OTHER, damage="no files"), ["promote 16"])],
    ids=["the other standby is intact", "all are damaged"],
)
def test_a_damaged_standby_is_no_candidate(world: World, other: NodeStatus, done: list[str]) -> None:
    world.others.say["postgres-0"] = other
    assert ticks(world, 30, replace(DAMAGED, streaming=False), Gone()) == done


@pytest.mark.parametrize(("timeline", "done"), [(1, []), (4, ["promote 16"])])
def test_the_copy_of_a_standby_site_is_no_candidate_before_it_reaches_the_first_primary(
    world, timeline, done
):
    world.remember(replace(BOUND, history=(Term(FIVE, 0, timeline=4),)))
    assert ticks(world, 3, replace(ALONE, timeline=timeline), DOWN) == done


def test_no_candidate_waits_for_a_damaged_standby(world: World) -> None:
    world.others.say["postgres-0"] = replace(OTHER, lsn=101, damage="no files")
    assert ticks(world, 0.2, ME, DOWN) == ["promote 16"]


CATCHING_UP = replace(LEADER, replicas=(Replica(ME.name, "catchup", "quorum", 1 << 30),))
SERVED, CLONED = replace(LEADER, confirming=2), ["stop: clone from postgres-2"]


@pytest.mark.parametrize(
    ("me", "other", "leader", "done"),
    [
        pytest.param(DAMAGED, OTHER, SERVED, CLONED, id="the other standby acknowledges"),
        pytest.param(DAMAGED, OTHER, replace(SERVED, damage="no files"), [], id="the primary is damaged"),
        pytest.param(DAMAGED, OTHER, CATCHING_UP, CLONED, id="it is still catching up"),
        pytest.param(DAMAGED, None, replace(CATCHING_UP, confirming=0), [], id="commits wait for it"),
        pytest.param(DAMAGED, None, LEADER, [], id="only this standby acknowledges"),
        pytest.param(replace(DAMAGED, streaming=False), None, LEADER, CLONED, id="it acknowledges nothing"),
        pytest.param(DAMAGED, replace(DAMAGED, name="postgres-0"), SERVED, [], id="the other goes first"),
    ],
)
def test_a_damaged_standby_is_cloned_from_an_intact_primary_that_does_not_need_it(
    world, me, other, leader, done
):
    world.others.say["postgres-0"] = other
    assert ticks(world, 2.5, me, leader) == []
    assert ticks(world, 1, me, leader) == done


def test_a_damaged_standby_that_commits_need_is_not_cloned_while_it_reconnects(world):
    world.others.say["postgres-0"] = None
    assert ticks(world, 5, DAMAGED, LEADER) == []
    assert ticks(world, 1, replace(DAMAGED, streaming=False), LEADER) == []


@pytest.mark.parametrize(("streaming", "lineage"), [(True, "new"), (False, "old")])
def test_a_voting_standby_records_a_new_lineage_only_while_it_streams(world, streaming, lineage):
    world.remember(replace(BOUND, sizes=((3, FIVE),), lineage="old"))
    leader = replace(LEADER, vote_record=replace(LEADER.vote_record, lineage="new"))
    assert ticks(world, 0.2, replace(ME, streaming=streaming), leader) == []
    assert world.instance.voter.record.lineage == lineage


def test_a_standby_that_is_slow_to_answer_is_not_cloned(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(observe, "oldest_segment", lambda *_: 0)
    monkeypatch.setattr(observe, "awaited_segment", lambda: 0)
    monkeypatch.setattr(observe, "awaits_wal", lambda: True)
    monkeypatch.setattr(world.control.sampler, "query_status", lambda: None)
    assert ticks(world, NO_WAL_S + 10, ME, LEADER) == []
    world.others.say["postgres-0"] = NEWER
    assert ticks(world, 10, ME, Gone()) == []


def test_a_standby_with_a_full_volume_is_no_candidate(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    full = DiskSpace(10 * MB, 10000 * MB)
    monkeypatch.setattr(world.instance.volume, "disk_space", lambda: full)
    world.control.sampler.measure = lambda: full
    world.control.sampler.measure_free_space()
    assert ticks(world, 5, ME, DOWN) == []
    assert "too full for a promotion" in world.instance.once.last


def test_a_standby_follows_a_newer_primary_and_admits_clients_when_it_streams(world: World) -> None:
    assert not world.control.admission.is_open
    world.observe(replace(ME, received=ME.lsn))
    world.tick()
    assert world.control.admission.is_open
    world.others.say["postgres-0"] = NEWER
    world.observe(ALONE)
    world.tick()
    voter = world.instance.voter
    assert (voter.following, voter.record) == (
        SIX,
        replace(BOUND, promise=SIX, floor=SIX, history=NEWER.vote_record.history),  # type: ignore[union-attr]
    )
    stored = (world.instance.volume.pgdata / "postgresql.auto.conf").read_text()
    assert "host=postgres-0." in stored
    assert "node_1001_epoch_6" in stored


def test_a_manually_promoted_standby_is_stopped_and_cloned(world: World) -> None:
    world.observe(replace(ME, role="primary"))
    world.tick()
    [done] = world.control.done
    assert done.startswith("stop at once: PostgreSQL was promoted manually")
    assert not world.instance.volume.has_complete_data


@pytest.mark.parametrize(("promise", "done"), [(FIVE, ["promote 5"]), (SIX, [])])
def test_an_interrupted_promotion_is_finished_unless_the_instance_voted_for_a_newer_epoch(
    world: World, promise: Epoch, done: list[str]
) -> None:
    world.remember(replace(BOUND, leading=FIVE, promise=promise))
    world.control.start_to_resume()
    world.tick()
    assert world.control.done == done


@pytest.mark.parametrize(
    ("primary", "received", "done"),
    [
        pytest.param(
            DOWN, 101 + (8 << 20), "stop: it keeps rereading a long partial", id="a long partial record"
        ),
        pytest.param(DOWN, 101 + 8192, "promote 16", id="a short partial record"),
        pytest.param(LEADER, 101 + (8 << 20), None, id="its primary will send the rest"),
    ],
)
def test_a_standby_that_keeps_rereading_a_partial_record_restarts(
    world: World, primary: NodeStatus, received: int, done: str | None
) -> None:
    did = ticks(world, 0.5, replace(ALONE, received=received), primary)
    assert [one.startswith(done or "-") for one in did] == ([True] if done else [])


def test_only_a_replay_without_any_progress_is_restarted(world: World) -> None:
    """A restart would make a slow replay begin again from its last restartpoint."""
    behind = replace(ALONE, received=500, has_replayed_all_wal=False)
    for lsn in range(101, 151):
        assert ticks(world, 1, replace(behind, lsn=lsn), DOWN, step_s=0.5) == []
    assert ticks(world, 2 + STUCK_S, replace(behind, lsn=151), DOWN) == ["stop: WAL replay is stuck"]


IGNORED = Logins(61, is_ignored=True)
STREAMS = tuple(Replica(name, "streaming", "quorum", 0) for name in (OTHER.name, ME.name))
WITH_BOTH = replace(LEADER, confirming=2, replicas=STREAMS)


@pytest.mark.parametrize(
    ("logins", "primary", "other_s", "restarts"),
    [
        pytest.param(IGNORED, WITH_BOTH, 0, True, id="the other standby acknowledges"),
        pytest.param(
            IGNORED, replace(LEADER, replicas=STREAMS[:1]), 0, True, id="only the other one streams"
        ),
        pytest.param(replace(IGNORED, failing_s=59), WITH_BOTH, 0, False, id="not yet"),
        pytest.param(Logins(9999), WITH_BOTH, 0, False, id="it accepts connections, and is only slow"),
        pytest.param(IGNORED, replace(LEADER, replicas=STREAMS[1:]), 0, False, id="the other one is down"),
        pytest.param(IGNORED, replace(WITH_BOTH, confirming=1), 0, False, id="only one acknowledges"),
        pytest.param(IGNORED, WITH_BOTH, 61, False, id="the other one might restart too"),
        pytest.param(IGNORED, replace(WITH_BOTH, login_s=5), 0, False, id="the primary is slow too"),
    ],
)
def test_a_postmaster_that_ignores_connections_is_restarted_unless_commits_depend_on_it(
    world: World, logins: Logins, primary: NodeStatus, other_s: float, restarts: bool
) -> None:
    world.control.login_check = SimpleNamespace(logins=logins, login_s=logins.failing_s, damage="")
    world.others.say["postgres-0"] = replace(OTHER, streaming=True, login_s=other_s)
    done = ["stop at once: its postmaster has accepted no connection for 61 s"]
    assert ticks(world, 1, ME, primary) == (done if restarts else [])


@pytest.mark.parametrize(
    ("members", "confirming"), [(1, 0), (3, 1)], ids=["one voting instance", "one standby is down"]
)
def test_commits_never_depend_on_a_read_replica_that_ignores_connections(
    members: int, confirming: int
) -> None:
    me = replace(ME, name="postgres-reader-0")
    voters = {OTHER.name: OTHER} if confirming else {}
    replicas = tuple(Replica(name, "streaming", "async", 0) for name in (me.name, *voters))
    now: Any = SimpleNamespace(
        me=me,
        logins=IGNORED,
        voters=voters,
        settings=SimpleNamespace(self_member=Member(me.name)),
        quorum=SimpleNamespace(sync_standbys=members // 2),
        followed=replace(LEADER, confirming=confirming, replicas=replicas, started_with=members),
    )
    assert may_restart_for_logins(now)


@pytest.mark.parametrize(("name", "source"), [("postgres-1", "postgres-0"), ("postgres-reader-0", None)])
def test_a_read_replica_fetches_no_wal_from_a_standby(name: str, source: str | None) -> None:
    unfit = {"postgres-0": replace(AHEAD, damage="a directory is missing")}
    now: Any = SimpleNamespace(
        me=replace(ME, name=name, vote_record=BOUND),
        voters=unfit,
        known=unfit,
        settings=SimpleNamespace(self_member=Member(name)),
        other_election_s=0,
    )
    assert wal_source(now) == source


def test_a_replay_that_waits_for_the_disk_is_not_restarted(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(observe, "waits_for_disk", lambda _: True)
    assert ticks(world, 2 * STUCK_S, replace(ALONE, received=500, has_replayed_all_wal=False), DOWN) == []


@pytest.mark.parametrize(("oldest", "done"), [(0, []), (1, ["stop: clone from postgres-2"])])
def test_a_standby_is_cloned_if_the_primary_has_removed_the_wal_that_it_needs(
    world: World, monkeypatch: pytest.MonkeyPatch, oldest: int, done: list[str]
) -> None:
    monkeypatch.setattr(observe, "oldest_segment", lambda *_: oldest)
    assert ticks(world, 4.9, replace(ME, streaming=False), LEADER) == []
    assert ticks(world, 0.5, replace(ME, streaming=False), LEADER) == done
    planned = world.instance.rejoin.planned
    assert (planned and planned.way) == (RejoinMethod.CLONE if done else None)


@pytest.mark.parametrize(
    ("streams_s", "brings", "done"),
    [
        pytest.param(0.1, 0, ["stop: clone from postgres-2"], id="each attempt ends at a fork"),
        pytest.param(0.1, 1, [], id="each attempt brings some WAL"),
        pytest.param(6, 0, [], id="it streams for seconds from a primary that writes nothing"),
    ],
)
def test_a_flapping_walreceiver_causes_a_clone_only_if_no_wal_arrives(
    world: World,
    monkeypatch: pytest.MonkeyPatch,
    streams_s: float,
    brings: int,
    done: list[str],
) -> None:
    monkeypatch.setattr(observe, "oldest_segment", lambda *_: 0)
    began, me = world.now, ME
    while world.now < began + 2 * NO_WAL_S and not world.control.done:
        me = replace(me, received=me.received + brings)
        ticks(world, streams_s, me, LEADER, step_s=0.5)
        ticks(world, 0.5, replace(me, streaming=False), LEADER, step_s=0.5)
    assert world.control.done == done
    assert world.now - began >= NO_WAL_S


def test_a_fresh_clone_gets_the_full_time_to_start_streaming(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(observe, "oldest_segment", lambda *_: 0)
    waits = replace(ME, streaming=False)
    assert ticks(world, NO_WAL_S + 1, waits, LEADER) == ["stop: clone from postgres-2"]
    world.control.done.clear()
    world.finish_clone(FIVE)
    assert ticks(world, NO_WAL_S - 1, waits, LEADER) == []
    assert ticks(world, 2, waits, LEADER) == ["stop: clone from postgres-2"]


REWOUND = NodeStatus("postgres-1", "starting", note="it lacks WAL", following=FIVE)


@pytest.mark.parametrize(
    ("awaits", "not_within_s", "within_s"),
    [
        pytest.param(1, 4.9, 5.3, id="the next WAL was removed"),
        pytest.param(2, 59.5, 60.5, id="the primary has it, and it does not come"),
        pytest.param(None, 120, None, id="it replays what it has"),
    ],
)
def test_an_inconsistent_standby_that_gets_no_wal_is_cloned(
    world: World,
    monkeypatch: pytest.MonkeyPatch,
    awaits: int | None,
    not_within_s: float,
    within_s: float | None,
) -> None:
    monkeypatch.setattr(observe, "oldest_segment", lambda *_: 2)
    monkeypatch.setattr(observe, "awaited_segment", lambda: awaits)
    assert ticks(world, not_within_s, REWOUND, LEADER) == []
    if within_s is not None:
        assert ticks(world, within_s - not_within_s, REWOUND, LEADER) == ["stop: clone from postgres-2"]


def test_a_standby_with_an_unreached_timeline_restarts_before_an_election(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(server_control, "find_unreached", lambda _: ["00000003.history"])
    [done] = ticks(world, 1, ALONE, DOWN)
    assert done == "stop: it has the history file of a timeline from which it received no WAL"


@pytest.mark.parametrize("went_on", [True, False])
def test_a_standby_with_an_unreached_timeline_restarts_before_following_a_primary_without_it(
    world: World, monkeypatch: pytest.MonkeyPatch, went_on: bool
) -> None:
    monkeypatch.setattr(server_control, "find_unreached", lambda _: ["00000002.history"])
    assert isinstance(NEWER.vote_record, Record)
    history = NEWER.vote_record.history if went_on else (HISTORY[0], Term(SIX, 50, 2))
    world.others.say["postgres-0"] = replace(NEWER, vote_record=replace(NEWER.vote_record, history=history))
    world.observe(replace(ALONE, lsn=50))
    world.tick()
    assert (world.instance.voter.following == SIX, bool(world.control.done)) == (went_on, not went_on)


def test_a_standby_waits_for_an_upgrade_and_no_longer(world):
    assert ticks(world, 30, ALONE, replace(DOWN, upgrading=True)) == []
    assert ticks(world, 2, ALONE, DOWN) == ["promote 16"]


def test_lost_elections_are_retried_after_growing_delays(world, monkeypatch):
    monkeypatch.setattr("random.random", lambda: 1.0)
    asked = {}

    def refuse(name, body):
        asked.setdefault(body["epoch"], world.now)
        return {"refused": "it is primary", "seen": 5, "taken": True}

    world.others.reply = refuse
    ticks(world, 18, ALONE, DOWN)
    pauses = [round(later - earlier) for earlier, later in pairwise(asked.values())]
    assert pauses[1:] == [2, 4, 8]


def test_an_election_that_an_error_has_left_open_is_closed(world):
    own = Epoch(16)
    world.remember(replace(BOUND, promise=own, asking=own, holds=frozenset({own})))
    world.decider.tick()
    assert world.instance.voter.record == replace(BOUND, promise=own, closed=own)
