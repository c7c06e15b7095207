"""What a patch may change. Failover, fencing, rollouts and the admission policies depend on the rest."""

from __future__ import annotations

import difflib
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Any

from kube_flask.synth.settings.mesh import ISTIO_SIDECAR, wants_istio_sidecar
from kube_flask.synth.settings.patches import ALL, merge, merge_key, value_at
from kube_flask.synth.settings.pods import LABEL_VALUE
from kube_flask.synth.settings.prune_protection import is_protected, protected
from kube_flask.synth.settings.quantity import QUANTITY, exact
from kube_flask.synth.settings.value_types import LABEL, SettingsError, require

__all__ = ["RUN_POSTGRESQL", "UID", "patched", "require_matched"]

Doc = dict[str, Any]
UID = 999
"""The user and group of every container: `postgres` in the images, never root."""
RUN_POSTGRESQL = ("postgres", "restore-test")
"""The containers that cannot work as another user."""
NEEDED = "kube-flask depends on it; remove it from the patch"
ONLY_ADD = "kube-flask depends on the generated entries; a patch may only add others"
REPEAT = "a patch replaces this list, so repeat the generated entries beside yours"


def _under(prefix: str, rules: Mapping[str, str]) -> dict[str, str]:
    return {f"{prefix} {path}": advice for path, advice in rules.items()}


# Each table has the protected paths, with the advice to give. Spaces separate the steps of a path, because label names
# contain dots. In a map a step is a glob pattern, and in a list `*` stands for every generated entry.
RESERVED = {
    f"{part} {prefix}/*": "the name is reserved by kube-flask; choose another"
    for part in ("labels", "annotations")
    for prefix in ("app.kubernetes.io", "kube-flask")
}
OBJECT = {
    **dict.fromkeys(("apiVersion", "kind", "status"), NEEDED),
    **dict.fromkeys(("metadata name", "metadata generateName"), "use the setting `name`"),
    "metadata namespace": "use the setting `namespace`",
    **_under("metadata", RESERVED),
}
CONTAINER = {
    **dict.fromkeys(("image", "imagePullPolicy"), "use the settings under `images`"),
    **dict.fromkeys(("command", "args", "*Probe", "lifecycle", "restartPolicy"), NEEDED),
    **dict.fromkeys(("env *", "ports *", "volumeMounts *"), ONLY_ADD),
}
POD = {
    **_under("metadata", RESERVED),
    **dict.fromkeys(("metadata annotations checksum/config", "metadata labels pod-template-hash"), NEEDED),
    **_under("spec containers *", CONTAINER),
    **_under("spec initContainers *", CONTAINER),
    # The agent must be process 1: when it exits, the kernel then kills PostgreSQL too.
    **dict.fromkeys(("spec shareProcessNamespace", "spec hostPID"), NEEDED),
    **dict.fromkeys(
        ("spec hostNetwork", "spec hostname", "spec subdomain", "spec setHostnameAsFQDN"), NEEDED
    ),
    **dict.fromkeys(("spec serviceAccount*", "spec automountServiceAccountToken", "spec dnsPolicy"), NEEDED),
    **dict.fromkeys(("spec restartPolicy", "spec nodeName", "spec enableServiceLinks"), NEEDED),
    "spec terminationGracePeriodSeconds": NEEDED,
    "spec volumes *": ONLY_ADD,
    "spec topologySpreadConstraints *": "use the setting `zones`, or add a constraint with another topologyKey",
    "spec affinity pod*Affinity * *": REPEAT,
}
WORKLOAD = {
    "spec replicas": NEEDED,
    "spec volumeClaimTemplates": "the settings under `storage` and backup.size give the class and the sizes; labels "
    "and annotations on claims are not supported, because the template is immutable: use `kubectl label pvc`",
    **dict.fromkeys(
        ("spec selector", "spec serviceName", "spec ordinals", "spec podManagementPolicy"), NEEDED
    ),
    **dict.fromkeys(("spec strategy", "spec updateStrategy", "spec minReadySeconds", "spec paused"), NEEDED),
    "spec persistentVolumeClaimRetentionPolicy": NEEDED,
    **_under("spec template", POD),
}
SERVICE = {
    **dict.fromkeys(
        ("spec type", "spec clusterIP*", "spec externalName"), "use pgpool.service_type or todo.service_type"
    ),
    **dict.fromkeys(("spec selector", "spec publishNotReadyAddresses"), NEEDED),
    **dict.fromkeys(("spec ports * name", "spec ports * targetPort", "spec ports * protocol"), NEEDED),
}
PROTECTED = {
    "StatefulSet": WORKLOAD,
    "Deployment": WORKLOAD,
    "CronJob": {"spec concurrencyPolicy": NEEDED, **_under("spec jobTemplate spec template", POD)},
    "Service": SERVICE,
    "ServiceAccount": {},
    "PodMonitor": {"spec selector": NEEDED},
    "PrometheusRule": {},
}
"""The kinds whose content can be patched. Other kinds accept only metadata."""
INSTEAD = {
    "PodDisruptionBudget": "it follows the number of pods; add no second one, which makes every eviction fail",
    "NetworkPolicy": "use the settings under `network`, or add a policy of your own",
    "ConfigMap": "use the settings, such as postgres.parameters",
    **dict.fromkeys(("Role", "RoleBinding"), "add a Role and a RoleBinding of your own"),
}
"""What to do instead of patching the content of one of the other kinds."""


