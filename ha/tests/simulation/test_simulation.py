"""A sample of the simulation's schedules, and proof that it is deterministic and finds bugs. `make deep` runs more."""

import os
import subprocess
import sys
from itertools import count, islice

import pytest

from ha.tests.simulation import anything, dead_ends, scenarios
from ha.tests.simulation.patches import simulated_edge
from ha.tests.simulation.planted_bugs import BUGS
from ha.tests.simulation.scheduler import Violation

PLANTED = [
    ("endless-wait", scenarios.successor_fails, 6, "wait without an end"),
    ("slow-is-dead", scenarios.slow_but_healthy, 145, "slow taken for dead"),
    ("two-switchovers", scenarios.rollout, 76, "not one switchover"),
    pytest.param("lost-write", scenarios.primary_fails, 0, "lost write", marks=pytest.mark.deep),
    *(
        pytest.param(*row, marks=pytest.mark.deep)
        for row in (
            ("endless-promotion", dead_ends.step_fails, 0, "needs an operator"),
            ("no-fetch", dead_ends.most_wal_on_unfit_standby, 0, "needs an operator"),
            ("mutual-wait", dead_ends.volumes_lost, 0, "does not heal"),
            ("empty-witnesses", dead_ends.volumes_lost, 0, "dead end"),
            ("damaged-primary", dead_ends.primary_loses_database, 0, "no new primary"),
            ("deposed-start", dead_ends.primary_resumes_during_election, 0, "not fenced"),
            ("deaf-rewind", dead_ends.pod_deleted_during_rewind, 0, "wait without an end"),
            ("non-voting-copy", dead_ends.first_volume_lost_in_growth, 0, "dead end"),
            ("deaf-clone", dead_ends.restore_in_place, 0, "restore refused"),
            ("deaf-restore", dead_ends.restore_is_cancelled, 0, "wait without an end"),
            ("futile-election", dead_ends.unlock_beside_elections, 0, "does not heal"),
            ("hidden-error", anything.anything, 53, "cause not named"),
            ("no-advice", anything.anything, 129, "dead end"),
        )
    ),
]
"""Each bug, the scenario that finds it, a seed from which the search is short, and the check that fails."""


def run(seed, bug=None):
    with simulated_edge(BUGS.get(bug)):
        return scenarios.simulate(seed)


def seeds_of(scenario, first=0, members=range(4)):
    """Yield the scenario's seeds, by default with up to three instances, which cost a third as much as five."""
    schedules = ((seed, scenarios.Schedule(seed)) for seed in count(first))
    return (seed for seed, one in schedules if one.scenario is scenario and one.cluster.members in members)


def first_failure(bug, scenario, first):
    seeds = seeds_of(scenario, first, (5,) if bug in ("mutual-wait", "futile-election") else range(4))
    outcomes = (run(seed, bug) for seed in islice(seeds, 100))
    return next(outcome for outcome in outcomes if outcome.check)


@pytest.mark.parametrize(
    "scenario",
    [
        pytest.param(one, marks=[pytest.mark.deep] * (one is dead_ends.unlock_beside_elections))
        for one in (*scenarios.SCENARIOS, *scenarios.DEAD_ENDS, anything.anything)
    ],
)
def test_each_scenario_passes(scenario):
    outcome = run(next(seeds_of(scenario)))
    assert not outcome.check, outcome.report()


@pytest.mark.parametrize(("bug", "scenario", "first", "check"), PLANTED, ids=BUGS)
def test_a_planted_bug_is_found(bug, scenario, first, check):
    assert first_failure(bug, scenario, first).check == check


@pytest.mark.deep
@pytest.mark.parametrize(("bug", "scenario", "first", "check"), PLANTED, ids=BUGS)
def test_the_same_schedule_passes_without_the_bug(bug, scenario, first, check):
    outcome = run(first_failure(bug, scenario, first).seed)
    assert not outcome.check, outcome.report()


@pytest.mark.deep
def test_a_failover_on_busy_nodes_takes_one_election():
    outcomes = [run(seed) for seed in islice(seeds_of(scenarios.busy_failover), 20)]
    assert sum(not one.check and one.counts["elections"] == 1 for one in outcomes) >= 19


@pytest.mark.deep
def test_a_seed_gives_the_same_trace_in_another_process():
    seed = next(seeds_of(scenarios.successor_fails))
    command = [sys.executable, "-m", "ha.tests.simulation", "--seed", str(seed)]
    replay = subprocess.run(
        command, env={**os.environ, "PYTHONHASHSEED": "1"}, capture_output=True, text=True
    )
    assert replay.stdout == run(seed).report() + "\n"


@pytest.mark.parametrize("reach", [lambda: os.kill(os.getpid(), 0), lambda: os.listdir("/proc/self")])
def test_a_simulated_agent_cannot_reach_this_machine(reach):
    with pytest.raises(Violation, match="missing fake"), simulated_edge():
        reach()
