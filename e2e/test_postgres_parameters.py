"""Changes to `postgres.parameters` reach a running platform through a reload, or a rollout if they need a restart."""

import time
from functools import partial

import pytest

from e2e.conftest import Recorded
from e2e.support.kubectl import Kubectl, since_now
from e2e.support.parameters import RELOADED_S, Apply, apply, parameter_values, rolled_out  # noqa: F401  A fixture.
from e2e.support.planned_work import ROLLOUT_S
from e2e.support.platform import pod_uids, primary, psql
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget

pytestmark = pytest.mark.settings

STALLED_S = 20
"""Long enough to show that a rollout has stalled. It normally continues 5 s after an instance becomes ready."""
AT_START = {
    "autovacuum_max_workers": "4",
    "shared_preload_libraries": "auto_explain",
    "auto_explain.log_min_duration": "1min",
}


def test_a_reloadable_parameter_applies_without_restart_and_overrides_alter_system(
    target: KindTarget,
    kubectl: Kubectl,
    apply: Apply,  # noqa: F811
) -> None:
    probe, before = partial(parameter_values, target, kubectl, "work_mem"), pod_uids(target, "postgres")
    primary_name = primary(target).name
    reset = partial(psql, kubectl, primary_name, "ALTER SYSTEM RESET work_mem", "SELECT pg_reload_conf()")
    # `make up` reuses a cluster, on which an interrupted test run may have left this value.
    reset()
    usual = eventually(probe, lambda seen: ("33MB",) not in seen, within=RELOADED_S)
    apply({"work_mem": "17MB"})
    eventually(probe, lambda seen: seen == {("17MB",)}, within=RELOADED_S)
    try:
        log = partial(kubectl, "logs", primary_name, "--container=postgres", since_now())
        psql(kubectl, primary_name, "ALTER SYSTEM SET work_mem = '33MB'", "SELECT pg_reload_conf()")
        eventually(
            log, lambda output: "wins over ALTER SYSTEM: work_mem = '17MB'" in output, within=RELOADED_S
        )
        eventually(probe, lambda seen: seen == {("17MB",)}, within=RELOADED_S)
        apply({})
        eventually(probe, lambda seen: seen == {("33MB",)}, within=RELOADED_S)
    finally:
        reset()
    eventually(probe, lambda seen: seen == usual, within=RELOADED_S)
    assert pod_uids(target, "postgres") == before


@pytest.mark.full
def test_a_parameter_that_needs_a_restart_triggers_a_rollout(
    target: KindTarget,
    kubectl: Kubectl,
    apply: Apply,  # noqa: F811
    recorded: Recorded,
) -> None:
    probe = partial(parameter_values, target, kubectl, "autovacuum_max_workers", "shared_preload_libraries")
    [(workers, libraries)] = probe()
    with recorded("drain") as live:
        for parameters in (AT_START, {}):
            old = pod_uids(target, "postgres")
            apply(parameters)
            eventually(partial(rolled_out, target, old), bool, within=ROLLOUT_S)
            live.wait_steady(DEADLINES.served)
            assert live.wait_healthy() == []
            if parameters:
                assert probe() == {("4", f"{libraries},auto_explain")}
                assert parameter_values(target, kubectl, "auto_explain.log_min_duration") == {("1min",)}
    assert probe() == {(workers, libraries)}


@pytest.mark.full
def test_a_value_that_prevents_startup_stalls_the_rollout_at_the_first_instance(
    target: KindTarget,
    kubectl: Kubectl,
    apply: Apply,  # noqa: F811
) -> None:
    probe, before = (
        partial(parameter_values, target, kubectl, "shared_preload_libraries"),
        pod_uids(target, "postgres"),
    )
    # A rollout begins with the highest ordinal, but replaces the primary last.
    usual, first = probe(), max(set(target.facts().members) - {primary(target).name})
    apply({"shared_preload_libraries": "nobodys"})
    log = partial(kubectl, "logs", first, "--container=postgres")
    eventually(
        log, lambda output: "not in effect: shared_preload_libraries" in output, within=DEADLINES.healthy
    )
    eventually(probe, lambda seen: seen == usual, within=DEADLINES.served)
    time.sleep(STALLED_S)
    assert len(pod_uids(target, "postgres") & before) == len(before) - 1
    [ready] = [pod.ready for pod in target.access.kube.pods("postgres") if pod.name == first]
    assert not ready
