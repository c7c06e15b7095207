"""The instances' right to take unreachable pods out of their Services (ha/pods/unreachable_pods.py).

RBAC cannot limit that right to the pooler and demo application pods, because their names are generated. So a policy
limits it, and both are in the same file of dist/: the right is never installed without the policy.
"""

from __future__ import annotations

from cdk8s_plus_33 import k8s
from constructs import Construct

from kube_flask.synth.constructs.admission.immutable_settings import DATA_ANNOTATIONS
from kube_flask.synth.constructs.admission.policy import add_policy, rule, same_except
from kube_flask.synth.constructs.admission.primary_last import LAST
from kube_flask.synth.constructs.admission.rollout import AWAY
from kube_flask.synth.constructs.rbac import INSTANCES, add_role
from kube_flask.synth.settings import Settings

__all__ = ["UNREACHABLE", "add_unreachable_pods_policies"]

UNREACHABLE = "kube-flask/unreachable"
"""The annotation of a removed pod. Its value is the address that did not answer."""
NAME = "unreachable-pods"
COMPONENTS = ["pgpool", "todo"]
NAME_LABEL, PART_OF = "app.kubernetes.io/name", "app.kubernetes.io/part-of"
POD_STATUS = [rule("", ["pods/status"], "UPDATE")]
EXPIRY_S = 60
"""How long a removal holds unless an agent renews it."""
EXPIRY = {
    # CEL has no clock, but the API server has just written the time of this request into managedFields.
    "writes": "dyn(object.metadata).?managedFields.orValue([]).filter(one, has(one.time))"
    ".map(one, timestamp(one.time))",
    # Only the agents set lastProbeTime. The kubelet and the node controller leave it empty.
    "renewals": "dyn(oldObject.status).conditions.filter(one, one.type == 'Ready' && one.status != 'True')"
    ".map(one, timestamp(has(one.lastProbeTime) && one.lastProbeTime != null ? one.lastProbeTime : "
    "one.lastTransitionTime))",
    # A time far in the future, from a wrong clock, holds nothing.
    "holds": f"variables.renewals.exists(at, variables.writes.all(one, one < at + duration('{EXPIRY_S}s')) && "
    f"variables.writes.exists(one, one > at - duration('{EXPIRY_S}s')))",
}


def add_unreachable_pods_policies(chart: Construct, settings: Settings) -> None:
    """Add the two policies, then the rights, which a namespace admin cannot grant."""
    _limit_the_agents(chart, settings)
    _keep_removed_pods_unready(chart, settings)
    patch = k8s.PolicyRule(api_groups=[""], resources=["pods/status"], verbs=["patch"])
    record = k8s.PolicyRule(api_groups=[""], resources=["events"], verbs=["create"])
    add_role(Construct(chart, "removal"), settings, NAME, [patch, record], account="postgres")


def _limit_the_agents(chart: Construct, settings: Settings) -> None:
    """Let the agents change their own annotations, and make the pooler and demo application pods unready."""
    variables = {
        "instance": f"request.name in {[settings.named(one) for one in INSTANCES]}",
        "removable": f"oldObject.metadata.?labels[?'{PART_OF}'].orValue('') == '{settings.part_of}' && "
        f"oldObject.metadata.?labels[?'{NAME_LABEL}'].orValue('') in {COMPONENTS}",
        "annotations": f"variables.instance ? {[AWAY, LAST, *DATA_ANNOTATIONS]} : {[UNREACHABLE]}",
        "newAnnotations": "object.metadata.?annotations.orValue({})",
        "oldAnnotations": "oldObject.metadata.?annotations.orValue({})",
        "newConditions": "object.status.?conditions.orValue([])",
        "oldConditions": "oldObject.status.?conditions.orValue([])",
    }
    checks = (
        "(variables.instance || variables.removable)",
        same_except("dyn(object.metadata)", "dyn(oldObject.metadata)", "['annotations', 'managedFields']"),
        same_except("variables.newAnnotations", "variables.oldAnnotations", "variables.annotations"),
        same_except("dyn(object.status)", "dyn(oldObject.status)", "['conditions']"),
        "variables.newConditions.all(one, one in variables.oldConditions || "
        "variables.removable && one.type == 'Ready' && one.status == 'False')",
        "variables.oldConditions.all(one, variables.newConditions.exists(other, other.type == one.type))",
    )
    account = f"system:serviceaccount:{settings.namespace}:{settings.named('postgres')}"
    add_policy(
        chart,
        settings,
        "agents-pod-status",
        rules=POD_STATUS,
        only_if={"agent": f"request.userInfo.username == '{account}'"},
        variables=variables,
        expression=" && ".join(checks),
        message="'the agents may only annotate the pods of their deployment, and make a pooler or todo pod unready'",
    )


def _keep_removed_pods_unready(chart: Construct, settings: Settings) -> None:
    """Deny the Ready condition to a removed pod. If only the pod network is broken, its kubelet sets it every 10 s."""
    components = k8s.LabelSelectorRequirement(key=NAME_LABEL, operator="In", values=COMPONENTS)
    add_policy(
        chart,
        settings,
        NAME,
        objects=k8s.LabelSelector(match_labels={PART_OF: settings.part_of}, match_expressions=[components]),
        rules=POD_STATUS,
        # A pod gets a new address when its node restarts, and the annotation then no longer applies.
        only_if={
            "removed": f"object.metadata.?annotations[?'{UNREACHABLE}'].orValue('none') == "
            "object.status.?podIP.orValue('')"
        },
        variables=EXPIRY,
        expression="!object.status.conditions.exists(one, one.type == 'Ready' && one.status == 'True') || "
        "!variables.holds",
        message="request.name + ' stays unready until the PostgreSQL instances can reach it, or have not confirmed "
        f"the opposite for {EXPIRY_S} s'",
        failure_policy="Ignore",
    )
