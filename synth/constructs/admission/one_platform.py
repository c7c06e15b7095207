"""A namespace has one platform: the API server refuses every object of a second one, and the first is left as it is.

Both would have the same names for everything. Which is which is told by an annotation of the Namespace, and by the
same one of each object; what has none, as in releases up to 0.3.0, is taken as it comes.
"""

from __future__ import annotations

from cdk8s import Chart
from cdk8s_plus_33 import k8s

from synth.constructs.admission.policy import add_policy, rule
from synth.constructs.pod import PLATFORM
from synth.settings import Settings

__all__ = ["add_owner"]


def _read(thing: str) -> str:
    """CEL: the annotation of an object, or nothing."""
    there = f"has({thing}.metadata.annotations) && '{PLATFORM}' in {thing}.metadata.annotations"
    return f"({there} ? {thing}.metadata.annotations['{PLATFORM}'] : '')"


VARIABLES = {
    "mine": _read("object"),
    "before": f"request.operation == 'CREATE' ? '' : {_read('oldObject')}",
    # A Namespace is in none.
    "there": f"request.kind.kind == 'Namespace' ? variables.before : {_read('namespaceObject')}",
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
"""What stays as it was may change otherwise: controllers write to what an earlier platform has left."""
SENTENCE = (
    "'the namespace has a platform already, whose cluster/secret is ' + variables.there + ' and not ' + "
    "variables.mine + '; choose another namespace, or set cluster and secret to those'"
)
RESOURCES = {
    "networking.k8s.io": ("networkpolicies",),
    "": ("configmaps", "serviceaccounts", "services"),
    "apps": ("deployments", "statefulsets"),
    "batch": ("jobs", "cronjobs"),
    "policy": ("poddisruptionbudgets",),
    "rbac.authorization.k8s.io": ("rolebindings", "roles"),
}


def add_owner(chart: Chart, settings: Settings) -> None:
    """Add the policy."""
    rules = [rule(group, resources, "CREATE", "UPDATE") for group, resources in RESOURCES.items()]
    add_policy(
        chart,
        settings,
        "one-platform",
        objects=k8s.LabelSelector(match_labels={"app.kubernetes.io/part-of": "kube-flask"}),
        rules=[rule("", ["namespaces"], "UPDATE"), *rules],
        variables=VARIABLES,
        right=ALLOWED,
        sentence=SENTENCE,
    )
