"""Under heavy client load, there is no false failover, and a real failover still succeeds."""

import pytest

from e2e.conftest import Recorded
from e2e.support.platform import primary, wait_new_primary
from kube_flask.chaos.experiment import PgbenchLoad, load
from kube_flask.chaos.run import recover, under_pgbench
from kube_flask.chaos.targets.kind import KindTarget

SECONDS = 60
FEW = PgbenchLoad(clients=8, through="direct")
"""The experiment `saturated` itself has many clients, which connect through pgpool."""

pytestmark = [pytest.mark.full, pytest.mark.failover, pytest.mark.only_on("kind")]


def test_a_busy_primary_is_not_failed_over(target: KindTarget, recorded: Recorded) -> None:
    before = primary(target)
    experiment = load("saturated").with_pgbench(FEW, SECONDS)
    with recorded("saturated") as live, under_pgbench(target, experiment, live):
        live.hold(SECONDS)
    after = primary(target)
    assert (after.name, after.timeline) == (before.name, before.timeline)


def test_failover_succeeds_under_heavy_load(target: KindTarget, recorded: Recorded) -> None:
    experiment, before = load("saturated-pod-lost"), primary(target)
    with recorded(experiment.name) as live, under_pgbench(target, experiment, live):
        live.hold(experiment.steady_s)
        live.play(experiment.faults)
        wait_new_primary(target, before)
        recover(live, experiment)