def _own_settings(group: str, replicas: str) -> dict[str, str]:
    advice = f"use the `resources` setting under `{group}`, from which other values are derived"
    containers = (f"spec template spec {part} * resources" for part in ("containers", "initContainers"))
    return {"spec replicas": f"use {replicas}", **dict.fromkeys(containers, advice)}


GRACE = {"spec template spec terminationGracePeriodSeconds": "use postgres.termination_grace_s"}
OWN_SETTINGS = {
    "StatefulSet/postgres": _own_settings("postgres", "postgres.nodes") | GRACE,
    "StatefulSet/postgres-reader": _own_settings("readers", "postgres.readers") | GRACE,
    "Deployment/pgpool": _own_settings("pgpool", "pgpool.replicas"),
    "Deployment/todo": _own_settings("todo", "todo.replicas"),
    "Service/pgpool-external": {"spec loadBalancerSourceRanges": "use pgpool.source_ranges"},
}
"""The paths that have a setting. The other workloads have no `resources` setting, so a patch may change theirs."""


def patched(doc: Doc, key: str, patch: Mapping[str, Any]) -> Doc:
    """Return the object with the patch `patches[key]` applied. Raises SettingsError if the patch is not allowed."""
    where, kind = f"patches.{key}", doc["kind"]
    if key == ALL:
        others = [name for name in patch if name != "metadata"]
        others += [name for name in patch.get("metadata") or () if name not in ("labels", "annotations")]
        require(not others, where, "accepts only metadata.labels and metadata.annotations; name one object")
    result: Doc = merge(doc, patch, where)
    rules = OBJECT | PROTECTED.get(kind, {}) | OWN_SETTINGS.get(key, {})
    if kind not in PROTECTED:
        advice = f"only the metadata of a {kind} can be patched; {INSTEAD.get(kind, NEEDED)}"
        rules |= {name: advice for name in patch if name not in ("metadata", *OBJECT)}
    for path, advice in rules.items():
        for changed in _changes(doc, result, path.split(" "), where):
            raise SettingsError(changed, f"cannot be patched: {advice}")
    _check_metadata(result["metadata"], f"{where}.metadata")
    is_kept = kind in ("Namespace", "ValidatingWebhookConfiguration")
    if is_kept and is_protected(doc["metadata"].get("annotations", {})):
        annotations = protected(result["metadata"].get("annotations", {}))
        result["metadata"] = result["metadata"] | {"annotations": annotations}
    if key != ALL and (found := _template(result)):
        path, template = found
        _check_metadata(template["metadata"], f"{where}.{path}.metadata")
        _drop_overruling_opt_out(template, value_at(patch, *path.split("."), "metadata") or {})
        before = (_template(doc) or found)[1]["spec"]
        _complete_pod(template["spec"], before, f"{where}.{path}.spec", is_job=kind == "CronJob")
    return result


def _drop_overruling_opt_out(template: Doc, given: Mapping[str, Any]) -> None:
    """Remove Istio's opt-out label from a pod template if the patch's metadata `given` asks for the sidecar."""
    labels = given.get("labels") or {}
    if ISTIO_SIDECAR not in labels and wants_istio_sidecar(labels, given.get("annotations") or {}):
        template["metadata"] = merge(template["metadata"], {"labels": {ISTIO_SIDECAR: None}}, "")


def _changes(before: Any, after: Any, steps: Sequence[str], path: str) -> Iterator[str]:
    """Yield the places that match the steps and differ between the two values."""
    if not steps:
        if before != after:
            yield path
    elif isinstance(before, list):
        entries, key = after if isinstance(after, list) else [], merge_key(path, before)
        for old in (one for one in before if one not in entries):
            new = next((one for one in entries if key and one.get(key) == old[key]), None)
            yield from _changes(old, new, steps[1:], f"{path}[{old[key]}]" if key else path)
    elif not isinstance(after, list):
        old, new = (one if isinstance(one, Mapping) else {} for one in (before, after))
        for name in (one for one in {**old, **new} if fnmatchcase(one, steps[0])):
            yield from _changes(old.get(name), new.get(name), steps[1:], f"{path}.{name}")


