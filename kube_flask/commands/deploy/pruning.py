"""Finds and deletes the objects that an earlier apply has created, and that the settings no longer generate.

Labels do not identify them, because users copy labels with an object, and so do the agents and commands. An object must
also have a name that kube-flask has generated, and come from `kubectl apply`. The kinds below include no Namespace,
Secret or volume claim.
"""

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace

from kube_flask.base.kubectl import Kubectl, KubectlError
from kube_flask.commands.deploy import objects
from kube_flask.commands.deploy.objects import Key, Object
from kube_flask.commands.deploy.ownership import KUBECTL, MANAGED_BY, PART_OF
from kube_flask.installation.installation import CONFIG_MAP, HELM_RELEASE
from kube_flask.synth.settings import Settings

__all__ = ["Plan", "delete", "find", "is_current", "plan"]

RIGHTS = ("Role", "RoleBinding")
OPTIONAL = {
    "Service": "todo|backup|postgres-reader",
    "Deployment": "todo|move-forwarder",
    "StatefulSet": "backup|postgres-reader|exporter|exporter-reader",
    "CronJob": "restore-test|certificates",
    "Job": "(create-secret|certificates|migrate)-[0-9a-f]{10}",
    "PodDisruptionBudget": "todo",
    "NetworkPolicy": "kube-flask-(jobs|postgres|pgpool|backup|todo|exporter|move-forwarder)",
    "PodMonitor": "kube-flask",
    "PrometheusRule": "kube-flask",
    "ConfigMap": "exporter|kube-flask-dashboard",
    **dict.fromkeys((*RIGHTS, "ServiceAccount"), "backup|certificates"),
}
"""The names, without the prefix `name`, that only some settings generate. The kinds are in the order of deletion."""
POLICIES = ("ValidatingAdmissionPolicyBinding", "ValidatingAdmissionPolicy")
CLUSTER_SCOPED = ("PriorityClass", *POLICIES)
"""These are deleted last, because a policy limits the rights of a Role."""
OPERATOR_KINDS = ("PodMonitor", "PrometheusRule")
COMPONENT, COPIES = "app.kubernetes.io/name", "secret-copies"
PLATFORM, INVENTORY = "kube-flask/platform", "inventory.json"
EXTRA_SERVICE = "kube-flask/extra-service"
OTHER_TOOLS = (HELM_RELEASE, "argocd.argoproj.io/tracking-id", "kustomize.toolkit.fluxcd.io/name")
"""The annotations and labels with which Helm, Argo CD and Flux mark their objects."""
OTHER_MANAGERS = ("helm", "helm-controller", "argocd-controller", "kustomize-controller")


@dataclass(frozen=True)
class Plan:
    """The objects to delete, in order."""

    before_apply: Sequence[Object] = ()
    """What decides who can connect. A rollout that fails must not leave that in effect."""
    after_rollout: Sequence[Object] = ()
    """What old pods still use. Until then, the agent also needs the Roles with which it empties a Secret's copies."""

    @property
    def every(self) -> list[Object]:
        """All objects to delete."""
        return [*self.before_apply, *self.after_rollout]

    def warnings(self, settings: Settings) -> list[str]:
        """Return a line for each deletion whose effect on clients its name does not show."""
        forwarder = Key("Deployment", settings.named("move-forwarder"), settings.namespace)
        if settings.pgpool.extra_service or forwarder not in objects.by_key(self.every):
            return []
        return [f"without {forwarder}, clients of the source's Service need pgpool.extra_service"]


def find(kubectl: Kubectl, settings: Settings, generated: Sequence[Object]) -> Plan:
    """Return what to delete, among the objects that the user may read. Raises KubectlError."""
    here, ours = f"--namespace={settings.namespace}", f"{PART_OF}={settings.part_of}"
    files = _applied_files(kubectl, settings)
    built_in = ",".join(kind for kind in OPTIONAL if kind not in OPERATOR_KINDS)
    queries = [[built_in, here, f"--selector={ours}"]]
    queries += [[f"{kind}.monitoring.coreos.com", here, f"--selector={ours}"] for kind in OPERATOR_KINDS]
    if settings.cluster_scoped:
        queries.append([",".join(CLUSTER_SCOPED), f"--selector={ours}"])
    # A user with rights in single namespaces cannot list all, so also ask those of the previous settings.
    roles = json.loads(files.get("databases.json", "{}")).get("roles", {}).values()
    previous = sorted({f"--namespace={one}" for role in roles for one in role.get("namespaces", ())})
    copies = f"--selector={ours},{COMPONENT}={COPIES}"
    queries += [[",".join(RIGHTS), where, copies] for where in ("--all-namespaces", *previous)]
    with ThreadPoolExecutor() as threads:
        live = [
            one for found in threads.map(lambda query: _readable(kubectl, *query), queries) for one in found
        ]
    return plan(settings, generated, json.loads(files.get(INVENTORY, "[]")), live)


