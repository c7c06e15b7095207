"""Runs a few chaos experiments with every `make e2e`, and those in which the primary must not change.

`make prove` runs the others.
"""

from collections.abc import Iterable

import pytest

from e2e.conftest import MULTI_NODE, Recorded
from e2e.support.platform import primary
from kube_flask.chaos.experiment import load
from kube_flask.chaos.run import inject_under_load
from kube_flask.chaos.targets.kind import KindTarget

pytestmark = [pytest.mark.chaos, pytest.mark.failover]

IN_CI = {"node-killed", "postmaster-killed", "standby-lost"}
"""The experiments that run by default, along with test_failover and test_drain.

Network partitions are not listed, because the control run of the mutant in `make test` cuts the primary off from its
standbys.
"""
NO_FAILOVER = {
    "candidate-cut-from-primary",
    "candidate-deaf-to-primary",
    "candidate-unheard-by-primary",
    "dns-stopped",
    "node-busy",
    "primary-cut-from-one-standby",
    "quiet",
    "standby-lost",
    "standbys-restarted",
}
"""Experiments in which any promotion is a false failover. Others say so in their files, with `failovers: 0`.

Experiments that delete both standbys' pods are not listed: an isolated primary may fence itself, and an election
follows.
"""
HERE = IN_CI | NO_FAILOVER | {"node-cut"}
SINGLE_NODE = {"standby-lost"}


def cases(wanted: Iterable[str]) -> list[object]:
    return [pytest.param(name, marks=marks(name)) for name in sorted(wanted)]


def marks(name: str) -> list[pytest.MarkDecorator]:
    full = [] if name in IN_CI else [pytest.mark.full]
    return full if name in SINGLE_NODE else [*full, MULTI_NODE]


def run_experiment(recorded: Recorded, name: str) -> None:
    experiment = load(name)
    with recorded(name) as live:
        live.hold(experiment.steady_s)
        if experiment.faults:
            inject_under_load(live, experiment)


@pytest.mark.parametrize("name", cases(HERE - NO_FAILOVER))
def test_the_experiment_passes(recorded: Recorded, name: str) -> None:
    run_experiment(recorded, name)


@pytest.mark.parametrize("name", cases(NO_FAILOVER))
def test_the_experiment_passes_without_a_failover(target: KindTarget, recorded: Recorded, name: str) -> None:
    before = primary(target)
    run_experiment(recorded, name)
    after = primary(target)
    assert (after.name, after.timeline) == (before.name, before.timeline)
