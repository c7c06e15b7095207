"""Admission policies that deny changes under which old and new pods could not work together.

- The agents can run only beside those of the previous release.
- A cluster cannot shrink to one instance, which would have no quorum.
- `kubectl scale` would change the pods without updating the quorum, the Secrets and the connection limits.
- Pods can talk only to pods that use TLS and present a certificate of the same CA.
- `cluster_domain` is in the instances' and the clients' host names, and `site.name` is recorded on the volumes.
- An installation with data of its own cannot become a standby site, and an older major version cannot run its data.
- Kubernetes refuses other volumes only for the StatefulSet, but the ConfigMap has parameters that follow their size.

No policy depends on the setting that it guards: Argo CD and Flux apply the workloads before a new policy.
Each covers the ConfigMap, which Argo CD applies first (synth/settings/prune_protection.py).
"""

from __future__ import annotations

from collections.abc import Mapping

from cdk8s_plus_33 import k8s
from constructs import Construct

from kube_flask.synth.constructs.admission.policy import add_policy, rule
from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.releases import UP_TO_0_15, UP_TO_0_16

__all__ = [
    "DATA_ANNOTATIONS",
    "NODES_LABEL",
    "add_immutable_settings_policies",
    "storage_annotations",
    "with_policy_metadata",
]

NODES_LABEL = "kube-flask/nodes"
"""The label with the number of voting instances, on each object whose update would change that number."""
NAME = "postgres-nodes"
"""The name of the policy on upgrades.

An apply must overwrite the policy of this name that releases up to 0.16 leave behind, which would deny all scaling.
"""
OLD = "oldObject.metadata.labels"
HAD_LABEL = f"has({OLD}) && '{NODES_LABEL}' in {OLD}"
"""CEL: the old object has NODES_LABEL. An object that is only now being labelled has no number to preserve."""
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
"""An annotation on the labelled objects: `require/` and the name of the certificate's Secret.

Release 0.16 has its `tls.mode` before the slash. Its policy, which is still in force at the upgrade, reads `require` as
"these pods verify each other".
"""
TLS_MESSAGE = (
    "'pods with the new tls.secret could not connect to the running ones: follow "
    "docs/how-to/tls.md#change-the-secret; from tls.mode: disable, apply prefer with release 0.16 first'"
)
DOMAIN, SITE = "kube-flask/cluster-domain", "kube-flask/site"
"""Annotations on the labelled objects with `cluster_domain` and `site.name`."""
VERSION, FIRST_SITE = "kube-flask/postgres-version", "kube-flask/first-site"
"""Annotations on the labelled objects with `postgres.version` and `site.first`."""
SIZE, CLASS = "kube-flask/storage-size", "kube-flask/storage-class"
"""Annotations on the ConfigMap with `storage.size` and `storage.class_name`, which `kube-flask grow` removes."""
DEFAULT_CLASS = "(default)"
DATA_VERSION, DATA_SITE = DATA_ANNOTATIONS = ("kube-flask/data-version", "kube-flask/data-site")
"""Annotations with which each agent describes its data on its pod (ha/node/data_annotations.py)."""
IS_READY = (
    "params != null && !has(params.metadata.deletionTimestamp) && "
    "params.?status.?conditions.orValue([]).exists(one, one.type == 'Ready' && one.status == 'True')"
)
"""CEL: the instance is ready. Until one is, the settings of a failed first start can be corrected."""
LABELLED = k8s.LabelSelector(
    match_expressions=[k8s.LabelSelectorRequirement(key=NODES_LABEL, operator="Exists")]
)
UPDATES = [rule("apps", ["statefulsets"], "UPDATE"), rule("", ["configmaps"], "UPDATE")]


def with_policy_metadata(
    metadata: k8s.ObjectMeta, settings: Settings, more: Mapping[str, str] | None = None
) -> k8s.ObjectMeta:
    """Return the metadata with the labels and annotations that these policies compare, and `more` annotations."""
    labels = {**(metadata.labels or {}), NODES_LABEL: str(settings.postgres.nodes)}
    annotations = {**(metadata.annotations or {}), TLS: f"require/{settings.tls_secret}"}
    annotations |= {DOMAIN: settings.cluster_domain, VERSION: str(settings.postgres.version), **(more or {})}
    if settings.site.name:
        annotations[SITE] = settings.site.name
        # Restored data may replace any site, or be a copy that takes no part in them.
        if not settings.restore.is_requested and settings.restore.purpose == "auto":
            annotations[FIRST_SITE] = settings.site.first
    return k8s.ObjectMeta(
        name=metadata.name, namespace=metadata.namespace, labels=labels, annotations=annotations
    )


def storage_annotations(settings: Settings) -> dict[str, str]:
    """Return the ConfigMap's annotations that describe the volumes."""
    return {SIZE: settings.storage.size, CLASS: settings.storage.class_name or DEFAULT_CLASS}


def add_immutable_settings_policies(chart: Construct, settings: Settings) -> None:
    """Add the policies on the settings, and the one on `kubectl scale`."""
    _deny_skipping_a_release(chart, settings)
    _deny_shrinking(chart, settings)
    _deny_renaming(chart, settings)
    _deny_older_version(chart, settings)
    _deny_becoming_a_standby(chart, settings)
    _deny_other_volumes(chart, settings)
    add_policy(
        chart,
        settings,
        "tls-mode",
        objects=LABELLED,
        rules=UPDATES,
        variables={"had": _annotation_of("oldObject", TLS), "wants": _annotation_of("object", TLS)},
        expression="variables.had == '' || variables.wants == ''"
        " || variables.had.replace('require/', 'prefer/') == variables.wants.replace('require/', 'prefer/')",
        message=TLS_MESSAGE,
    )
    _deny_kubectl_scale(chart, settings)


