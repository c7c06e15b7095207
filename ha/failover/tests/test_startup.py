"""What the agent does while PostgreSQL is down."""

from __future__ import annotations

from dataclasses import replace
from io import StringIO

import pytest

from ha.failover import startup
from ha.failover.rejoin import Plan
from ha.failover.start_decision import Bootstrap
from ha.failover.startup import MAX_FAILED_STARTS, Startup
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
        monkeypatch.setattr(startup, "restart_in_s", lambda deaths: 0.0)
        monkeypatch.setattr(startup, "connect_to", lambda *_: StringIO())
        monkeypatch.setattr(startup, "members_listed", lambda _: 3)
        monkeypatch.setattr(volume, "disk_space", lambda: DiskSpace(self.free_mb * MB, 10000 * MB))
        monkeypatch.setattr(
            volume, "inspect", lambda: LocalData(present=True, damaged=volume.record.rewinding)
        )
        monkeypatch.setattr(world.instance.resync, "run", self._clone)

    def _clone(self, plan: Plan) -> None:
        self.world.actions.done.append("clone")
        if self.world.actions.done.count("clone") <= self.refused:
            raise OSError("no route to host")

    def ticks(self, count: int) -> list[str]:
        """Run so many ticks, one a second, and return the actions taken."""
        tested = Startup(self.world.instance)
        for _ in range(count):
            tested.tick()
            self.world.postgres.exit_code = 1 if self.world.actions.done else None
            self.world.sleep(1)
        return [done for done in self.world.actions.done if not done.startswith("stop")]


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
        "postgres-0": replace(LEADER, name="postgres-0", leads=None),
        "postgres-2": LEADER,
    }
    assert failing.ticks(1) == ["clone"]
    assert marked == [True, True], "for the new record, and when it began to follow the primary"


LED = Record(Epoch(1), Epoch(1), leading=Epoch(1), history=(Term(Epoch(1), 0, 1),))
ELECTOR = NodeStatus("postgres-0", "standby", memory=Record(Epoch(1), Epoch(1)))


@pytest.mark.parametrize(("free_mb", "starts"), [(9000, "Resume"), (63, "StartStandby")])
def test_a_primary_that_ran_out_of_disk_space_does_not_resume_if_others_can_take_over(
    failing: Failing, monkeypatch: pytest.MonkeyPatch, free_mb: int, starts: str
) -> None:
    monkeypatch.setattr("ha.failover.start_decision.ELECTION_GRACE_S", 0.0)
    failing.world.remember(LED)
    failing.world.others.say = {"postgres-0": ELECTOR, "postgres-2": replace(ELECTOR, name="postgres-2")}
    failing.free_mb = free_mb
    assert failing.ticks(2) == ["Resume", starts], "the first start is before any exit"


def test_an_empty_instance_waits_while_an_older_primary_has_another_cluster_size(
    failing: Failing, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(startup, "members_listed", lambda _: 5)
    failing.world.instance.voter.record = Lost("none", blank=True)
    failing.world.others.say = {"postgres-0": replace(LEADER, leads=None), "postgres-2": LEADER}
    assert failing.ticks(1) == []
    assert "set postgres.nodes back to 5" in failing.world.instance.once.last


def test_a_bootstrap_drops_the_earlier_failovers(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    failovers = world.instance.failovers
    failovers.merge_json({"failovers": [{"epoch": 90, "leader": "postgres-0", "at": 1.0, "seconds": {}}]})
    monkeypatch.setattr(world.instance.volume, "inspect", lambda: LocalData(present=False))
    monkeypatch.setattr(startup, "decide_start", lambda *_, **__: Bootstrap())
    Startup(world.instance)._start({}, 0.0)
    assert failovers.known == ()
