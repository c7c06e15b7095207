"""The admission policy that pauses a rollout while another voting instance is down.

Each agent lists the instances that are down in an annotation on its own pod (ha/pods/absent_instances.py), and the
policy keeps the StatefulSet controller from deleting such a pod. Up to Kubernetes 1.36, the controller does not check
the other pods of a Parallel StatefulSet itself. It retries when the annotation changes.

Drains are limited by the PodDisruptionBudget instead, and deleting a pod by hand is not denied.
"""

from __future__ import annotations

from cdk8s_plus_33 import k8s
from constructs import Construct

from kube_flask.synth.constructs.admission.policy import add_policy, rule
from kube_flask.synth.constructs.metadata import selector_labels
from kube_flask.synth.constructs.rbac import add_role
from kube_flask.synth.settings import Settings

__all__ = ["AWAY", "CONTROLLER", "add_rollout_policy", "removal_command"]

AWAY = "kube-flask/away"
"""The pod annotation that lists the other voting instances that are down."""
NAME = "rollouts-wait"
CONTROLLER = "system:serviceaccount:kube-system:statefulset-controller"
VARIABLES = {
    "away": f"has(oldObject.metadata.annotations) && '{AWAY}' in oldObject.metadata.annotations"
    f" ? oldObject.metadata.annotations['{AWAY}'] : ''",
    "ready": "has(oldObject.status.conditions) && "
    "oldObject.status.conditions.exists(one, one.type == 'Ready' && one.status == 'True')",
}
MESSAGE = (
    "request.name + ' cannot restart while ' + variables.away + ' is down, so the rollout waits; if the failed "
    "instance needs the new settings to start: kubectl -n ' + request.namespace + ' delete pod ' + "
    "variables.away.replace(',', '') + '; if kube-flask status shows that it is back: '"
)


def removal_command(annotation: str) -> str:
    """Return CEL for the command that removes an annotation from the pod whose deletion is denied."""
    return f"'kubectl -n ' + request.namespace + ' annotate pod ' + request.name + ' {annotation}-'"


def add_rollout_policy(chart: Construct, settings: Settings) -> None:
    """Add the policy, and the agents' permission to write the annotation, which a namespace admin cannot grant."""
    # Always cover five pods. When the cluster shrinks to three, the two surplus pods must still be able to clear their
    # annotation, or the policy would deny their deletion.
    names = [settings.named(f"postgres-{ordinal}") for ordinal in range(5)]
    annotate = k8s.PolicyRule(
        api_groups=[""], resources=["pods/status"], resource_names=names, verbs=["patch"]
    )
    add_role(chart, settings, NAME, [annotate], account="postgres")
    add_policy(
        chart,
        settings,
        NAME,
        objects=k8s.LabelSelector(match_labels=selector_labels("postgres", settings.part_of)),
        rules=[rule("", ["pods"], "DELETE")],
        only_if={"rollout": f"request.userInfo.username == '{CONTROLLER}'"},
        variables=VARIABLES,
        # Deleting a pod that is not ready costs no availability, and it may need the new settings to become ready.
        expression="variables.away == '' || !variables.ready",
        message=f"{MESSAGE} + {removal_command(AWAY)}",
        # If the policy cannot be evaluated, restarting one pod too many is better than blocking rollouts forever.
        failure_policy="Ignore",
    )