def plan(
    settings: Settings, generated: Sequence[Object], inventory: Sequence[Object], live: Iterable[Object]
) -> Plan:
    """Choose among the `live` objects. `inventory` has the kinds and names of the manifests that were last applied."""
    kept = set(objects.by_key(generated))
    # During a move this Service is not generated, but the applications use it.
    kept.add(Key("Service", settings.pgpool.extra_service, settings.namespace))
    listed = {(one["kind"], one["name"]) for one in inventory}
    unused = [
        one
        for kind in (*OPTIONAL, *CLUSTER_SCOPED)
        for key, one in sorted(objects.by_key(live).items())
        if key.kind == kind
        and key not in kept
        and _has_our_name(settings, one, is_listed=(kind, key.name) in listed)
        and _is_applied(settings, one)
    ]
    has_policies = any(key.kind == "NetworkPolicy" for key in kept)
    first = [
        one
        for one in unused
        # A single policy stays as long as the pods that it protects. A headless Service gives pods their names.
        if (one["kind"] == "NetworkPolicy" and not has_policies)
        or (one["kind"] == "Service" and one["spec"].get("clusterIP") != "None")
    ]
    return Plan(first, [one for one in unused if one not in first])


def _has_our_name(settings: Settings, one: Object, *, is_listed: bool) -> bool:
    kind, name, namespace = objects.key(one)
    if kind in CLUSTER_SCOPED:
        return settings.cluster_scoped and name in _optional_cluster_names(settings, kind)
    if kind in RIGHTS and one["metadata"].get("labels", {}).get(COMPONENT) == COPIES:
        # Installations in other namespaces have the same labels.
        return name.startswith(f"{settings.namespace}.")
    if namespace != settings.namespace:
        return False
    # A user's copy of the extra Service has this annotation too, but under another name.
    if kind == "Service" and one["metadata"].get("annotations", {}).get(EXTRA_SERVICE) == name:
        return True
    if re.fullmatch(f"{settings.named('')}({OPTIONAL[kind]})", name):
        return True
    # Without `cluster_scoped`, an administrator applies the admission policies together with their Roles.
    return is_listed and (settings.cluster_scoped or kind not in RIGHTS)


def _optional_cluster_names(settings: Settings, kind: str) -> list[str]:
    """Return the names that only some settings generate, except those of the guards against deleting the Namespace."""
    if kind not in POLICIES:
        return [".".join(filter(None, ("restore-test", settings.namespace, settings.name)))]
    start = f"{settings.namespace}{'.' if settings.name else '-'}"
    return [start + settings.named(f"{account}-volume-growth") for account in ("postgres", "backup")]


def _is_applied(settings: Settings, one: Object) -> bool:
    """Return whether `kubectl apply` has created the object from this installation's manifests."""
    meta = one["metadata"]
    labels, annotations = meta.get("labels", {}), meta.get("annotations", {})
    managers = {entry.get("manager") for entry in meta.get("managedFields", ())}
    return (
        (labels.get(PART_OF), labels.get(MANAGED_BY)) == (settings.part_of, "kube-flask")
        and (PLATFORM in annotations or labels.get(COMPONENT) == COPIES)
        and not managers.isdisjoint(KUBECTL)
        and managers.isdisjoint(OTHER_MANAGERS)
        and not any(mark in labels or mark in annotations for mark in OTHER_TOOLS)
        and not any(owner.get("controller") for owner in meta.get("ownerReferences", ()))
    )


def is_current(kubectl: Kubectl, settings: Settings, generated: Sequence[Object]) -> bool:
    """Return whether the manifests that were last applied have the same objects as these. Raises KubectlError."""
    config = objects.by_key(generated)[Key("ConfigMap", settings.named(CONFIG_MAP), settings.namespace)]
    return bool(_applied_files(kubectl, settings).get(INVENTORY) == config["data"][INVENTORY])


def delete(kubectl: Kubectl, unused: Sequence[Object], *, dry_run: bool = False) -> None:
    """Delete the objects, and wait until they are gone. Raises KubectlError."""
    options = ["--ignore-not-found", *(["--dry-run=server"] if dry_run else [])]
    kubectl = replace(kubectl, timeout_s=objects.TIMEOUT_S)
    for one in filter(_owns_claims, unused):
        # Kubernetes would delete the StatefulSet's claims together with its pods.
        there = replace(kubectl, namespace=objects.key(one).namespace)
        pods = ",".join(f"{key}={value}" for key, value in one["spec"]["selector"]["matchLabels"].items())
        there.run("delete", f"statefulset/{objects.key(one).name}", "--cascade=orphan", *options)
        there.run("delete", "pods", f"--selector={pods}", *options)
    if items := [one for one in unused if not _owns_claims(one)]:
        listed = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
        kubectl.run("delete", "--filename=-", *options, stdin=listed)


def _owns_claims(one: Object) -> bool:
    retention = one.get("spec", {}).get("persistentVolumeClaimRetentionPolicy", {})
    return bool(retention.get("whenDeleted") == "Delete")


def _applied_files(kubectl: Kubectl, settings: Settings) -> Mapping[str, str]:
    where = f"--namespace={settings.namespace}"
    config = kubectl.get("configmap", settings.named(CONFIG_MAP), where, "--ignore-not-found")
    return dict((config or {}).get("data", {}))


def _readable(kubectl: Kubectl, *arguments: str) -> list[Object]:
    """Return the objects of those kinds that the cluster has, and that the user may list."""
    try:
        return list(kubectl.get(*arguments, "--show-managed-fields")["items"])
    except KubectlError as error:
        if "(Forbidden)" not in error.stderr and "doesn't have a resource type" not in error.stderr:
            raise
        return list(json.loads(error.stdout or "{}").get("items", ()))
