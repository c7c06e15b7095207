"""Finds changes to StatefulSets that would stop the database, or that Kubernetes refuses without advice."""

from collections.abc import Iterator, Mapping, Sequence

from kube_flask.base.volumes import number, size_change_error, size_of
from kube_flask.commands.deploy import objects
from kube_flask.commands.deploy.objects import Key, Object
from kube_flask.installation.diagnosis import Problem
from kube_flask.installation.stateful_sets import follows_data_volumes

__all__ = ["problems"]

COMPONENT, NODES = "app.kubernetes.io/name", "kube-flask/nodes"


def problems(wanted: Sequence[Object], live: Mapping[Key, Object]) -> Iterator[Problem]:
    """Yield what is wrong with the StatefulSets of the manifests, given the installation's existing objects."""
    for key, new in objects.by_key(wanted).items():
        # The exporters' StatefulSets have no volumes.
        if "volumeClaimTemplates" in new.get("spec", {}) and (old := live.get(key)):
            yield from filter(None, (_shrink(old, new), _class(old, new), _size(old, new)))


def _shrink(old: Object, new: Object) -> Problem | None:
    """The admission policy may be absent. With at most one ready instance, a failed first start or growth is undone."""
    had, wants = (one["metadata"]["labels"].get(NODES) for one in (old, new))
    if wants != "1" or had in (None, "1") or old.get("status", {}).get("readyReplicas", 0) <= 1:
        return None
    return Problem(
        f"a cluster cannot shrink to one instance, and this one has {had}",
        f"set postgres.nodes back to {had}, or restore a backup into a new installation",
    )


def _class(old: Object, new: Object) -> Problem | None:
    had, wants = (
        one["spec"]["volumeClaimTemplates"][0]["spec"].get("storageClassName") for one in (old, new)
    )
    if had == wants:
        return None
    back = f"set storage.class_name back to {had}" if had else "remove storage.class_name"
    move = f"run kube-flask grow --class {wants} first, or " if wants else ""
    return Problem(
        "the StorageClass of an existing StatefulSet cannot change",
        f"{move}{back}; if it never got a volume, kube-flask status prints the command that replaces it",
    )


def _size(old: Object, new: Object) -> Problem | None:
    had, wants, key = size_of(old), size_of(new), objects.key(old)
    if not (message := size_change_error(had, wants)):
        return None
    match new["metadata"]["labels"][COMPONENT]:
        case "backup":
            remedy = f"set backup.size to {had}"
            remedy += ", unless you are about to run kube-flask grow" * follows_data_volumes(old)
        case "postgres-reader":
            remedy = f"set storage.size to {had}, or after kube-flask grow delete {key}, whose replicas are then cloned"
        case _:
            larger = f"run kube-flask grow {wants} first, or " if number(wants) > number(had) else ""
            remedy = f"{larger}set storage.size to {had}"
    return Problem(f"{key.name}: {message}", remedy)