def _deny_skipping_a_release(chart: Construct, settings: Settings) -> None:
    """Stopped volumes of any release may be started. After a denial, this policy must still admit 0.16."""
    old, new = (
        f"{which}.metadata.?labels[?'app.kubernetes.io/version'].orValue('')"
        for which in ("oldObject", "object")
    )
    stateful_sets = [settings.named("postgres"), settings.named("postgres-reader")]
    add_policy(
        chart,
        settings,
        NAME,
        objects=k8s.LabelSelector(match_labels={"app.kubernetes.io/part-of": settings.part_of}),
        rules=[
            rule("apps", ["statefulsets"], "UPDATE", names=stateful_sets),
            rule("", ["configmaps"], "UPDATE", names=[settings.named("ha")]),
            rule("apps", ["deployments"], "UPDATE", names=[settings.named("pgpool")]),
        ],
        params="Pod",
        only_if={"skips": f"{old}.matches('{UP_TO_0_15}') && !{new}.matches('{UP_TO_0_16}')"},
        # A workload counts its own pods, because the same apply may already have started new instances.
        expression="request.kind.kind == 'ConfigMap' ? params == null : "
        "dyn(oldObject).?status.?replicas.orValue(0) == 0",
        message="'pods of a release before 0.16.0 are running: upgrade to 0.16.0 first, or stop them; "
        "see docs/how-to/upgrade.md#skip-releases'",
    )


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
    """An annotation may come and go: `site` may be added and removed, and a wrong domain corrected."""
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


def _deny_older_version(chart: Construct, settings: Settings) -> None:
    """The data decides: the setting may go back before `ha upgrade`, and after a restore of the older lineage."""
    wanted, data = _annotation_of("object", VERSION), _annotation_of("params", DATA_VERSION)
    add_policy(
        chart,
        settings,
        "postgres-version",
        objects=_own_labelled(settings),
        rules=UPDATES,
        params="Pod",
        only_if={"changes": _differs(VERSION)},
        expression=f"!({IS_READY}) || {data} == '' || int({wanted}) >= int({data})",
        message=f"'the data is from PostgreSQL ' + {data} + ': set postgres.version back to that, or first restore "
        f"the older lineage with kube-flask restore --in-place; {_overrule(settings)}'",
    )


def _deny_becoming_a_standby(chart: Construct, settings: Settings) -> None:
    """Data that never had a site can only become the first one. Other data can only get its own site back."""
    wanted, first = (_annotation_of("object", key) for key in (SITE, FIRST_SITE))
    version, recorded = (_annotation_of("params", key) for key in DATA_ANNOTATIONS)
    add_policy(
        chart,
        settings,
        "new-site",
        objects=_own_labelled(settings),
        rules=UPDATES,
        params="Pod",
        only_if={"joins": f"{_annotation_of('oldObject', SITE)} == '' && {first} != ''"},
        variables={"own": f"{recorded} == '' ? {first} : {recorded}"},
        expression=f"!({IS_READY}) || {version} == '' || {wanted} == variables.own",
        message=f"'this installation has data of its own, so it cannot be the site ' + {wanted} + ': set site.name "
        f"to ' + variables.own + ', or remove site; {_overrule(settings)}'",
    )


def _deny_other_volumes(chart: Construct, settings: Settings) -> None:
    """Pods without an owner are waiting for a new StatefulSet, which may have another claim template."""
    old_size, new_size = (_annotation_of(which, SIZE) for which in ("oldObject", "object"))
    old_class = _annotation_of("oldObject", CLASS)
    annotate = f"kubectl -n {settings.namespace} annotate configmap/{settings.named('ha')}"
    add_policy(
        chart,
        settings,
        "storage",
        objects=_own_labelled(settings),
        rules=[rule("", ["configmaps"], "UPDATE")],
        params="Pod",
        variables={
            "resized": f"{_differs(SIZE)} && quantity({old_size}).compareTo(quantity({new_size})) != 0",
            "moved": _differs(CLASS),
        },
        expression=f"!(variables.resized || variables.moved) || !({IS_READY}) || "
        "!has(params.metadata.ownerReferences)",
        message=f"(variables.resized ? 'set storage.size back to ' + {old_size} + ', or first enlarge the volumes "
        f"with kube-flask grow' : 'volumes cannot change their StorageClass: ' + ({old_class} == '{DEFAULT_CLASS}' ? "
        f"'remove storage.class_name' : 'set storage.class_name back to ' + {old_class}) + "
        "', or first move the instances with kube-flask grow --class') + "
        f"'; if the StatefulSet already has the new value, run {annotate} {SIZE}- {CLASS}-'",
    )


def _overrule(settings: Settings) -> str:
    """Return the way out if the agents cannot update their annotations."""
    pods = f"app.kubernetes.io/name=postgres,app.kubernetes.io/part-of={settings.part_of}"
    return f"if that is outdated, run kubectl -n {settings.namespace} annotate pods -l {pods} {DATA_VERSION}-"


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
