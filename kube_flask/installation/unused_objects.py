"""Find the objects that an earlier apply has created and that the present manifests lack.

`kubectl apply` deletes no object, so the effect of a removed setting lasts until the user or `kube-flask deploy` does.
"""

import json
import shlex
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from kube_flask.base.kubectl import Kubectl, KubectlError
from kube_flask.installation.diagnosis import Problem
from kube_flask.installation.installation import Installation

__all__ = ["check", "notes", "readable"]

Object = Mapping[str, Any]
KINDS = (
    *("Service", "StatefulSet", "Deployment", "CronJob"),
    *("NetworkPolicy", "PodDisruptionBudget", "Role", "RoleBinding"),
)
"""The kinds that have an effect by themselves."""
COMPONENT, MANAGED_BY = "app.kubernetes.io/name", "app.kubernetes.io/managed-by"
PLATFORM = "kube-flask/platform"
"""An annotation of the manifests' objects. `kubectl expose` copies the labels to a user's Service, but not this."""
COPIES, FORWARDER, TODO = "secret-copies", "move-forwarder", "todo"
LEFT = "no longer in the settings, but still in effect"
REMEDIES = {
    "": "restore the setting, or delete them once no client needs them",
    COPIES: "delete them, which also deletes the copies of Secrets that they own",
    FORWARDER: "set pgpool.extra_service if applications still use the source's Service, and then delete it",
}


def check(
    installation: Installation, kubectl: Kubectl, config: Object | None, live: Sequence[Object]
) -> list[Problem]:
    """Return a note with the command that deletes them, for each group of unused objects. Raises KubectlError.

    config: the agents' ConfigMap, if it exists. live: the installation's objects in its own namespace.
    """
    data = (config or {}).get("data", {})
    files = {name: json.loads(text) for name, text in data.items() if name.endswith(".json")}
    if "inventory.json" not in files:
        return []
    here = [
        one
        for one in live
        if one["kind"] in KINDS and one["metadata"]["labels"].get(MANAGED_BY) == "kube-flask"
    ]
    copies = readable(kubectl, "roles,rolebindings", installation.selector(COPIES), "--all-namespaces")
    elsewhere = [one for one in copies if one["metadata"]["namespace"] != installation.namespace]
    return notes(installation, files, [*here, *elsewhere])


def readable(kubectl: Kubectl, *arguments: str) -> list[Object]:
    """Return the objects of those kinds that the user may list. Raises KubectlError."""
    try:
        return list(kubectl.get(*arguments)["items"])
    except KubectlError as error:
        if "(Forbidden)" not in error.stderr:
            raise
        return list(json.loads(error.stdout or "{}").get("items", ()))


def notes(installation: Installation, files: Mapping[str, Any], live: Sequence[Object]) -> list[Problem]:
    """Return the notes, given the parsed files of the agents' ConfigMap and the objects with our labels."""
    wanted = set(_wanted(installation.namespace, files))
    groups: dict[tuple[str, str], list[Object]] = {}
    for one in live:
        meta = one["metadata"]
        if (meta["namespace"], one["kind"], meta["name"]) not in wanted and _is_listed(
            installation, files, one
        ):
            component = meta["labels"].get(COMPONENT) if one["kind"] != "NetworkPolicy" else ""
            groups.setdefault((meta["namespace"], component if component in REMEDIES else ""), []).append(one)
    found = []
    for (namespace, component), objects in sorted(groups.items()):
        names = [(one["kind"], one["metadata"]["name"]) for one in objects]
        where = "" if namespace == installation.namespace else f" in namespace {namespace}"
        delete = ["kubectl", *installation.program[1:], "-n", namespace, "delete"]
        command = shlex.join([*delete, *(f"{kind.lower()}/{name}" for kind, name in names)])
        what = f"{LEFT}{where}: {', '.join(map(' '.join, names))}"
        found.append(Problem(what, REMEDIES[component], command, is_note=True))
    return found


def _wanted(own: str, files: Mapping[str, Any]) -> Iterator[tuple[str, str, str]]:
    """Yield the namespace, kind and name of each object of the manifests. The inventory has no namespaces."""
    yield from ((own, one["kind"], one["name"]) for one in files["inventory.json"])
    for role in files.get("databases.json", {}).get("roles", {}).values():
        for namespace in role.get("namespaces", ()):
            for secret in filter(None, (role["secret"], role.get("secret_name"))):
                yield from ((namespace, kind, f"{own}.{secret}") for kind in ("Role", "RoleBinding"))


def _is_listed(installation: Installation, files: Mapping[str, Any], one: Object) -> bool:
    """Return whether the manifests would list this object if the settings still had it."""
    meta = one["metadata"]
    component = meta["labels"].get(COMPONENT)
    if component == "helm-test":
        # Only the Helm chart has these objects.
        return False
    if component == COPIES:
        # Installations in other namespaces have the same labels.
        return bool(meta["name"].startswith(f"{installation.namespace}."))
    # A cdk8s app may build TodoApp apart from the cluster, whose inventory then lacks it.
    is_todo = component == TODO and files.get("objects.json", {}).get("services_of_deployments")
    # During a move, `pgpool.extra_service` is not generated, but the applications use it.
    is_sources = one["kind"] == "Service" and "move" in files.get("ha.json", {})
    is_policy = one["kind"] == "NetworkPolicy"
    return PLATFORM in meta.get("annotations", {}) and (is_policy or not (is_todo or is_sources))
