"""The lists of objects whose deletion the status commands report, derived from the manifests.

Both are files of the agents' ConfigMap. `kube-flask status` checks every object of inventory.json with the user's
rights (inventory.py). `ha status` checks objects.json, which has what clients and a failover need,
with the agents' rights (ha/commands/missing_objects.py). No manifest contains a Secret, so objects.json lists those
that the manifests refer to, and both commands check them.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from cdk8s import ApiObject, JsonPatch
from cdk8s_plus_33 import k8s

from kube_flask.synth.constructs import backup_config, role_secrets
from kube_flask.synth.settings import Settings

__all__ = ["expected_objects_file", "expected_objects_rules", "issued_secrets", "record_objects"]

Manifest = Mapping[str, Any]
READERS, TODO = "postgres-reader", "todo"
WORKLOADS = ("StatefulSet", "Deployment")


def issued_secrets(settings: Settings) -> list[str]:
    """Return the TLS Secret and its copy, if kube-flask issues the certificate."""
    return [] if settings.tls.secret else [settings.tls_secret, f"{settings.tls_secret}-copy"]


def expected_objects_file(settings: Settings, manifests: Sequence[Manifest] = ()) -> dict[str, str]:
    """Return objects.json. `record_objects` completes it once the manifests exist."""
    expected = {
        "services": _names(manifests, "Service"),
        "config_maps": _names(manifests, "ConfigMap"),
        "stateful_sets": [settings.named("postgres")],
        "deployments": [settings.named("pgpool")],
        # A cdk8s app may leave out TodoApp although `todo.enabled` is true, so its Deployment decides.
        "services_of_deployments": _todo(settings),
        "marked_secrets": issued_secrets(settings),
        "own_secret": settings.tls.secret,
        "secrets": _secrets_by_kind(settings, manifests),
        "namespace": settings.namespace,
        "part_of": settings.part_of,
    }
    return {"objects.json": json.dumps(expected) + "\n"}


def expected_objects_rules(settings: Settings) -> list[k8s.PolicyRule]:
    """Return the RBAC rules for the workloads of objects.json. The primary also reads its StatefulSet in a rollout."""
    return [
        k8s.PolicyRule(api_groups=["apps"], resources=[resource], resource_names=names, verbs=["get"])
        for resource, names in (
            ("statefulsets", [settings.named("postgres")]),
            ("deployments", [settings.named("pgpool"), *_todo(settings)]),
        )
    ]


def record_objects(settings: Settings, objects: Sequence[ApiObject], *, is_cluster: bool) -> None:
    """Write the lists into the agents' ConfigMap, if it is among the objects.

    is_cluster: these are the objects of a PostgresCluster alone, from which objects.json and its permissions follow.
    """
    manifests = [one.to_json() for one in objects]
    named = {(doc["kind"], doc["metadata"]["name"]): one for doc, one in zip(manifests, objects, strict=True)}
    if (config := named.get(("ConfigMap", settings.named("ha")))) is None:
        return
    files = {"inventory.json": json.dumps([_entry(doc, manifests) for doc in manifests]) + "\n"}
    if is_cluster:
        files |= expected_objects_file(settings, manifests)
        rules = (JsonPatch.add("/rules/-", rule) for rule in _core_rules(settings, manifests))
        named["Role", settings.named("postgres")].add_json_patch(*rules)
    config.add_json_patch(*(JsonPatch.add(f"/data/{name}", text) for name, text in files.items()))


def _core_rules(settings: Settings, manifests: Sequence[Manifest]) -> list[dict[str, list[str]]]:
    """Return the RBAC rules for the Services, ConfigMaps and Secrets of objects.json.

    They cover only Secrets that the instances mount anyway, and not the issued one, which also has the CA's key.
    """
    [instances] = [
        doc
        for doc in manifests
        if (doc["kind"], doc["metadata"]["name"]) == ("StatefulSet", settings.named("postgres"))
    ]
    mounted = set(_referenced(instances["spec"]["template"]["spec"]["volumes"])) - set(
        issued_secrets(settings)
    )
    # Always include the read replicas' Service, so that scaling needs no RBAC change.
    services = {*_names(manifests, "Service"), *_todo(settings), settings.named(READERS)}
    config_maps = {*_names(manifests, "ConfigMap"), *issued_secrets(settings)}
    return [
        {"apiGroups": [""], "resources": [resource], "resourceNames": sorted(names), "verbs": ["get"]}
        for resource, names in (("services", services), ("configmaps", config_maps), ("secrets", mounted))
    ]


def _secrets_by_kind(settings: Settings, manifests: Sequence[Manifest]) -> dict[str, list[str]]:
    """Return the Secrets that the manifests refer to, by the kind that decides how a deleted one is recovered."""
    kinds = {
        settings.images.pull_secret: "pull",
        settings.backup.credentials: "credentials",
        settings.tls.secret: "certificate",
        **dict.fromkeys(issued_secrets(settings), "issued"),
        **dict.fromkeys(role_secrets.identities(settings), "role"),
        backup_config.secret_name(settings): "passphrase",
        settings.secret: "passwords",
    }
    # The Roles for copies also name Secrets that may never exist, or are in other namespaces.
    own = [
        doc for doc in manifests if doc["metadata"]["labels"].get("app.kubernetes.io/name") != "secret-copies"
    ]
    found: dict[str, list[str]] = {}
    for name in sorted(set(_referenced(own)) - set(role_secrets.rotated_secrets(settings))):
        found.setdefault(kinds.get(name, "other"), []).append(name)
    return found


def _referenced(value: Any, field: str = "") -> Iterator[str]:
    """Yield the name of each Secret that a part of a manifest mounts, reads into variables, or grants a right on."""
    if isinstance(value, list):
        for one in value:
            yield from _referenced(one, field)
    elif isinstance(value, dict):
        if field in ("secret", "secretRef", "secretKeyRef", "imagePullSecrets"):
            yield value.get("secretName") or value["name"]
        elif field == "rules" and "secrets" in value.get("resources", ()):
            yield from value.get("resourceNames", ())
        for key, one in value.items():
            yield from _referenced(one, key)


def _entry(doc: Manifest, manifests: Sequence[Manifest]) -> dict[str, Any]:
    """Describe one object. `pods` is true for a workload or a Service that must have a ready pod."""
    running = [one for one in manifests if one["kind"] in WORKLOADS and one["spec"].get("replicas", 1)]
    selector = doc["spec"].get("selector") if doc["kind"] == "Service" else None
    has_pods = doc in running or any(
        selector and selector.items() <= one["spec"]["template"]["metadata"]["labels"].items()
        for one in running
    )
    entry = {
        "kind": doc["kind"],
        "group": doc["apiVersion"].rpartition("/")[0],
        "name": doc["metadata"]["name"],
    }
    return entry | ({"pods": True} if has_pods else {})


def _names(manifests: Sequence[Manifest], kind: str) -> list[str]:
    return [doc["metadata"]["name"] for doc in manifests if doc["kind"] == kind]


def _todo(settings: Settings) -> list[str]:
    return [settings.named(TODO)] if settings.todo.enabled else []
