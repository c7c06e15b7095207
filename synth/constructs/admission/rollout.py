"""A rollout takes one member after the other: the API server refuses its controller one that has to stay.

Each instance notes on its pod who of the others is away (ha/failover/absent_instances.py). Up to 1.36 the controller
does not
look, as the set is Parallel. It tries again when the note changes. Drains have the disruption budget instead, and who
deletes a pod by hand is not stopped.
"""

from __future__ import annotations

from cdk8s import Chart
from cdk8s_plus_33 import k8s

from synth.constructs.admission.policy import add_policy, rule
from synth.constructs.common import add_role
from synth.constructs.pod import labels
from synth.settings import Settings

__all__ = ["AWAY", "add_rollout_guard"]

AWAY = "kube-flask/away"
NAME = "rollouts-wait"
CONTROLLER = "system:serviceaccount:kube-system:statefulset-controller"
VARIABLES = {
    "away": f"has(oldObject.metadata.annotations) && '{AWAY}' in oldObject.metadata.annotations"
    f" ? oldObject.metadata.annotations['{AWAY}'] : ''",
    "ready": "has(oldObject.status.conditions) && "
    "oldObject.status.conditions.exists(one, one.type == 'Ready' && one.status == 'True')",
}
SENTENCE = (
    "request.name + ' has to stay while ' + variables.away + ' is away, and the rollout waits; if it takes the new "
    "settings to return: kubectl -n ' + request.namespace + ' delete pod ' + variables.away.replace(',', '')"
)


def add_rollout_guard(chart: Chart, settings: Settings) -> None:
    """Add the policy, and the right to write those notes, which the administrator of a namespace cannot give."""
    # Of five also when three are wanted: the other two may go only when they have taken their notes back.
    names = [f"postgres-{ordinal}" for ordinal in range(5)]
    note = k8s.PolicyRule(api_groups=[""], resources=["pods/status"], resource_names=names, verbs=["patch"])
    add_role(chart, settings, NAME, [note], account="postgres")
    add_policy(
        chart,
        settings,
        NAME,
        objects=k8s.LabelSelector(match_labels=labels("postgres")),
        rules=[rule("", ["pods"], "DELETE")],
        only_if={"rollout": f"request.userInfo.username == '{CONTROLLER}'"},
        variables=VARIABLES,
        # One that is not ready is no loss, and may need the new settings to become it.
        right="variables.away == '' || !variables.ready",
        sentence=SENTENCE,
        # A rollout that takes one too many is better than none for ever.
        failure_policy="Ignore",
    )
