"""Name the pod at which an annotation holds up a rollout. This needs no agent, which may be silent or too old."""

from collections.abc import Mapping, Sequence
from typing import Any

from kube_flask.installation.diagnosis import Problem
from kube_flask.installation.inventory import is_ready

__all__ = ["held_rollouts"]

Object = Mapping[str, Any]
ANNOTATIONS = ("kube-flask/away", "kube-flask/replace-last")


def held_rollouts(objects: Sequence[Object], kubectl: str) -> list[Problem]:
    """Return a note for each StatefulSet whose next pod to replace is protected by an admission policy.

    `kubectl` is the command line that selects the cluster and the namespace.
    """
    notes = []
    for one in objects:
        if one["kind"] != "StatefulSet" or not (pod := _next_to_replace(one, objects)):
            continue
        name, annotations = pod["metadata"]["name"], pod["metadata"].get("annotations", {})
        if is_ready(pod) and (held := [key for key in ANNOTATIONS if annotations.get(key)]):
            what = f"the rollout waits at {name}: {', '.join(f'{key}={annotations[key]}' for key in held)}"
            remedy = "if this lasts although all instances are up, its agent cannot clear that"
            command = f"{kubectl} annotate pod {name} {' '.join(f'{key}-' for key in held)}"
            notes.append(Problem(what, remedy, command, is_note=True))
    return notes


def _next_to_replace(stateful_set: Object, objects: Sequence[Object]) -> Object | None:
    """Return the outdated pod with the highest ordinal."""
    wanted = stateful_set.get("status", {}).get("updateRevision")
    outdated = [
        pod
        for pod in objects
        if pod["kind"] == "Pod"
        and pod["metadata"]["name"].rpartition("-")[0] == stateful_set["metadata"]["name"]
        and wanted not in (None, pod["metadata"]["labels"].get("controller-revision-hash"))
    ]
    return max(outdated, key=lambda pod: str(pod["metadata"]["name"]), default=None)
