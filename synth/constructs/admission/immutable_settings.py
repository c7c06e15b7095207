"""Admission policies that deny changes under which old and new pods could not work together.

- Agents of releases up to 0.8 read the number of instances and of synchronous standbys only from ha.json, so that
  number must not change in the same apply that upgrades them.
- A cluster cannot shrink to one instance, which would have no quorum.
- `kubectl scale` would change the pods without updating the quorum, the Secrets and the connection limits.
- Pods that require TLS can talk only to pods that use TLS and present the same certificate.
- `cluster_domain` is in the instances' and the clients' host names, and `site.name` is recorded on the volumes.

No policy depends on the setting that it guards: Argo CD and Flux apply the workloads before a new policy.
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
SHRINKS = (
    f"{HAD_LABEL} && {OLD}['{NODES_LABEL}'] != '1' && "
    f"object.metadata.?labels[?'{NODES_LABEL}'].orValue('') == '1'"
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
DOMAIN, SITE = "kube-flask/cluster-domain", "kube-flask/site"
"""Annotations on the labelled objects with `cluster_domain` and `site.name`."""
IS_READY = (
    "params != null && !has(params.metadata.deletionTimestamp) && "
    "params.?status.?conditions.orValue([]).exists(one, one.type == 'Ready' && one.status == 'True')"
)
"""CEL: the instance is ready. Until one is, the settings of a failed first start can be corrected."""
LABELLED = k8s.LabelSelector(
    match_expressions=[k8s.LabelSelectorRequirement(key=NODES_LABEL, operator="Exists")]
)
UPDATES = [rule("apps", ["statefulsets"], "UPDATE"), rule("", ["configmaps"], "UPDATE")]


def with_policy_metadata(metadata: k8s.ObjectMeta, settings: Settings) -> k8s.ObjectMeta:
    """Return the metadata with the labels and annotations that these policies compare."""
    labels = {**(metadata.labels or {}), NODES_LABEL: str(settings.postgres.nodes), RESIZABLE: "true"}
    annotations = {**(metadata.annotations or {}), TLS: f"{settings.tls.mode}/{settings.tls_secret}"}
    annotations |= {DOMAIN: settings.cluster_domain} | (
        {SITE: settings.site.name} if settings.site.name else {}
    )
    return k8s.ObjectMeta(
        name=metadata.name, namespace=metadata.namespace, labels=labels, annotations=annotations
    )


def add_immutable_settings_policies(chart: Construct, settings: Settings) -> None:
    """Add the policies on the number of instances, TLS mode changes, the domain, the site, and `kubectl scale`."""
    add_policy(
        chart,
        settings,
        NAME,
        objects=LABELLED,
        rules=UPDATES,
        expression=f"!({HAD_LABEL}) || ({SAME_NUMBER}) || ({BOTH_RESIZABLE})",
        message=RESIZE_MESSAGE,
    )
    _deny_shrinking(chart, settings)
    _deny_renaming(chart, settings)
    add_policy(
        chart,
        settings,
        "tls-mode",
        objects=LABELLED,
        rules=UPDATES,
        variables={"had": _tls_of("oldObject"), "wants": _tls_of("object")},
        expression="!(variables.had.startsWith('require/') || variables.wants.startsWith('require/'))"
        " || variables.had.replace('require/', 'prefer/') == variables.wants.replace('require/', 'prefer/')",
        message=TLS_MESSAGE,
    )
    _deny_kubectl_scale(chart, settings)


def _deny_shrinking(chart: Construct, settings: Settings) -> None:
    """New instances are not ready until they vote, so a growth that has not happened can still be undone."""
    add_policy(
        chart,
        settings,
        "postgres-shrink",
        objects=_own_labelled(settings),
        rules=UPDATES,
        params="Pod",
        only_if={"shrinks": SHRINKS},
        expression=f"!({IS_READY}) || params.metadata.name == '{settings.named('postgres-0')}'",
        message=SHRINK_MESSAGE,
    )


def _deny_renaming(chart: Construct, settings: Settings) -> None:
    """An annotation may come and go: earlier releases have neither, and `site` may be added and removed."""
    objects = f"configmap/{settings.named('ha')} statefulset/{settings.named('postgres')}"
    old_domain, old_site = (_annotation_of("oldObject", key) for key in (DOMAIN, SITE))
    add_policy(
        chart,
        settings,
        "domain-and-site",
        objects=_own_labelled(settings),
        rules=UPDATES,
        params="Pod",
        variables={"domain": _differs(DOMAIN), "site": _differs(SITE)},
        expression=f"!(variables.domain || variables.site) || !({IS_READY})",
        message=f"variables.site ? 'the volumes belong to their site: set site.name back to ' + {old_site} : "
        f"'the instances and their clients use host names in ' + {old_domain} + ': set cluster_domain back to that; "
        f"if it is wrong, run kubectl -n {settings.namespace} annotate {objects} {DOMAIN}- and apply again'",
    )


def _deny_kubectl_scale(chart: Construct, settings: Settings) -> None:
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


def _own_labelled(settings: Settings) -> k8s.LabelSelector:
    """Select only this deployment's objects, because its pods say nothing about another one in the namespace."""
    own = {"app.kubernetes.io/part-of": settings.part_of}
    return k8s.LabelSelector(match_labels=own, match_expressions=LABELLED.match_expressions)


def _annotation_of(which: str, key: str) -> str:
    return f"{which}.metadata.?annotations[?'{key}'].orValue('')"


def _differs(key: str) -> str:
    old, new = (_annotation_of(which, key) for which in ("oldObject", "object"))
    return f"{old} != '' && {new} != '' && {old} != {new}"


def _tls_of(which: str) -> str:
    annotations = f"{which}.metadata.annotations"
    return f"has({annotations}) && '{TLS}' in {annotations} ? string({annotations}['{TLS}']) : 'disable/'"
