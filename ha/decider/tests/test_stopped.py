"""What the agent does while PostgreSQL is down."""

from __future__ import annotations

from dataclasses import replace
from unittest.mock import Mock

import pytest

from ha.decider import executor
from ha.decider.conditions import MAX_FAILED_STARTS
from ha.decider.state import State
from ha.failover.rejoin import Plan
from ha.failover.tests.test_rejoin import LEADER, MINE
from ha.postgres.data_directory import LocalData
from ha.postgres.limits.disk_space import MB, DiskSpace
from ha.postgres.monitoring.status import NodeStatus
from ha.quorum.record import Epoch, Lost, Record, Term
from ha.tests.stand_ins import World


class Failing:
    """An instance whose PostgreSQL exits right after every start."""

    def __init__(self, world: World, monkeypatch: pytest.MonkeyPatch) -> None:
        self.world, self.free_mb = world, 9000
        self.refused = 0
        """How many clones fail."""
        volume = world.instance.volume
        world.postgres.up = False
        world.remember(MINE)
        monkeypatch.setattr(executor, "restart_in_s", lambda deaths: 0.0)
        monkeypatch.setattr(volume, "disk_space", lambda: DiskSpace(self.free_mb * MB, 10000 * MB))
        monkeypatch.setattr(
            volume, "inspect", lambda: LocalData(present=True, damaged=volume.record.rewinding)
        )
        monkeypatch.setattr(world.instance.resync, "run", self._clone)

    def _clone(self, plan: Plan) -> None:
        self.world.control.done.append("clone")
        if self.world.control.done.count("clone") <= self.refused:
            raise OSError("no route to host")

    def ticks(self, count: int) -> list[str]:
        """Run so many ticks, one a second, and return the actions taken."""
        world = self.world
        for _ in range(count):
            # A rewind or clone is planned in one tick, and begins in the next.
            world.tick()
            if world.instance.rejoin.planned:
                world.tick()
                world.finish_operation()
            world.postgres.exit_code = 1 if world.control.done else None
            world.sleep(1)
        return [done for done in self.world.control.done if not done.startswith("stop")]


@pytest.fixture
def failing(world: World, monkeypatch: pytest.MonkeyPatch) -> Failing:
    return Failing(world, monkeypatch)


def test_data_that_postgres_refuses_is_cloned_once(failing: Failing) -> None:
    failing.world.others.say["postgres-2"] = LEADER
    done = failing.ticks(4 * MAX_FAILED_STARTS)
    assert done.index("clone") == MAX_FAILED_STARTS
    assert done.count("clone") == 1


def test_a_clone_that_failed_is_tried_again(failing: Failing) -> None:
    failing.world.others.say["postgres-2"] = LEADER
    failing.refused = 2
    assert failing.ticks(4 * MAX_FAILED_STARTS).count("clone") == 3


def test_without_a_primary_the_data_is_kept_and_tried_again(failing: Failing) -> None:
    assert failing.ticks(4 * MAX_FAILED_STARTS) == ["StartStandby"] * 4 * MAX_FAILED_STARTS


def test_a_full_volume_is_no_reason_to_clone(failing: Failing) -> None:
    failing.world.others.say["postgres-2"] = LEADER
    failing.free_mb = 63
    assert "clone" not in failing.ticks(4 * MAX_FAILED_STARTS)


