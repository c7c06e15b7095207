"""repmgrd is a second failure detector: with the agents' own detection disabled, it still causes a failover."""

from dataclasses import replace

import pytest

from e2e.support.platform import primary, psql, wait_new_primary
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.events import Decision
from kube_flask.chaos.history import stream
from kube_flask.chaos.mutants.deploy import Platform
from kube_flask.chaos.mutants.table import MUTANTS

pytestmark = [pytest.mark.full, pytest.mark.failover, pytest.mark.only_on("kind")]
MONITORED = (
    "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'repmgr' AND client_addr IS NOT NULL"
)


@pytest.fixture
def without_detection(settings, _leaves_it_healthy):
    change = {"agents/postgres": {"failpoints": {"detection-off": True}}}
    with Platform(settings, settings.logs / "repmgrd.log", print).changing() as deploy:
        deploy(replace(MUTANTS["async"], name="detection-off", how="failpoint detection-off", change=change))
        yield


@pytest.mark.usefixtures("without_detection")
def test_a_failure_that_only_repmgrd_detects(target, kubectl, recorded):
    old = primary(target)
    # Each instance's repmgrd has one session on the primary.
    eventually(
        lambda: int(psql(kubectl, old.name, MONITORED)[0]), lambda count: count >= 3, within=DEADLINES.healthy
    )
    with recorded("node-cut") as live:
        # Keep the pod from returning, or its agent would resume as primary before repmgrd has given up.
        kubectl("cordon", node := kubectl.get("pod", old.name)["spec"]["nodeName"])
        try:
            fault = live.inject("pod-lost", old.name)
            new = wait_new_primary(target, old, within=DEADLINES.cut_off)
        finally:
            kubectl("uncordon", node)
        live.heal(fault)
        live.wait_steady(DEADLINES.promoted)
        assert live.wait_healthy() == []
    decisions = [one for one in stream(live.path) if isinstance(one, Decision)]
    elections = [(one.source, one.text) for one in decisions if ": decision stand " in one.text]
    assert new.name in dict(elections)
    assert all(text.endswith("repmgrd has lost contact with the primary") for _, text in elections)
