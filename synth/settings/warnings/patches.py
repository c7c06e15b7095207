"""Warnings about patches that are valid, but do not have the effect that they seem to have.

The fields of a patch are checked later, against the generated object. Here they may still have any type.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from kube_flask.synth.settings import Settings, derive
from kube_flask.synth.settings.patch_rules import RUN_POSTGRESQL, UID
from kube_flask.synth.settings.patches import ALL, entries, pod_patch, value_at
from kube_flask.synth.settings.prune_protection import harmful, is_disposable
from kube_flask.synth.settings.quantity import QUANTITY, memory_mb

__all__ = ["patch_notes"]

COMPONENTS = {
    "StatefulSet/postgres": "postgres",
    "StatefulSet/postgres-reader": "readers",
    "Deployment/pgpool": "pgpool",
    "Deployment/todo": "todo",
}
"""The group of settings of each workload that has one."""
CONTAINERS = ("postgres", "pgpool", "hosts", "backup", "restore-test", "certificates")
"""The generated containers that run kube-flask's postgres or pgpool image."""
FOREIGN_VARIABLES = {
    ("POSTGRESQL_", "POSTGRES_", "BITNAMI_"): "postgres.parameters, `databases` and `roles`",
    ("REPMGR_", "PATRONI_"): "the settings under `timing`",
    ("PGPOOL_", "PGBOUNCER_"): "the settings under `pgpool`",
    ("PGDATA",): "the settings under `storage`",
}
"""The prefixes of the variables that other images read, with what replaces them."""
FOREIGN_FOLDERS = ("/bitnami/", "/opt/bitnami/", "/docker-entrypoint-")
IDENTITY_PREFIXES = ("eks.amazonaws.com/", "iam.gke.io/")


def patch_notes(settings: Settings) -> Iterator[str]:
    """Yield one line for each warning."""
    for key, patch in settings.patches.items():
        pod = pod_patch(patch)
        notes = [*_annotations(settings, key, patch), *_pod(key, pod)]
        for container in (*entries(pod, "containers"), *entries(pod, "initContainers")):
            if container.get("name") in CONTAINERS:
                notes += [*_container(container), *_restore_test(settings, container)]
        yield from (f"patches.{key}: {note}" for note in notes)


def _annotations(settings: Settings, key: str, patch: Mapping[str, Any]) -> Iterator[str]:
    annotations = value_at(patch, "metadata", "annotations")
    if not isinstance(annotations, Mapping):
        return
    is_guarded = settings.cluster_scoped and (settings.name or not is_disposable(settings))
    if is_guarded and key in (ALL, f"Namespace/{settings.namespace}"):
        for name in harmful(annotations):
            yield f"{name} would let a GitOps tool delete all data, so the Namespace keeps its protection"
    if key in (ALL, "ServiceAccount/postgres") and any(
        one.startswith(IDENTITY_PREFIXES) for one in annotations
    ):
        yield "running pods keep their old cloud identity; use backup.identity, which replaces them"


def _pod(key: str, pod: Mapping[str, Any]) -> Iterator[str]:
    if key not in COMPONENTS:
        return
    if pod.get("tolerations"):
        effect = (
            "do not reach the exporters, the backup pod and the Jobs, which may stay Pending"
            if key.startswith("StatefulSet/")
            else "replace the generated ones, so a pod stays on a failed node for 5 minutes"
        )
        yield f"these tolerations {effect}; use {COMPONENTS[key]}.pods.tolerations"
    has_sidecar = any(
        "image" in one for one in (*entries(pod, "containers"), *entries(pod, "initContainers"))
    )
    if pod.get("imagePullSecrets") and not has_sidecar:
        yield "imagePullSecrets do not reach the Jobs, which pull the same images; use images.pull_secret"
    has_own_user = any(value_at(one, "securityContext", "runAsUser") for one in entries(pod, "containers"))
    if value_at(pod, "securityContext", "runAsUser") not in (None, UID) and not has_own_user:
        yield f"the pod's runAsUser has no effect, because each container runs as the images' user {UID}"


def _container(container: Mapping[str, Any]) -> Iterator[str]:
    names = [str(one.get("name")) for one in entries(container, "env")]
    for prefixes, instead in FOREIGN_VARIABLES.items():
        if foreign := [name for name in names if name.startswith(prefixes)]:
            yield f"kube-flask does not read {', '.join(foreign)}, which has no effect here; use {instead}"
    for path in (str(one.get("mountPath")) for one in entries(container, "volumeMounts")):
        if f"{path}/".startswith(FOREIGN_FOLDERS):
            yield f"files in {path} have no effect here; use postgres.parameters, postgres.pg_hba or a Job"
    user = value_at(container, "securityContext", "runAsUser")
    if user not in (None, UID) and container["name"] not in RUN_POSTGRESQL:
        yield f"{container['name']} may fail as user {user}, because its image has only the user {UID}"


def _restore_test(settings: Settings, container: Mapping[str, Any]) -> Iterator[str]:
    limit = str(value_at(container, "resources", "limits", "memory"))
    need = derive.postgres_memory_mb(settings.postgres.shared_buffers_mb, 0)
    if container["name"] == "restore-test" and QUANTITY.fullmatch(limit) and memory_mb(limit) < need:
        yield f"restores may run out of memory at {limit}; postgres.shared_buffers_mb needs {need}Mi"
