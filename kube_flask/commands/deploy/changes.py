"""Finds what an apply would create, change and restart, from the API server's dry run, and describes it."""

import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from kube_flask.base.kubectl import Kubectl
from kube_flask.commands.deploy import objects
from kube_flask.commands.deploy.objects import WORKLOADS, Key, Object
from kube_flask.synth.settings import versions

__all__ = ["Changes", "compare", "preview"]

REVISION = "deployment.kubernetes.io/revision"
"""An annotation that the Deployment controller writes, possibly between the read and the dry run."""
EFFECTS = {
    "postgres": "one at a time, with a switchover",
    "pgpool": "one at a time, which disconnects their clients",
}
"""What replacing a component's pods means for clients."""
SWITCHOVER = (
    "switchover: the new postgres.nodes takes effect with one, which pauses writes for a few seconds "
    "and closes the sessions at port 5432"
)
REPOSITORY = ("kind", "host", "bucket", "path")
"""The keys of ha.json that locate the backup repository."""
KINDS_FIRST = (*WORKLOADS, "Service", "NetworkPolicy", "ConfigMap")
"""The kinds whose change a client can notice."""


@dataclass(frozen=True)
class Changes:
    """The effects of an apply, each as a line for the user."""

    created: list[str]
    changed: list[str]
    restarted: list[str]
    warnings: list[str]
    """The changes that take pods, access or backups away, or that expose the database."""
    applied: frozenset[Key] = frozenset()
    """The objects that are created or changed."""
    deleted: Sequence[str] = ()
    """The objects that the settings no longer generate."""
    switches_over: bool = False
    """Whether the number of voting instances changes, which takes a switchover."""

    def __str__(self) -> str:
        if not self.created and not self.changed and not self.deleted:
            return "nothing changes"
        restarts = "pods restart" if self.restarted else "no pod restarts"
        restarts += ", one switchover" if self.switches_over and not self.restarted else ""
        deletions = f", {len(self.deleted)} to delete" if self.deleted else ""
        return f"{len(self.created)} to create, {len(self.changed)} to change, {restarts}{deletions}"

    def lines(self) -> list[str]:
        """Return the details, beginning with what can hurt."""
        groups = {"delete": self.deleted, "change": self.changed, "create": self.created}
        return [
            *(f"warning: {one}" for one in self.warnings),
            *([SWITCHOVER] if self.switches_over else []),
            *(f"restart: {one}" for one in self.restarted),
            *(f"{title}: {line}" for title, names in groups.items() for line in _by_kind(names)),
        ]


def preview(kubectl: Kubectl, wanted: Sequence[Object]) -> Changes:
    """Return the changes. Raises KubectlError if the API server would refuse one, as it does an immutable field.

    New objects get no dry run, which would fail while their namespace or Role does not exist.
    """
    live = objects.live(kubectl, wanted)
    existing = (one for one in wanted if objects.key(one) in live)
    after = objects.send(kubectl, existing, "apply", "--server-side", "--dry-run=server")
    return compare(wanted, live, objects.by_key(after))


def compare(wanted: Sequence[Object], live: Mapping[Key, Object], after: Mapping[Key, Object]) -> Changes:
    """Return the changes, given the existing objects before and after a dry run."""
    keys = [objects.key(one) for one in wanted]
    changed = [one for one in keys if one in live and _content(live[one]) != _content(after[one])]
    restarted = [
        _restart(live[one])
        for one in changed
        if one.kind in WORKLOADS and live[one]["spec"]["template"] != after[one]["spec"]["template"]
    ]
    return Changes(
        created=[str(one) for one in keys if one not in live],
        changed=[_change(live[one], after[one]) for one in changed],
        restarted=restarted,
        warnings=[line for one in changed for line in _warnings(live[one], after[one])],
        applied=frozenset(one for one in keys if one not in live or one in changed),
        switches_over=any(_voters(live[one]) != _voters(after[one]) for one in changed),
    )


def _voters(one: Object) -> int | None:
    component = one["metadata"].get("labels", {}).get("app.kubernetes.io/name")
    return one["spec"]["replicas"] if (one["kind"], component) == ("StatefulSet", "postgres") else None


def _by_kind(names: Sequence[str]) -> list[str]:
    """Return one line for each kind among names of the form `Kind/name`."""
    kinds: dict[str, list[str]] = {kind: [] for kind in KINDS_FIRST}
    for name in names:
        kinds.setdefault(name.partition("/")[0], []).append(name)
    return [", ".join(of_kind) for of_kind in kinds.values() if of_kind]


def _warnings(before: Object, after: Object) -> Iterator[str]:
    key, old, new = objects.key(before), before.get("spec", {}), after.get("spec", {})
    if key.kind in WORKLOADS and new["replicas"] < old["replicas"]:
        yield f"{key} goes from {old['replicas']} to {new['replicas']} pods"
    if key.kind == "Service" and old["type"] != new["type"]:
        yield f"{key} changes from {old['type']} to {new['type']}, which changes who can reach it"
    if key.kind == "NetworkPolicy" and old != new:
        yield f"{key} admits other connections than before"
    if key.kind == "ConfigMap":
        yield from _config_warnings(
            *(json.loads(one.get("data", {}).get("ha.json", "{}")) for one in (before, after))
        )


def _config_warnings(old: Object, new: Object) -> Iterator[str]:
    """Warn of settings that are right only at certain times. The policy on the version may be absent."""
    had, wants = (one.get("postgres_version", versions.DEFAULT) for one in (old, new))
    if wants < had:
        yield f"postgres.version goes from {had} to {wants}; no instance starts on data of a newer version"
    if "backup" in old and "backup" not in new:
        yield "backups and WAL archiving stop"
    elif "backup" in old and any(old["backup"].get(one) != new["backup"].get(one) for one in REPOSITORY):
        yield "backups go to another repository, which lacks the existing ones"
    elif "backup" in old and (days := new["backup"].get("keep_d", 0)) < old["backup"].get("keep_d", 0):
        yield (
            f"backup.keep_d goes from {old['backup']['keep_d']} to {days}, which at once deletes the backups and WAL"
            f" that are needed only to restore to over {days} day{'s' * (days != 1)} ago"
        )


def _content(one: Object) -> dict[str, Any]:
    """Return the parts of an object that an apply can change."""
    metadata = one["metadata"]
    annotations = {name: value for name, value in metadata.get("annotations", {}).items() if name != REVISION}
    return {**one, "status": None, "metadata": (metadata.get("labels", {}), annotations)}


def _change(before: Object, after: Object) -> str:
    old, new = (one.get("spec", {}).get("replicas") for one in (before, after))
    return f"{objects.key(before)}" + (f" (from {old} to {new} pods)" if old != new else "")


def _restart(workload: Object) -> str:
    effect = EFFECTS.get(workload["metadata"]["labels"].get("app.kubernetes.io/name"))
    return f"the pods of {objects.key(workload)}" + (f", {effect}" if effect else "")
