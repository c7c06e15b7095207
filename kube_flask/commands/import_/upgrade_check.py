"""`import --check`: find out whether an upgrade would restart or reconfigure the old instances.

A restart of the old primary can leave two primaries. The API server fills in the defaults of the new StatefulSet in a
dry run, so that it can be compared with the running one whichever tool delivers it.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

from kube_flask.base.kubectl import Kubectl, KubectlError
from kube_flask.commands.import_ import live, workloads
from kube_flask.commands.import_.documents import is_object, parse_documents
from kube_flask.commands.import_.values import at, items, mapping, text
from kube_flask.synth.settings.kubernetes_versions import OLDEST
from kube_flask.synth.settings.sources import UsageError

__all__ = ["changed_data", "changes", "differences", "require_distinct", "require_kubernetes"]

Object = Mapping[Any, Any]
RESTARTED_AT = "kubectl.kubernetes.io/restartedAt"
"""`kubectl rollout restart` adds this annotation, and an upgrade keeps it."""
PART_OF = 'metadata.labels."app.kubernetes.io/part-of"'
UNUSED_KEYS = ("postgres-password", "postgresql-postgres-password")
"""Older charts generate these again at every upgrade. That is harmless while the pods do not get them."""


def changes(kubectl: Kubectl, rendered: str, name: str, namespace: str) -> list[str]:
    """Return what the upgrade would change about the old instances. Raises UsageError.

    `rendered` is the output of `helm template`, or of `helm upgrade --dry-run=server -o json`. Only the latter has the
    passwords that the chart looks up.
    """
    upgrade = _upgrade(rendered)
    objects = [one for one in parse_documents(upgrade or rendered, "the input") if is_object(one)]
    if not objects:
        raise UsageError("the input has no manifests; correct the error of the helm command before the pipe")
    require_distinct(objects)
    try:
        require_kubernetes(text(at(json.loads(kubectl.run("version", "-ojson")), "serverVersion.gitVersion")))
        running = live.stateful_set(kubectl, name, namespace)
        kubectl = replace(kubectl, namespace=running["metadata"]["namespace"])
        found = list(_changes(kubectl, running, objects, has_passwords=bool(upgrade)))
        if upgrade:
            installed = live.helm_release(kubectl, name, namespace or running["metadata"]["namespace"])
            found += _deleted(text(installed.get("manifest")), objects)
    except KubectlError as error:
        raise UsageError(f"cannot check the release {name}: {error.reason}") from None
    return list(dict.fromkeys(found))


def require_kubernetes(version: str) -> None:
    """Refuse an old cluster. Helm ignores a subchart's `kubeVersion`, so only step 3 would, after the switch."""
    if (minor := re.match(r"v1\.(\d+)", version)) and int(minor[1]) < OLDEST:
        raise UsageError(f"the cluster has Kubernetes {version}, but kube-flask needs 1.{OLDEST} or later")


def require_distinct(objects: Sequence[Object]) -> None:
    """Refuse manifests in which kube-flask and another chart have the same object. Helm would apply both in turn."""
    others = {_name(one) for one in objects if not _is_own(one)}
    if shared := sorted({_name(one) for one in objects if _is_own(one)} & others):
        raise UsageError(
            f"both kube-flask and the old chart have {', '.join(shared)}. After step 3, do not repeat step 1; "
            "otherwise give kube-flask's objects a prefix with the setting `name`"
        )


def _is_own(one: Object) -> bool:
    return text(at(one, PART_OF)).endswith("kube-flask")


def _upgrade(rendered: str) -> str:
    """Return the manifests within the JSON of a Helm release, or nothing for other input."""
    try:
        return text(at(json.loads(rendered), "manifest"))
    except ValueError, RecursionError:
        return ""


def _changes(
    kubectl: Kubectl, running: Object, objects: Sequence[Object], *, has_passwords: bool
) -> Iterator[str]:
    by_name = {_name(one): one for one in objects}
    witness = kubectl.get("statefulset", f"{running['metadata']['name']}-witness", "--ignore-not-found")
    for old in [running, *filter(None, [witness])]:
        if not (new := by_name.get(_name(old))):
            yield f"{_name(old)} would be deleted"
            continue
        new = json.loads(
            kubectl.run("replace", "--dry-run=server", "-f-", "-ojson", stdin=json.dumps(new, default=str))
        )
        for key in ("spec.replicas", "spec.template"):
            yield from (f"{_name(old)}: {one}" for one in differences(at(old, key), at(new, key), key))
    for kind, name in workloads.references(running):
        if (new := by_name.get(f"{kind}/{name}")) and (kind == "ConfigMap" or has_passwords):
            yield from (
                f"{kind}/{name}: {key}" for key in changed_data(kubectl.get(kind, name), new, running)
            )


def changed_data(old: Object, new: Object, instances: Object) -> list[str]:
    """Return the keys of a ConfigMap or Secret that change, except for a password that the instances do not get."""
    unused = () if "POSTGRES_POSTGRES_PASSWORD" in json.dumps(at(instances, "spec")) else UNUSED_KEYS
    before, after = mapping(old.get("data")), mapping(new.get("data"))
    return [key for key in {**before, **after} if key not in unused and before.get(key) != after.get(key)]


def _deleted(installed: str, objects: Sequence[Object]) -> list[str]:
    """Return the objects that would disappear, as they do if the release is really that of a parent chart."""
    kept = {_name(one) for one in objects}
    old = [one for one in parse_documents(installed, "the release") if is_object(one)]
    # The name of a Job often has a hash or the revision, and kube-flask's own objects depend on its settings.
    old = [one for one in old if one["kind"] != "Job" and not _is_own(one)]
    return [f"{_name(one)} would be deleted" for one in old if _name(one) not in kept]


def differences(old: Any, new: Any, key: str) -> Iterator[str]:
    """Yield the keys at which two values differ. It yields no value, because a variable may hold a password."""
    if isinstance(old, list) and isinstance(new, list) and old != new:
        before, after = ({text(at(one, "name")): one for one in items(each)} for each in (old, new))
        by_name = list(differences(before, after, key)) if len(before) == len(old) and all(before) else []
        yield from by_name or [key]
    elif all(isinstance(one, Mapping | None) for one in (old, new)) and (old or new):
        for name in {**mapping(old), **mapping(new)}:
            if name != RESTARTED_AT or name in mapping(new):
                inner = mapping(old).get(name), mapping(new).get(name)
                is_entry = None in inner and key.endswith(("env", "containers", "volumes", "Mounts"))
                yield from [f"{key}.{name}"] if is_entry else differences(*inner, f"{key}.{name}")
    elif old != new:
        yield key


def _name(one: Object) -> str:
    return f"{one['kind']}/{text(at(one, 'metadata.name'))}"
