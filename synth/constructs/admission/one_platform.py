"""The admission policy that denies a second kube-flask deployment with the same `name` in a namespace.

Its objects would have the same names and overwrite those of the first. The policy compares an annotation on each object
with the same annotation on the Namespace. Objects without it are allowed.

The Namespace cannot identify several deployments, because each apply removes the annotations that another one wrote.
The policy of a named deployment therefore compares each object with its own previous annotation. It covers all
deployments in the namespace, since its apply removes the Namespace's annotation on which an unnamed one relies.
"""

from __future__ import annotations

from cdk8s_plus_33 import k8s
from constructs import Construct

from kube_flask.synth.constructs.admission.policy import add_policy, rule
from kube_flask.synth.constructs.metadata import PLATFORM
from kube_flask.synth.settings import Settings

__all__ = ["add_one_platform_policy"]


def _annotation_of(cel_object: str) -> str:
    """Return a CEL expression for an object's platform annotation, or '' if it has none."""
    has_annotation = (
        f"has({cel_object}.metadata.annotations) && '{PLATFORM}' in {cel_object}.metadata.annotations"
    )
    return f"({has_annotation} ? {cel_object}.metadata.annotations['{PLATFORM}'] : '')"


VARIABLES = {
    "mine": _annotation_of("object"),
    "before": f"request.operation == 'CREATE' ? '' : {_annotation_of('oldObject')}",
    # A Namespace has no namespaceObject, so compare it with its own previous annotation.
    "there": f"request.kind.kind == 'Namespace' ? variables.before : {_annotation_of('namespaceObject')}",
}
ALLOWED = " || ".join(
    f"variables.{one} == {other}"
    for one, other in (
        ("mine", "''"),
        ("mine", "variables.before"),
        ("there", "''"),
        ("there", "variables.mine"),
    )
)
"""CEL: the object or the Namespace has no annotation, both have the same, or an update leaves it unchanged.

The last case lets controllers keep updating objects that remain from an earlier deployment.
"""
MESSAGE = (
    "'the namespace already has a kube-flask deployment, whose cluster/secret is ' + variables.there + ' and not ' + "
    "variables.mine + '; choose another name or namespace, or set cluster and secret to the existing values'"
)
RESOURCES = {
    "networking.k8s.io": ("networkpolicies",),
    "": ("configmaps", "serviceaccounts", "services"),
    "apps": ("deployments", "statefulsets"),
    "batch": ("jobs", "cronjobs"),
    "policy": ("poddisruptionbudgets",),
    "rbac.authorization.k8s.io": ("rolebindings", "roles"),
}


def add_one_platform_policy(chart: Construct, settings: Settings, *, has_namespace: bool = True) -> None:
    """Add the policy that allows only one deployment per namespace and name.

    has_namespace: the manifests contain the Namespace. A Helm chart does not, and Helm overwrites `managed-by`.
    """
    rules = [rule(group, resources, "CREATE", "UPDATE") for group, resources in RESOURCES.items()]
    if not has_namespace:
        labels = {"app.kubernetes.io/part-of": settings.part_of}
        variables = VARIABLES | {"there": "variables.before"}
    elif settings.name:
        labels = {"app.kubernetes.io/managed-by": "kube-flask"}
        variables = VARIABLES | {"there": "variables.before"}
    else:
        labels, variables = {"app.kubernetes.io/part-of": "kube-flask"}, VARIABLES
        rules.insert(0, rule("", ["namespaces"], "UPDATE"))
    add_policy(
        chart,
        settings,
        "one-platform",
        objects=k8s.LabelSelector(match_labels=labels),
        rules=rules,
        variables=variables,
        expression=ALLOWED,
        message=MESSAGE,
    )
