"""A standby that is promoted by hand has won no election, so its agent stops it and restarts it as a standby."""

from e2e.conftest import Recorded
from e2e.support.kubectl import Kubectl
from e2e.support.platform import PROMOTE, primary, psql
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget

STATE = ("SELECT extract(epoch FROM pg_postmaster_start_time())", "SELECT pg_is_in_recovery()")


def test_a_manually_promoted_standby_is_demoted_again(
    target: KindTarget, kubectl: Kubectl, recorded: Recorded
) -> None:
    old = primary(target)
    standby = next(instance for instance in target.facts().members if instance != old.name)
    started, _ = psql(kubectl, standby, *STATE)
    with recorded("standbys-restarted") as live:
        kubectl("exec", standby, "--container=postgres", "--", *PROMOTE)
        eventually(
            lambda: psql(kubectl, standby, *STATE),
            lambda state: state[0] != started and state[1] == "t",
            within=DEADLINES.healthy,
        )
        live.wait_steady(DEADLINES.promoted)
        assert live.wait_healthy() == []
    assert (primary(target).name, primary(target).timeline) == (old.name, old.timeline)
