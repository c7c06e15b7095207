"""The primary's node is drained: the PodDisruptionBudget refuses a second eviction, and no HTTP request fails."""

import pytest

from e2e.conftest import Measured, Recorded
from e2e.support.http_writers import assert_all_served, with_http_writers
from e2e.support.platform import primary, wait_new_primary
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget


@pytest.mark.only_on("kind")
def test_the_primarys_node_is_drained(target: KindTarget, recorded: Recorded, measured: Measured) -> None:
    kube, members, old = target.access.kube, target.facts().members, primary(target)
    before = {pod.name: pod for pod in kube.pods("postgres")}
    others = [instance for instance in members if instance != old.name]
    # Control: the same eviction is allowed while all instances are up, so the budget causes the refusal below.
    assert kube.evict(others[0], dry_run=True) == 201

    with recorded(with_http_writers("drain")) as live:
        drain = live.inject("node-drained", old.name)
        assert drain.on == before[old.name].node
        new = wait_new_primary(target, old)
        live.wait_steady(DEADLINES.promoted)
        budget = kube.budget("postgres")
        assert budget.allowed == 0
        assert budget.current >= budget.desired == len(members) - 1
        assert {instance: kube.evict(instance) for instance in others} == dict.fromkeys(others, 429)
        live.heal(drain)
        assert live.wait_healthy() == []

    assert_all_served(live, measured)
    after = {pod.name: pod for pod in kube.pods("postgres")}
    assert {instance: after[instance].uid for instance in others} == {m: before[m].uid for m in others}
    assert after[old.name].uid != before[old.name].uid
    assert primary(target).name == new.name
