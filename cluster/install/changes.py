"""Finds what an apply would create, change and restart, from the API server's dry run."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from cluster.install import objects
from cluster.install.objects import WORKLOADS, Key, Object
from cluster.kubectl import Kubectl

__all__ = ["Changes", "compare", "preview"]

REVISION = "deployment.kubernetes.io/revision"
"""An annotation that the Deployment controller writes, possibly between the read and the dry run."""
EFFECTS = {
    "postgres": "one at a time, with a switchover",
    "pgpool": "one at a time, which disconnects their clients",
}
"""What replacing a component's pods means for clients."""


@dataclass(frozen=True)
class Changes:
    """The effects of an apply, each as a line for the user."""

    created: list[str]
    changed: list[str]
    restarted: list[str]
    left: list[str]
    """The objects of the previous manifests that the new ones lack. `kubectl apply` deletes nothing."""

    def __str__(self) -> str:
        if not self.created and not self.changed:
            return "nothing changes"
        restarts = "pods restart" if self.restarted else "no pod restarts"
        return f"{len(self.created)} to create, {len(self.changed)} to change, {restarts}"

    def lines(self) -> list[str]:
        """Return the details."""
        groups = {"create": self.created, "change": self.changed, "no longer used, not deleted": self.left}
        lines = [f"{title}: {', '.join(names)}" for title, names in groups.items() if names]
        return [*lines, *(f"restart: {one}" for one in self.restarted)]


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
    previous = [
        entry
        for one in live.values()
        for entry in json.loads(one.get("data", {}).get("inventory.json", "[]"))
    ]
    listed = [str(Key(one["kind"], one["name"])) for one in previous if one["kind"] != "Job"]
    return Changes(
        created=[str(one) for one in keys if one not in live],
        changed=[_change(live[one], after[one]) for one in changed],
        restarted=restarted,
        left=[one for one in listed if one not in map(str, keys)],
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