def _template(doc: Doc) -> tuple[str, Doc] | None:
    """Return the path and the content of a workload's pod template."""
    if doc["kind"] == "CronJob":
        return "spec.jobTemplate.spec.template", doc["spec"]["jobTemplate"]["spec"]["template"]
    if doc["kind"] in ("StatefulSet", "Deployment"):
        return "spec.template", doc["spec"]["template"]
    return None


def _check_metadata(metadata: Doc, path: str) -> None:
    for part in ("labels", "annotations"):
        for name, value in metadata.get(part, {}).items():
            place = f"{path}.{part}.{name}"
            require(
                bool(LABEL.fullmatch(name)), place, "is not a valid name; write one such as example.org/team"
            )
            why = f"is {value!r}; write a label value: at most 63 letters, digits, '.', '_', '-'"
            require(part != "labels" or not value or bool(LABEL_VALUE.fullmatch(value)), place, why)


def _complete_pod(pod: Doc, before: Doc, path: str, *, is_job: bool) -> None:
    """Check the containers, and give each new one the main container's security context unless it has its own.

    Without one, the Pod Security profile `restricted` would reject the pod only after the rollout has begun.
    """
    generated = {one["name"] for one in before.get("volumes", ())}
    # A StatefulSet's volume claims are not in `volumes`, but its main container mounts them.
    claims = {one["name"] for one in before["containers"][0].get("volumeMounts", ())} - generated
    volumes = {str(one.get("name")) for one in pod.get("volumes", ())}
    for name in claims & volumes:
        raise SettingsError(f"{path}.volumes[{name}]", "has the name of the volume claim; choose another")
    for part in ("containers", "initContainers"):
        known = [one["name"] for one in before.get(part, ())]
        for container in pod.get(part, ()):
            place = f"{path}.{part}[{container.get('name')}]"
            if container.get("name") not in known:
                names = " or ".join(known)
                why = "is a new container without an image; add `image`" + (names and f", or name {names}")
                require(bool(container.get("image")), place, why)
                why = "would keep the Job from finishing; list it under initContainers, with restartPolicy: Always"
                require(not is_job or part != "containers", place, why)
                container.setdefault("securityContext", before["containers"][0]["securityContext"])
            _check_mounts(container, sorted(volumes | claims), place)
            _check_resources(container, place)
    _check_user(pod, path)


def _check_user(pod: Doc, path: str) -> None:
    main = pod["containers"][0]
    users = (value_at(one, "securityContext", "runAsUser") for one in (main, pod))
    user = next((one for one in users if one is not None), UID)
    require(
        user == UID or main["name"] not in RUN_POSTGRESQL,
        f"{path}.containers[{main['name']}].securityContext.runAsUser",
        f"is {user}, but the image knows PostgreSQL's user only as {UID}; remove it",
    )


def _check_resources(container: Doc, path: str) -> None:
    """Refuse a request above its limit. The patch may have only one of them, and the other is then generated."""
    for name, request in (value_at(container, "resources", "requests") or {}).items():
        limit = value_at(container, "resources", "limits", name)
        sizes = [exact(one, name) for one in map(str, (request, limit)) if QUANTITY.fullmatch(one)]
        why = f"is {request}, above the limit of {limit}; set limits.{name} too"
        require(sizes == sorted(sizes), f"{path}.resources.requests.{name}", why)


def _check_mounts(container: Doc, volumes: Sequence[str], path: str) -> None:
    for mount in container.get("volumeMounts", ()):
        why = (
            f"mounts {mount.get('name')}, which is not a volume; add it, or name one of {', '.join(volumes)}"
        )
        require(mount.get("name") in volumes, f"{path}.volumeMounts[{mount.get('mountPath')}]", why)


def require_matched(patches: Iterable[str], matched: Collection[str], known: Iterable[str] = ()) -> None:
    """Raise SettingsError for a patch that matched no object. `known` has the keys of the generated objects."""
    for key in (one for one in patches if one not in matched and one != ALL):
        keys = [one for one in known if not one.startswith("Job/")]
        alike = [one for one in keys if one.partition("/")[2] == key.partition("/")[2]]
        alike = difflib.get_close_matches(key, keys, 1, 0.8) or alike
        hint = (
            f"did you mean {' or '.join(alike)}?" if alike else "write Kind/name, without the prefix `name`"
        )
        raise SettingsError(f"patches.{key}", f"is not an object that these settings generate; {hint}")
