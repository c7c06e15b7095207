"""Admission policies that deny changes under which old and new pods could not work together.

- Agents of releases up to 0.8 read the number of instances and of synchronous standbys only from ha.json, so that
  number must not change in the same apply that upgrades them.
- A cluster cannot shrink to one instance, which would have no quorum.
- `kubectl scale` would change the pods without updating the quorum, the Secrets and the connection limits.
- Pods that require TLS can talk only to pods that use TLS and present the same certificate.
"""

from __future__ import annotations

from cdk8s_plus_33 import k8s
from constructs import Construct

from synth.constructs.admission.policy import add_policy, rule
from synth.settings import Settings

__all__ = ["NODES_LABEL", "add_immutable_settings_policies", "with_policy_metadata"]

NODES_LABEL = "kube-flask/nodes"
"""The label with the number of voting instances, on each object whose update would change that number."""
RESIZABLE = "kube-flask/resizable"
"""A label on the same objects. It marks a release whose agents can change the number of instances."""
NAME = "postgres-nodes"
"""The policy's name. Releases up to 0.8 used it for a policy that denies all resizing, which this one overwrites."""
OLD, NEW = "oldObject.metadata.labels", "object.metadata.labels"
HAD_LABEL = f"has({OLD}) && '{NODES_LABEL}' in {OLD}"
"""CEL: the old object has NODES_LABEL. An object that is only now being labelled has no number to preserve."""
SAME_NUMBER = f"has({NEW}) && '{NODES_LABEL}' in {NEW} && {NEW}['{NODES_LABEL}'] == {OLD}['{NODES_LABEL}']"
BOTH_RESIZABLE = f"has({NEW}) && '{RESIZABLE}' in {NEW} && '{RESIZABLE}' in {OLD}"
RESIZE_MESSAGE = (
    "'the number of PostgreSQL instances cannot change together with this upgrade: apply it with postgres.nodes ' + "
    f"{OLD}['{NODES_LABEL}'] + ', wait for the rollout, and then change the number'"
)
SHRINK_MESSAGE = (
    "'a cluster cannot shrink to one instance: apply it with postgres.nodes ' + "
    f"{OLD}['{NODES_LABEL}'] + ' again, or restore a backup into a new installation'"
)
SCALE_MESSAGE = (
    "'the number of PostgreSQL instances is a setting: set postgres.nodes or postgres.readers in "
    "your settings, run kube-flask synth with them, and apply the manifests'"
)
TLS = "kube-flask/tls"
"""An annotation on the labelled objects: `tls.mode`, a slash, and the name of the certificate's Secret."""
TLS_MESSAGE = (
    "'a change to or from tls.mode: require must pass through prefer with the same tls.secret: apply the manifests "
    "with tls.mode: prefer, wait for all rollouts to finish, and then apply these'"
)


def with_policy_metadata(metadata: k8s.ObjectMeta, settings: Settings) -> k8s.ObjectMeta:
    """Return the metadata with the labels and the annotation that these policies compare."""
    labels = {**(metadata.labels or {}), NODES_LABEL: str(settings.postgres.nodes), RESIZABLE: "true"}
    annotations = {**(metadata.annotations or {}), TLS: f"{settings.tls.mode}/{settings.tls_secret}"}
    return k8s.ObjectMeta(
        name=metadata.name, namespace=metadata.namespace, labels=labels, annotations=annotations
    )


def add_immutable_settings_policies(chart: Construct, settings: Settings) -> None:
    """Add the policies on the number of instances, on TLS mode changes, and on `kubectl scale`."""
    labelled = k8s.LabelSelectorRequirement(key=NODES_LABEL, operator="Exists")
    labelled_objects = k8s.LabelSelector(match_expressions=[labelled])
    updates = [rule("apps", ["statefulsets"], "UPDATE"), rule("", ["configmaps"], "UPDATE")]
    add_policy(
        chart,
        settings,
        NAME,
        objects=labelled_objects,
        rules=updates,
        expression=f"!({HAD_LABEL}) || ({SAME_NUMBER}) || ({BOTH_RESIZABLE})",
        message=RESIZE_MESSAGE,
    )
    if settings.postgres.nodes == 1:
        add_policy(
            chart,
            settings,
            "postgres-shrink",
            objects=labelled_objects,
            rules=updates[:1],
            # New pods are not ready until they vote, so a growth that has not happened can still be undone.
            expression=f"!({HAD_LABEL}) || {NEW}['{NODES_LABEL}'] != '1'"
            " || oldObject.status.?readyReplicas.orValue(0) <= 1",
            message=SHRINK_MESSAGE,
        )
    add_policy(
        chart,
        settings,
        "tls-mode",
        objects=labelled_objects,
        rules=updates,
        variables={"had": _tls_of("oldObject"), "wants": _tls_of("object")},
        expression="!(variables.had.startsWith('require/') || variables.wants.startsWith('require/'))"
        " || variables.had.replace('require/', 'prefer/') == variables.wants.replace('require/', 'prefer/')",
        message=TLS_MESSAGE,
    )
    voting, readers = settings.named("postgres"), settings.named("postgres-reader")
    configured = f"request.name == '{voting}' ? {settings.postgres.nodes} : {settings.postgres.readers or 0}"
    add_policy(
        chart,
        settings,
        "postgres-scale",
        rules=[rule("apps", ["statefulsets/scale"], "UPDATE")],
        only_if={"ours": f"request.name in ['{voting}', '{readers}']"},
        # Scaling to 0 and back is allowed, because it does not change the configured number.
        expression=f"!has(object.spec.replicas) || object.spec.replicas in [0, {configured}]",
        message=SCALE_MESSAGE,
    )


def _tls_of(which: str) -> str:
    annotations = f"{which}.metadata.annotations"
    return f"has({annotations}) && '{TLS}' in {annotations} ? string({annotations}['{TLS}']) : 'disable/'"
