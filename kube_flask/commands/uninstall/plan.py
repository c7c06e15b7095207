"""Finds an installation's objects, including those of removed settings, and sorts them into the order of deletion.

Installations of the same name in different namespaces have the same labels. So an object outside the namespace must
also name this namespace.
"""

import json
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from kube_flask.base.kubectl import Kubectl, KubectlError
from kube_flask.commands.deploy.objects import Object, by_key
from kube_flask.installation.installation import CONFIG_MAP, PART_OF, SAVED_STATEFUL_SET, Installation
from kube_flask.synth import namespace_guard

__all__ = ["COMPONENT", "MANAGED_BY", "WEBHOOK", "Plan", "cluster_name", "find", "plan"]

COMPONENT, MANAGED_BY = "app.kubernetes.io/name", "app.kubernetes.io/managed-by"
PLATFORM = "kube-flask/platform"
"""An annotation of the manifests' objects. `kubectl expose` copies the labels to a user's Service, but not this."""
COPIES = "secret-copies"
WORKLOADS = ("CronJob", "Job", "Deployment", "StatefulSet", "Pod")
RIGHTS = ("RoleBinding", "Role")
OTHERS = ("Service", "PodDisruptionBudget", "NetworkPolicy", *RIGHTS, "ServiceAccount", "ConfigMap")
MONITORING = ("PodMonitor", "PrometheusRule")
POLICY, BINDING = "ValidatingAdmissionPolicy", "ValidatingAdmissionPolicyBinding"
WEBHOOK = "ValidatingWebhookConfiguration"
CLUSTER_WIDE = ("PriorityClass", POLICY, BINDING, WEBHOOK)
"""A policy goes after the Role whose rights it limits, and before the binding by which a second run recognizes it."""
OTHER_TOOLS = {
    "meta.helm.sh/release-name": "Helm",
    "argocd.argoproj.io/tracking-id": "Argo CD",
    "kustomize.toolkit.fluxcd.io/name": "Flux",
}
"""The annotations and labels with which these tools mark their objects."""


@dataclass(frozen=True)
class Plan:
    """The installation's objects."""

    workloads: Sequence[Object]
    repository: Sequence[Object]
    """The backup volume's server. It goes after the instances, which archive their last WAL when they stop."""
    others: Sequence[Object]
    """The rest, without the data and its guard. The agents' ConfigMap is last, because it marks an installation."""
    guard: Sequence[Object]
    secrets: Sequence[Object]
    volumes: Sequence[Object]
    manager: str = ""
    """The tool that has deployed the installation, and would create its objects again."""
    has_move: bool = False

    @property
    def without_data(self) -> list[Object]:
        """What every uninstall deletes."""
        return [*self.workloads, *self.repository, *self.others]


def cluster_name(installation: Installation, base: str) -> str:
    """Return the name that synth gives an admission policy or webhook."""
    return f"{installation.namespace}{'.' if installation.name else '-'}{installation.named(base)}"


def find(installation: Installation, kubectl: Kubectl) -> tuple[Plan, list[str]]:
    """Return the plan, and the kinds outside the namespace that the user may not list. Raises KubectlError."""
    ours, forbidden = installation.selector(), []

    def optional(kinds: str, *options: str) -> list[Object]:
        try:
            return list(kubectl.get(kinds, *options)["items"])
        except KubectlError as error:
            if "(Forbidden)" in error.stderr:
                forbidden.append(kinds)
            elif "doesn't have a resource type" not in error.stderr:
                raise
            return list(json.loads(error.stdout or "{}").get("items", ()))

    live = kubectl.get(",".join((*WORKLOADS, *OTHERS, "PersistentVolumeClaim", "Secret")), ours)["items"]
    for kind in MONITORING:
        live += optional(f"{kind}.monitoring.coreos.com", ours)
    live += optional(",".join(CLUSTER_WIDE), ours)
    live += optional(",".join(RIGHTS), installation.selector(COPIES), "--all-namespaces")
    return plan(installation, live), forbidden


