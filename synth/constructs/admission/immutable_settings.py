"""The API server refuses changes during which old and new pods would not get along, each with the way that works.

Agents of the releases up to 0.8 take N and k from ha.json, so the number must not change in the apply that replaces
them. `kubectl scale` would change the pods without the quorum, the Secrets and the connection limits. And pods that
require TLS understand only those that show the same certificate and ask for TLS themselves.
"""

from __future__ import annotations

from cdk8s import Chart
from cdk8s_plus_33 import k8s

from synth.constructs.admission.policy import add_policy, rule
from synth.settings import Settings

__all__ = ["NODES_LABEL", "add_guard", "guarded"]

NODES_LABEL = "kube-flask/nodes"
"""On every object that would carry another number of nodes into a running cluster."""
RESIZABLE = "kube-flask/resizable"
"""On those objects, by a release whose agents can change the number."""
NAME = "postgres-nodes"
"""As in those releases, whose policy refuses every change and must be replaced."""
OLD, NEW = "oldObject.metadata.labels", "object.metadata.labels"
HAD = f"has({OLD}) && '{NODES_LABEL}' in {OLD}"
"""An object that gets the label only now has no number to keep."""
SAME = f"has({NEW}) && '{NODES_LABEL}' in {NEW} && {NEW}['{NODES_LABEL}'] == {OLD}['{NODES_LABEL}']"
BOTH_ABLE = f"has({NEW}) && '{RESIZABLE}' in {NEW} && '{RESIZABLE}' in {OLD}"
SENTENCE = (
    "'the number of PostgreSQL nodes cannot change together with this upgrade: apply it with postgres.nodes ' + "
    f"{OLD}['{NODES_LABEL}'] + ', wait for the rollout, and change the number then'"
)
SCALED = (
    "'the number of PostgreSQL instances is a setting: write postgres.nodes (3 or 5) or postgres.readers into "
    "your settings, run kube-flask synth with them, and apply the manifests'"
)
TLS = "kube-flask/tls"
"""Annotation of those objects, too: `tls.mode`, a slash, and the Secret with the certificate."""
TLS_JUMP = (
    "'tls.mode: require is reached and left through prefer, with the same tls.secret: apply the manifests with "
    "tls.mode: prefer, wait for the rollouts of all pods, and then apply these'"
)


def guarded(metadata: k8s.ObjectMeta, settings: Settings) -> k8s.ObjectMeta:
    """The same metadata with what the policies compare."""
    both = {**(metadata.labels or {}), NODES_LABEL: str(settings.postgres.nodes), RESIZABLE: "true"}
    annotations = {**(metadata.annotations or {}), TLS: f"{settings.tls.mode}/{settings.tls_secret}"}
    return k8s.ObjectMeta(
        name=metadata.name, namespace=metadata.namespace, labels=both, annotations=annotations
    )


def add_guard(chart: Chart, settings: Settings) -> None:
    """Add the policies."""
    labelled = k8s.LabelSelectorRequirement(key=NODES_LABEL, operator="Exists")
    carriers = k8s.LabelSelector(match_expressions=[labelled])
    updates = [rule("apps", ["statefulsets"], "UPDATE"), rule("", ["configmaps"], "UPDATE")]
    add_policy(
        chart,
        settings,
        NAME,
        objects=carriers,
        rules=updates,
        right=f"!({HAD}) || ({SAME}) || ({BOTH_ABLE})",
        sentence=SENTENCE,
    )
    add_policy(
        chart,
        settings,
        "tls-mode",
        objects=carriers,
        rules=updates,
        variables={"had": _tls_of("oldObject"), "wants": _tls_of("object")},
        right="!(variables.had.startsWith('require/') || variables.wants.startsWith('require/'))"
        " || variables.had.replace('require/', 'prefer/') == variables.wants.replace('require/', 'prefer/')",
        sentence=TLS_JUMP,
    )
    wanted = f"request.name == 'postgres' ? {settings.postgres.nodes} : {settings.postgres.readers or 0}"
    add_policy(
        chart,
        settings,
        "postgres-scale",
        rules=[rule("apps", ["statefulsets/scale"], "UPDATE")],
        only_if={"ours": "request.name in ['postgres', 'postgres-reader']"},
        # Stopping all of them and starting them again changes no number.
        right=f"!has(object.spec.replicas) || object.spec.replicas in [0, {wanted}]",
        sentence=SCALED,
    )


def _tls_of(which: str) -> str:
    annotations = f"{which}.metadata.annotations"
    return f"has({annotations}) && '{TLS}' in {annotations} ? string({annotations}['{TLS}']) : 'disable/'"
