"""Without the admission policies, a wrong setting reaches the agents. They lose nothing, and heal once it is reverted.

The ledger checks every acknowledged write and every promotion. ha/site/tests/test_decide.py has the wrong sites.
"""

from dataclasses import replace

import pytest

from ha.base.settings import Member
from ha.commands.status import find_problems
from ha.tests.simulation import fakes, scenarios
from ha.tests.simulation.cluster import Node
from ha.tests.simulation.network import here
from ha.tests.simulation.operator import statuses
from ha.tests.simulation.patches import simulated_edge
from ha.tests.simulation.rollout import roll_out

pytestmark = [pytest.mark.full, pytest.mark.parametrize("seed", [0, 2])]
"""The first seed has five instances, and the second three. Seed 1 would run another scenario."""
WRONG_S = 30.0


def simulate(monkeypatch, scenario, seed, **planted):
    """Run the scenario, and return the agents' log. No instance may have replaced its data with a clone."""
    monkeypatch.setattr(scenarios, "SCENARIOS", {scenario: 1})
    with simulated_edge(planted):
        outcome = scenarios.simulate(seed)
    assert not outcome.check, outcome.report()
    assert not outcome.counts["clones"], outcome.report()
    return "\n".join(text for *_, text in outcome.trace)


def problems(cluster):
    """Return what `ha status` prints in the first pod."""
    return " ".join(find_problems(statuses(cluster), []))


def start_with(monkeypatch, change):
    """Have each agent start with the settings that `change` returns for its node."""
    run = Node._run_agent

    def run_changed(node):
        node.settings = change(node)
        run(node)

    monkeypatch.setattr(Node, "_run_agent", run_changed)


@pytest.mark.parametrize("restarts", [False, True])
def test_the_last_instance_of_a_shrunk_stateful_set_acknowledges_nothing(monkeypatch, seed, restarts):
    seen = {}

    def shrink(schedule):
        cluster, before = schedule.cluster, schedule.cluster.members
        cluster.members = 1
        for node in cluster.all_nodes[0 if restarts else 1 :]:
            node.terminate()
        schedule.scheduler.poll(lambda: not any(one.agent.is_alive for one in cluster.all_nodes[1:]), 120)
        alone_at = schedule.scheduler.now
        schedule.scheduler.block(WRONG_S)
        seen.update(wrote=cluster.ledger.last_at > alone_at + 1, status=problems(cluster), members=before)
        cluster.members = before

    log = simulate(monkeypatch, shrink, seed)
    assert not seen["wrote"]
    assert f"set postgres.nodes back to {seen['members']}" in seen["status"]
    assert f"set postgres.nodes back to {seen['members']}" in log


def test_instances_that_the_config_map_does_not_list_restart_and_serve(monkeypatch, seed):
    seen = {}

    def listed():
        return 1 if here().cluster.revision == "new" else here().cluster.members

    def unlist(schedule):
        roll_out(schedule.cluster)
        schedule.heal()
        seen.update(status=problems(schedule.cluster), members=schedule.cluster.members)
        schedule.cluster.revision = "old"
        for node in schedule.cluster.nodes:
            node.terminate()

    start_with(monkeypatch, lambda node: node.settings.resized(listed()))
    monkeypatch.setattr(
        fakes.DeclaredSource, "refresh", lambda self: vars(self.now).update(instances=(listed(), 0))
    )
    simulate(monkeypatch, unlist, seed)
    assert f"set postgres.nodes back to {seen['members']}" in seen["status"]


def test_an_image_of_a_lower_version_leaves_the_data_alone(monkeypatch, seed):
    seen = {}

    def lower(schedule):
        cluster = schedule.cluster
        for cluster.revision in ("lower", "old"):
            for node in cluster.nodes:
                node.terminate()
            schedule.scheduler.block(WRONG_S)
            seen.setdefault("status", problems(cluster))

    log = simulate(
        monkeypatch, lower, seed, installed=lambda: (16,) if here().revision == "lower" else (17, 18)
    )
    assert "check the setting postgres.version" in seen["status"]
    assert "check the setting postgres.version" in log


def test_instances_with_two_domains_form_one_cluster(monkeypatch, seed):
    """The agents look each other up in the Kubernetes API, so any domain resolves."""

    def in_domain(node):
        members = (Member(f"{one.name}.{node.revision}.invalid") for one in node.settings.members)
        return replace(node.settings, members=tuple(members))

    start_with(monkeypatch, in_domain)
    simulate(monkeypatch, scenarios.rollout, seed)