def plan(installation: Installation, live: Iterable[Object]) -> Plan:
    """Choose the installation's own objects among these."""
    labelled = [
        one
        for _, one in sorted(by_key(live).items())
        if one["metadata"].get("labels", {}).get(PART_OF) == installation.labels[PART_OF]
    ]
    policies = _policies(installation, labelled)
    own = [one for one in labelled if _is_own(installation, one, policies)]

    def of(*kinds: str) -> list[Object]:
        return [one for kind in kinds for one in own if one["kind"] == kind]

    repository = [one for one in of("StatefulSet") if _name(one) == installation.named("backup")]
    guard = [
        one for one in of(*CLUSTER_WIDE) if _name(one) == cluster_name(installation, namespace_guard.NAME)
    ]
    config = [one for one in of("ConfigMap") if _name(one) == installation.named(CONFIG_MAP)]
    markers = list(filter(_marks_a_secret, of("ConfigMap")))
    others = [
        one for one in of(*MONITORING, *OTHERS, *CLUSTER_WIDE) if one not in (*guard, *config, *markers)
    ]
    marks = {
        mark
        for one in (*config, *of("StatefulSet"))
        for mark in (*one["metadata"]["labels"], *one["metadata"].get("annotations", ()))
    }
    return Plan(
        [one for one in of(*WORKLOADS) if one not in repository],
        repository,
        [*others, *config],
        guard,
        # Only their names go on to kubectl.
        [{key: one[key] for key in ("apiVersion", "kind", "metadata")} for one in (*of("Secret"), *markers)],
        of("PersistentVolumeClaim"),
        next((tool for mark, tool in OTHER_TOOLS.items() if mark in marks), ""),
        any(json.loads(one.get("data", {}).get("ha.json", "{}")).get("move") for one in config),
    )


def _policies(installation: Installation, labelled: Sequence[Object]) -> set[str]:
    """Return the names of the admission policies of this namespace.

    The start of a name does not show that: `shop-` also begins the policies of the namespace `shop-staging`.
    """
    here = {"kubernetes.io/metadata.name": installation.namespace}
    # The policy for the Secrets' copies is bound to all namespaces, and a guard may have no binding.
    names = {cluster_name(installation, base) for base in (COPIES, namespace_guard.NAME)}
    for one in labelled:
        if one["kind"] == BINDING:
            if one["spec"].get("matchResources", {}).get("namespaceSelector", {}).get("matchLabels") == here:
                names.add(_name(one))
        elif (one["kind"], _name(one)) == ("ConfigMap", installation.named(CONFIG_MAP)):
            inventory = json.loads(one.get("data", {}).get("inventory.json", "[]"))
            names |= {entry["name"] for entry in inventory if entry["kind"] == POLICY}
    return names


def _is_own(installation: Installation, one: Object, policies: set[str]) -> bool:
    kind, meta, name = one["kind"], one["metadata"], _name(one)
    labels, owners = meta["labels"], meta.get("ownerReferences", ())
    if kind == "PriorityClass":
        return name == ".".join(filter(None, ("restore-test", installation.namespace, installation.name)))
    if kind in CLUSTER_WIDE:
        return name in policies
    if labels.get(COMPONENT) == COPIES:
        return name.startswith(f"{installation.namespace}.")
    if meta.get("namespace") != installation.namespace:
        return False
    if kind == "Pod":
        # `helm uninstall` leaves the pod of `helm test`. Every other pod goes with its owner.
        return bool(meta.get("annotations", {}).get("helm.sh/hook") == "test")
    if kind == "PersistentVolumeClaim" or _marks_a_secret(one):
        return True
    if any(owner.get("controller") for owner in owners):
        # A CronJob's Jobs go with it, and a Secret that an operator writes belongs to that operator.
        return False
    if kind == "Secret" or (kind, name) == ("ConfigMap", installation.named(SAVED_STATEFUL_SET)):
        return True
    # The Jobs of `kube-flask restore` have only the labels.
    return PLATFORM in meta.get("annotations", {}) or (
        kind == "Job" and labels.get(MANAGED_BY) == "kube-flask"
    )


def _marks_a_secret(one: Object) -> bool:
    """Return whether this is the ConfigMap that a TLS Secret owns. Kubernetes would delete it only a little later."""
    owners = one["metadata"].get("ownerReferences", ())
    return one["kind"] == "ConfigMap" and any(owner["kind"] == "Secret" for owner in owners)


def _name(one: Object) -> str:
    return str(one["metadata"]["name"])
