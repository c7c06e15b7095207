"""The admission policy that makes a rollout replace the primary's pod last (ha/pods/rollout_order.py)."""

from __future__ import annotations

from cdk8s_plus_33 import k8s
from constructs import Construct

from kube_flask.synth.constructs.admission.policy import add_policy, rule
from kube_flask.synth.constructs.admission.rollout import CONTROLLER, removal_command
from kube_flask.synth.constructs.metadata import selector_labels
from kube_flask.synth.constructs.rbac import add_role
from kube_flask.synth.settings import Settings

__all__ = ["LAST", "add_primary_last_policy"]

LAST = "kube-flask/replace-last"
"""The pod annotation that is `true` on a primary until the standbys are updated."""
NAME = "primary-last"
VARIABLES = {
    "last": f"has(oldObject.metadata.annotations) && '{LAST}' in oldObject.metadata.annotations"
    f" && oldObject.metadata.annotations['{LAST}'] == 'true'",
    "ready": "has(oldObject.status.conditions) && "
    "oldObject.status.conditions.exists(one, one.type == 'Ready' && one.status == 'True')",
}
MESSAGE = (
    "request.name + ' is the primary, so the rollout replaces it after the standbys; if its agent cannot reach the "
    f"API server (see kube-flask status): ' + {removal_command(LAST)}"
)


def add_primary_last_policy(chart: Construct, settings: Settings) -> None:
    """Add the policy, and the agents' permission to evict a standby. Without the policy, evicting is not safe."""
    scope = Construct(chart, NAME)
    # Only a standby with a lower ordinal than the primary's is evicted, so never the fifth pod.
    names = [settings.named(f"postgres-{ordinal}") for ordinal in range(4)]
    evict = k8s.PolicyRule(
        api_groups=[""], resources=["pods/eviction"], resource_names=names, verbs=["create"]
    )
    add_role(scope, settings, NAME, [evict], account="postgres")
    add_policy(
        scope,
        settings,
        NAME,
        objects=k8s.LabelSelector(match_labels=selector_labels("postgres", settings.part_of)),
        rules=[rule("", ["pods"], "DELETE")],
        only_if={"rollout": f"request.userInfo.username == '{CONTROLLER}'"},
        variables=VARIABLES,
        # The agent of a pod that is not ready may be unable to clear the annotation.
        expression="!variables.last || !variables.ready",
        message=MESSAGE,
        failure_policy="Ignore",
    )
