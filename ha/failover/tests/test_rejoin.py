"""Rejoining: when a clone is abandoned for an election, when it is retried, and what happens to the old data."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from ha.base.process import CommandFailed
from ha.base.settings import Secrets, Settings
from ha.base.tests.test_settings import RAW
from ha.base.timeouts import ALONE_S, UNLED_S
from ha.corruption import repair_sources
from ha.failover import resync
from ha.failover.election_timing import next_step
from ha.failover.rejoin import Plan, Retries, choose_rejoin_method
from ha.failover.resync import NotEnoughSpace, why_abandon
from ha.postgres.cloning.clone import Abandoned, Need
from ha.postgres.data_directory import Volume
from ha.postgres.limits.disk_space import MB, DiskSpace
from ha.postgres.monitoring.status import NodeStatus, as_peer, peers_of
from ha.postgres.wal.tests.test_wal_end import write
from ha.postgres.wal.wal_end import partial_record
from ha.quorum.follow_or_elect import Follow, StartElection, Stay
from ha.quorum.record import GENESIS, NEVER, Epoch, Lost, Memory, Position, Record, Term
from ha.quorum.timeline import RejoinMethod
from ha.quorum.vote import Facts
from ha.quorum.vote_record import quorum_of
from ha.tests.stand_ins import World
from ha.upgrade import link_standby

SETTINGS = Settings.parse(RAW, Secrets(), me="postgres-1")
FIRST = GENESIS.history
SECOND = (*FIRST, Term(Epoch(5), 100, timeline=2))
LEADER = NodeStatus(
    "postgres-2",
    "primary",
    vote_record=Record(Epoch(5), Epoch(5), leading=Epoch(5), history=SECOND),
    primary_in_epoch=Epoch(5),
    started_with=3,
)
MINE = Record(Epoch(0), Epoch(0), history=FIRST)


@pytest.mark.parametrize(
    ("memory", "facts", "way"),
    [
        pytest.param(MINE, Facts(lsn=100), RejoinMethod.STREAM, id="its WAL has not diverged"),
        pytest.param(MINE, Facts(lsn=101), RejoinMethod.REWIND, id="its WAL goes beyond the fork"),
        pytest.param(
            MINE, Facts(lsn=100, has_complete_data=False), RejoinMethod.CLONE, id="an unfinished rewind"
        ),
        pytest.param(MINE, Facts(lsn=100, replayed=False), None, id="its position is not known yet"),
        pytest.param(
            replace(MINE, history=SECOND),
            Facts(replayed=False),
            RejoinMethod.STREAM,
            id="rewound: it needs that WAL",
        ),
        pytest.param(
            MINE, Facts(lsn=9, replayed=False, flushed=100), RejoinMethod.STREAM, id="backlog up to the fork"
        ),
        pytest.param(
            MINE, Facts(lsn=9, replayed=False, flushed=101), RejoinMethod.REWIND, id="backlog beyond the fork"
        ),
        pytest.param(Lost("torn"), Facts(lsn=100), None, id="its vote record is lost"),
    ],
)
def test_whether_an_instance_streams_rewinds_or_clones(
    memory: Memory, facts: Facts, way: RejoinMethod | None
) -> None:
    assert choose_rejoin_method(memory, facts, LEADER) is way


def test_a_clone_is_planned_and_retried_after_a_delay(world: World) -> None:
    """During the retry delay, PostgreSQL can run on the old data, so the instance can still vote."""
    world.remember(MINE)
    tested, sampler = world.instance.rejoin, world.control.sampler
    answers, torn = {"postgres-2": LEADER}, Facts(has_complete_data=False)
    assert tested.follow(2, answers, torn)
    assert tested.planned is not None
    assert world.instance.voter.record == replace(MINE, floor=Epoch(5), promise=Epoch(5))
    assert world.control.done == ["stop: clone from postgres-2"]
    tested.done(tested.planned, OSError("No space left on device"))
    assert "No space left on device" in sampler.remark
    assert not tested.follow(2, answers, torn)
    world.sleep(5)
    assert tested.follow(2, answers, torn)
    assert tested.planned is not None
    tested.done(tested.planned)
    assert (vars(tested)["planned"], sampler.remark) == (None, "")


def test_a_partial_record_that_the_new_primary_lacks_is_removed_before_streaming(world: World) -> None:
    """Otherwise PostgreSQL would request the rest of that record."""
    fork = (16 << 20) - 104
    begun = replace(
        LEADER, vote_record=replace(LEADER.vote_record, history=(*FIRST, Term(Epoch(5), fork, timeline=2)))
    )  # type: ignore[type-var]
    pgdata = world.instance.volume.pgdata
    (pgdata / "pg_wal").mkdir()
    write(pgdata, fork, 8192, 16 << 20)
    world.remember(MINE)
    tested, answers = world.instance.rejoin, {"postgres-2": begun}
    assert not tested.follow(2, answers, Facts(lsn=fork))
    [done] = world.control.done
    assert done == "stop: its WAL ends in a partial record that postgres-2 never had"
    assert partial_record(pgdata, fork) == []
    assert tested.follow(2, answers, Facts(lsn=fork))


def test_data_that_never_becomes_consistent_is_cloned() -> None:
    assert choose_rejoin_method(MINE, Facts(replayed=False), LEADER, lacks_wal=True) is RejoinMethod.CLONE


def test_a_position_is_reported_only_when_all_wal_is_replayed() -> None:
    status = NodeStatus(
        "postgres-2", "standby", lsn=101, has_replayed_all_wal=True, vote_record=replace(MINE, history=SECOND)
    )
    assert as_peer(status, 2).position == Position(Epoch(5), 101)
    assert as_peer(replace(status, has_replayed_all_wal=False), 2).position == Position(NEVER, 0)
    assert as_peer(replace(status, role="primary", primary_in_epoch=Epoch(5)), 2).primary_in_epoch == 5


def test_an_unreachable_instance_is_not_a_peer() -> None:
    assert [peer.ordinal for peer in peers_of(SETTINGS, {"postgres-0": None, "postgres-2": LEADER})] == [2]


@pytest.mark.parametrize(
    ("following", "election_due", "expected"),
    [(None, False, Follow), (Epoch(5), False, Stay), (Epoch(5), True, StartElection)],
)
def test_a_due_election_starts_although_the_primary_still_claims_its_role(
    following: Epoch | None, election_due: bool, expected: type
) -> None:
    peers = peers_of(SETTINGS, {"postgres-2": LEADER})
    decided = next_step(
        quorum_of(SETTINGS), MINE, Facts(following=following), peers, election_due=election_due
    )
    assert isinstance(decided, expected)


BOUND = replace(MINE, floor=Epoch(5), promise=Epoch(5))
ASKED = replace(BOUND, promise=Epoch(7), holds=frozenset({Epoch(7)}))
NEWER = replace(LEADER, name="postgres-0", primary_in_epoch=Epoch(6))


@pytest.mark.parametrize(
    ("memory", "answers", "unled_s", "alone_s", "can_vote", "why"),
    [
        pytest.param(BOUND, {}, 0, 999, True, None, id="a primary may wait for this very clone"),
        pytest.param(BOUND, {}, UNLED_S, 999, True, "has had no primary", id="there is no primary"),
        pytest.param(BOUND, {}, UNLED_S, 999, False, None, id="without data it can do nothing else"),
        pytest.param(ASKED, {}, 0, 0, True, None, id="an unnecessary candidate"),
        pytest.param(ASKED, {}, 0, ALONE_S, True, "vote for 7", id="a candidate that is needed"),
        pytest.param(ASKED, {}, 0, ALONE_S, False, None, id="it has no vote to give"),
        pytest.param(
            BOUND,
            {"postgres-0": NEWER},
            0,
            0,
            False,
            "postgres-0 is primary of the newer epoch 6",
            id="a newer primary",
        ),
        pytest.param(BOUND, {"postgres-2": LEADER}, 0, 0, True, None, id="healthy"),
    ],
)
def test_a_clone_is_abandoned_when_an_election_needs_the_vote(
    memory: Memory,
    answers: dict[str, NodeStatus | None],
    unled_s: float,
    alone_s: float,
    can_vote: bool,
    why: str | None,
) -> None:
    reason = why_abandon(memory, Epoch(5), answers, unled_s, alone_s, can_vote=can_vote)
    assert reason is None if why is None else why in str(reason)


def test_the_retry_delay_grows_exponentially() -> None:
    retries, five, six = Retries(), Epoch(5), Epoch(6)
    assert retries.blocked(0) is None
    assert [retries.failed(five, 100, 90) for _ in range(11)] == [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 600]
    assert (retries.blocked(699), retries.blocked(700)) == (five, None)
    assert retries.failed(six, 101, 90) == 1, "a new primary resets the back-off"
    retries.succeeded()
    assert retries.blocked(101) is None


def test_an_attempt_that_fails_quickly_is_retried_soon() -> None:
    retries = Retries()
    assert [retries.failed(Epoch(5), 100, 0.1) for _ in range(8)] == [1, 2, 4, 8, 16, 30, 30, 30]
    assert retries.failed(Epoch(5), 100, 5) == 50


PLAN = Plan("postgres-2", Epoch(5), LEADER.vote_record.history, RejoinMethod.CLONE)  # type: ignore[union-attr]


class Copying:
    """A volume of 400 MB, a primary with 300 MB of data, and a vote lock that records when it is held."""

    def __init__(self, world: World, monkeypatch: pytest.MonkeyPatch) -> None:
        self.world, self.instance = world, world.instance
        self.volume = world.instance.volume
        (self.volume.pgdata / "PG_VERSION").write_text("old")
        self.free_mb, self.held, self.locked = 350, True, False
        self.during: list[tuple[bool, bool]] = []
        """For each clone: whether the vote lock was held, and whether the old data could still vote."""
        self.fails: CommandFailed | None = None
        world.remember(BOUND)
        world.others.say["postgres-2"] = replace(LEADER, confirming=1, verified_ago_s=0.0)
        monkeypatch.setattr(self.instance.voter, "locked", self._alone)
        monkeypatch.setattr(self.volume, "disk_space", lambda: DiskSpace(self.free_mb * MB, 400 * MB))
        monkeypatch.setattr(self.volume, "old_bytes", lambda beat: 300 * MB)
        monkeypatch.setattr(resync, "connect_to", lambda *_, **__: nullcontext())
        monkeypatch.setattr(resync, "abandonable", lambda *_: nullcontext())
        monkeypatch.setattr(resync, "closing", lambda connection: connection)
        monkeypatch.setattr(resync, "need", lambda _: Need(300 * MB, 50 * MB))
        monkeypatch.setattr(resync, "is_held_by_others", lambda *_: self.held)
        monkeypatch.setattr(repair_sources, "fetch", self._fetch)
        monkeypatch.setattr(repair_sources, "invalid_files", lambda *_: [])
        monkeypatch.setattr(resync, "has_checksums", lambda _: True)

    def run(self) -> None:
        self.instance.resync.run(PLAN)

    @contextmanager
    def _alone(self) -> Iterator[None]:
        self.locked = True
        yield
        self.locked = False

    def _fetch(self, *arguments: Any) -> None:
        self.during.append((self.locked, self.volume.has_complete_data))
        if self.fails:
            raise self.fails
        self.volume.incoming.mkdir()
        (self.volume.incoming / "PG_VERSION").write_text("new")

    @property
    def data(self) -> str | None:
        """Which data is in PGDATA: "old", "new" or None."""
        mark = self.volume.pgdata / "PG_VERSION"
        return mark.read_text() if mark.exists() else None


@pytest.fixture
def copying(world: World, monkeypatch: pytest.MonkeyPatch) -> Copying:
    return Copying(world, monkeypatch)


def test_an_instance_can_vote_while_it_clones_next_to_its_old_data(copying: Copying) -> None:
    copying.run()
    assert copying.during == [(False, True)]
    assert (copying.data, copying.volume.has_complete_data, copying.volume.aside.exists()) == (
        "new",
        True,
        True,
    )
    assert copying.instance.voter.record == replace(BOUND, history=PLAN.history)


def test_without_free_space_the_old_data_is_deleted_first_and_no_longer_votes(copying: Copying) -> None:
    copying.free_mb = 100
    copying.fails = CommandFailed(["pg_basebackup"], 1, "")
    with pytest.raises(CommandFailed):
        copying.run()
    assert copying.during == [(False, False)]
    assert (copying.data, Volume(copying.volume.root).has_complete_data) == (None, False), (
        "after a crash, too"
    )
    assert copying.instance.voter.record == BOUND, "the vote record is kept"
    copying.fails = None
    copying.run()
    assert (copying.data, copying.volume.has_complete_data) == ("new", True)


def test_old_data_is_not_deleted_unless_other_standbys_have_it(copying: Copying) -> None:
    copying.free_mb, copying.held = 100, False
    with pytest.raises(NotEnoughSpace, match="is kept until enough other standbys acknowledge"):
        copying.run()
    assert (copying.data, copying.volume.has_complete_data, copying.during) == ("old", True, [])


def test_old_data_is_not_deleted_before_a_source_has_passed_a_new_scan(copying: Copying) -> None:
    copying.free_mb, others, asked = 100, copying.world.others, []
    others.reply = lambda name, body: asked.append(name)
    for change in ({"verified_ago_s": None}, {"verified_ago_s": 600.0}, {"corrupt": ("shop.orders",)}):
        others.say["postgres-2"] = replace(LEADER, **change)
        with pytest.raises(NotEnoughSpace, match="until another instance passes a checksum scan"):
            copying.run()
        copying.world.sleep(10)
    assert (copying.data, copying.volume.has_complete_data, asked) == ("old", True, ["postgres-2"] * 2)
    others.say["postgres-2"] = replace(LEADER, verified_ago_s=25.0)
    copying.run()
    assert copying.data == "new"


def plan_after_unlock(copying: Copying) -> Plan:
    copying.world.remember(MINE)
    primary = replace(LEADER, vote_record=replace(LEADER.vote_record, unlocked=Epoch(5)))
    assert copying.instance.rejoin.follow(2, {"postgres-2": primary}, Facts(lsn=101))
    assert copying.instance.voter.record.unlocked == 5, "as the next primary, it must report this too"
    return copying.instance.rejoin.planned


def test_data_that_diverged_by_ha_unlock_is_set_aside_instead_of_rewound(copying: Copying) -> None:
    plan = plan_after_unlock(copying)
    assert plan.way is RejoinMethod.CLONE
    copying.instance.resync.run(plan)
    assert copying.during == [(False, True)], "it can vote until the clone is complete"
    assert (copying.data, copying.volume.has_complete_data, copying.volume.aside.exists()) == (
        "new",
        True,
        False,
    )
    assert (copying.volume.before / "PG_VERSION").read_text() == "old"


def test_data_without_a_known_copy_is_not_deleted_for_space(copying: Copying) -> None:
    copying.free_mb = 100
    with pytest.raises(NotEnoughSpace, match="kube-flask restore --done"):
        copying.instance.resync.run(plan_after_unlock(copying))
    assert (copying.volume.before / "PG_VERSION").read_text() == "old"
    assert copying.instance.resync.awaits_deletion


def test_a_corrupt_copy_replaces_nothing(copying: Copying, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(repair_sources, "invalid_files", lambda *_: ["base/5/16384"])
    for name in ("checkpoint_source", "replay_to_primary"):
        monkeypatch.setattr(repair_sources, name, lambda *_: None)
    with pytest.raises(repair_sources.NoIntactSource, match="postgres-2: corrupt pages"):
        copying.run()
    assert (copying.data, copying.volume.has_complete_data, copying.volume.incoming.exists()) == (
        "old",
        True,
        False,
    )


def test_a_standby_that_cannot_link_its_files_is_cloned(
    copying: Copying, monkeypatch: pytest.MonkeyPatch
) -> None:
    def link(*_: Any) -> None:
        raise PermissionError("the file system has no hard links")

    monkeypatch.setattr(link_standby.CatalogArchive, "fetch", lambda *_: None)
    monkeypatch.setattr(link_standby.CatalogArchive, "link", link)
    monkeypatch.setattr(link_standby, "connect_to", lambda *_: SimpleNamespace(close=lambda: None))
    link_standby.link_or_clone(copying.instance, replace(PLAN, way=RejoinMethod.LINK))
    assert (copying.data, copying.volume.has_complete_data) == ("new", True)


def test_the_files_that_a_rewind_has_written_are_verified(
    copying: Copying, monkeypatch: pytest.MonkeyPatch
) -> None:
    times: list[float] = []
    monkeypatch.setattr(resync, "checkpoint_source", lambda *_: None)
    monkeypatch.setattr(resync, "rewind", lambda *_: times.append(time.time()))
    monkeypatch.setattr(copying.instance.checksum_scan, "verify_files_written_since", times.append)
    copying.instance.resync.run(replace(PLAN, way=RejoinMethod.REWIND))
    rewound_at, since = times
    assert since <= rewound_at


def test_after_a_clone_runs_out_of_space_the_next_one_replaces_the_old_data(copying: Copying) -> None:
    copying.fails = CommandFailed(["pg_basebackup"], 1, "could not write: No space left on device")
    for _ in range(2):
        with pytest.raises(CommandFailed):
            copying.run()
    assert copying.during == [(False, True), (False, False)]


def test_a_finished_clone_waits_for_the_candidate_that_this_instance_voted_for(
    copying: Copying, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The instance voted for epoch 7 during the clone. Once epoch 7 has a primary, the outdated clone is dropped."""
    copying.world.remember(ASKED)

    def led(_: float) -> None:
        copying.world.others.say = {"postgres-0": replace(NEWER, primary_in_epoch=Epoch(7))}

    monkeypatch.setattr(time, "sleep", led)
    with pytest.raises(Abandoned, match="postgres-0 is primary of the newer epoch 7"):
        copying.run()
    assert (copying.data, copying.volume.has_complete_data) == ("old", True)


@pytest.mark.parametrize(
    ("in_agent", "facts"),
    [
        pytest.param(False, Facts(receiving=True, replayed=False), id="a walreceiver"),
        pytest.param(True, Facts(receiving=True, lsn=100), id="the agent's receiver"),
    ],
)
def test_a_standby_with_a_backlog_stops_receiving_before_it_compares_histories(
    world: World, in_agent: bool, facts: Facts
) -> None:
    world.remember(MINE)
    world.instance.voter.following = Epoch(0)
    world.control.upstream._in_agent = in_agent
    world.control.upstream.backlog._since = world.now - 1
    assert not world.instance.rejoin.follow(2, {"postgres-2": LEADER}, facts)
    assert (world.instance.voter.following, world.instance.voter.record) == (None, MINE)