def test_data_without_a_vote_record_is_marked_unusable_before_a_new_record_is_written(
    failing: Failing, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The old data is marked as unusable before the rebuilt vote record is stored.

    Otherwise, if the clone fails, the instance would vote with a record that does not describe its data.
    """
    instance, marked = failing.world.instance, []

    def keep(record: Record) -> None:
        marked.append(instance.volume.record.rewinding)
        instance.voter.record = record

    monkeypatch.setattr(instance.voter, "persist", keep)
    instance.voter.record = Lost("torn")
    failing.world.others.say = {
        "postgres-0": replace(LEADER, name="postgres-0", primary_in_epoch=None),
        "postgres-2": LEADER,
    }
    assert failing.ticks(1) == ["clone"]
    assert marked == [True, True], "for the new record, and when it began to follow the primary"


LED = Record(Epoch(1), Epoch(1), leading=Epoch(1), history=(Term(Epoch(1), 0, 1),))
ELECTOR = NodeStatus("postgres-0", "standby", vote_record=Record(Epoch(1), Epoch(1)))


@pytest.mark.parametrize(("free_mb", "starts"), [(9000, "Resume"), (63, "StartStandby")])
def test_a_primary_that_ran_out_of_disk_space_does_not_resume_if_others_can_take_over(
    failing: Failing, monkeypatch: pytest.MonkeyPatch, free_mb: int, starts: str
) -> None:
    monkeypatch.setattr("ha.failover.start_decision.ELECTION_GRACE_S", 0.0)
    failing.world.remember(LED)
    failing.world.others.say = {"postgres-0": ELECTOR, "postgres-2": replace(ELECTOR, name="postgres-2")}
    failing.free_mb = free_mb
    assert failing.ticks(2) == ["Resume", starts], "the first start is before any exit"


@pytest.fixture
def blank(world):
    """Make postgres-1 the first instance of a cluster whose volumes are all empty."""
    world.postgres.up = False
    (world.instance.volume.pgdata / "PG_VERSION").unlink()
    world.instance.voter._quorum = replace(world.instance.voter.quorum, ordinal=0)
    world.instance.voter.load(empty=True)
    empty = NodeStatus("postgres-0", "empty", vote_record=Lost("none", blank=True))
    world.others.say = {"postgres-0": empty, "postgres-2": empty}
    world.instance.of_voters = lambda answers: answers


def test_initdb_is_a_long_operation_that_drops_the_earlier_failovers(world, blank):
    failovers = world.instance.failovers
    failovers.merge_json({"failovers": [{"epoch": 90, "leader": "postgres-0", "at": 1.0, "seconds": {}}]})
    world.tick()
    assert world.decider.state is State.INITIALIZING
    world.finish_operation()
    assert (world.control.done, failovers.known) == (["Bootstrap"], ())


@pytest.mark.parametrize("event", ["vote", "restore"])
def test_new_data_does_not_start_as_primary_after_a_vote_or_a_restore(world, blank, event):
    def create_data():
        if event == "vote":
            world.remember(replace(world.instance.voter.record, promise=Epoch(16)))
        else:
            world.instance.in_place_restore.stop()

    world.control.create_data = create_data
    world.tick()
    world.finish_operation()
    assert "Bootstrap" not in world.control.done


@pytest.mark.parametrize(
    ("event", "why"), [("SIGTERM", "terminating"), ("restore", "being restored"), ("", None)]
)
def test_the_decider_cancels_a_restore_for_sigterm_and_for_another_restore(world, blank, event, why):
    world.tick()
    if event == "SIGTERM":
        world.instance.ending.set()
    elif event == "restore":
        world.instance.in_place_restore.stop()
    world.tick()
    assert why in world.instance.why_cancelled() if why else world.instance.why_cancelled() is None
    world.finish_operation()
    world.decider.tick()
    assert world.instance.why_cancelled() is None


def test_only_an_action_that_keeps_failing_is_reported(failing):
    world, errors = failing.world, []
    world.control.start = Mock(side_effect=[OSError("Read-only file system")] * 3 + [None])
    for _ in range(4):
        world.decider.tick()
        errors.append(world.decider.lasting_error)
    assert errors == ["", "", "Read-only file system", ""]


def test_a_failed_initdb_is_shown_and_retried_after_a_delay(world, blank, monkeypatch):
    def start(how):
        world.control.done.append(world.now)
        raise OSError("Read-only file system")

    monkeypatch.setattr(world.control, "start", start)
    for _ in range(40):
        world.tick()
        world.finish_operation()
        world.sleep(1)
    assert world.control.done == [1000, 1030]
    assert "initdb failed, retrying in 30 s: Read-only file system" in world.instance.status().note


@pytest.mark.parametrize(
    ("mine", "first", "stays_down"),
    [
        pytest.param({3: 15}, {1: 0}, True, id="ordinal 0 was initialized again, alone"),
        pytest.param({1: 0, 3: 15}, {1: 0}, True, id="the same after an earlier growth"),
        pytest.param({1: 15, 3: 30}, {1: 15}, False, id="its status is from before the growth"),
        pytest.param({3: 15}, {1: 0, 3: 15}, False, id="the cluster has grown"),
    ],
)
def test_the_volume_of_an_earlier_cluster_stays_unused_beside_a_single_instance(
    world, mine, first, stays_down
):
    def sizes(epochs):
        return tuple((members, Epoch(epoch)) for members, epoch in epochs.items())

    world.postgres.up = False
    world.instance.volume.inspect = lambda: LocalData(present=True, damaged=False)
    world.remember(Record(Epoch(30), Epoch(15), sizes=sizes(mine)))
    world.others.say["postgres-0"] = replace(
        LEADER, name="postgres-0", vote_record=Record(Epoch(15), sizes=sizes(first))
    )
    world.tick()
    assert ("began a new cluster" in world.instance.once.last) == stays_down
    assert world.control.done == (["StartStandby"] * (not stays_down))
