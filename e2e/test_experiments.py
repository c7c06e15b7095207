"""Runs the chaos experiments that need no extra assertions: inject faults, recover, and check the recorded history."""

from collections.abc import Iterable

import pytest

from chaos.experiment import NEED_LOOP_DEVICES, load, names
from chaos.run import inject_under_load
from chaos.targets.kind import KindTarget
from e2e.conftest import MULTI_NODE, Recorded
from e2e.support.platform import primary

IN_CI = {"node-killed", "postmaster-killed", "postmaster-paused", "standby-lost"}
"""The experiments that run by default, along with test_failover and test_drain. The others need `-m full`.

Network partitions are not listed, because the control runs of `make mutants` cut the primary off from its standbys.
"""
DISK_EXPERIMENTS = {name for name in names() if NEED_LOOP_DEVICES & {step.kind for step in load(name).faults}}
ELSEWHERE = {
    "pod-lost",
    "drain",
    "saturated",
    "saturated-pod-lost",
    "blackout",
    "command",
    "page-corrupted",
    *DISK_EXPERIMENTS,
}
"""Experiments that this module skips.

test_failover, test_drain, test_saturated, test_blackout, test_corruption and test_disk_faults run them. The exception
is `command`, which is meant for other database systems.
"""
NO_FAILOVER = {
    "api-server-stopped",
    "candidate-cut-from-primary",
    "candidate-deaf-to-primary",
    "candidate-unheard-by-primary",
    "dns-stopped",
    "login-storm",
    "logins-slow",
    "node-busy",
    "nodes-busy",
    "pgpool-killed",
    "pgpool-lost",
    "pgpool-paused",
    "pooled-pgpool-lost",
    "primary-cut-from-one-standby",
    "quiet",
    "quiet-hour",
    "standby-lost",
    "standbys-restarted",
}
"""Experiments in which the primary must not change, so that any promotion is a false failover.

Experiments that delete both standbys' pods are not listed: an isolated primary may fence itself, and an election
follows.
"""

SINGLE_NODE = {"standby-lost"}


def cases(wanted: Iterable[str]) -> list[object]:
    return [pytest.param(name, marks=marks(name)) for name in sorted(set(wanted) - ELSEWHERE)]


def marks(name: str) -> list[pytest.MarkDecorator]:
    full = [] if name in IN_CI else [pytest.mark.full]
    return full if name in SINGLE_NODE else [*full, MULTI_NODE]


def run_experiment(recorded: Recorded, name: str) -> None:
    experiment = load(name)
    with recorded(name) as live:
        live.hold(experiment.steady_s)
        if experiment.faults:
            inject_under_load(live, experiment)


@pytest.mark.parametrize("name", cases(set(names()) - NO_FAILOVER))
def test_the_experiment_passes(recorded: Recorded, name: str) -> None:
    run_experiment(recorded, name)


@pytest.mark.parametrize("name", cases(NO_FAILOVER))
def test_the_experiment_passes_without_a_failover(target: KindTarget, recorded: Recorded, name: str) -> None:
    before = primary(target)
    run_experiment(recorded, name)
    after = primary(target)
    assert (after.name, after.timeline) == (before.name, before.timeline)
