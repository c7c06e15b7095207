"""Explain why an instance has no pod at all.

The StatefulSet's events do not always say why, because Kubernetes drops them for minutes after the many of a rollout.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Any

from kube_flask.base.kubectl import Kubectl
from kube_flask.installation import refusals
from kube_flask.installation.diagnosis import Problem
from kube_flask.installation.pod_dry_run import UNCHECKED, account_of, pod_of, refusal

__all__ = ["absent", "check", "explain", "merge"]

Object = Mapping[str, Any]


def check(kubectl: Kubectl, objects: Sequence[Object], command: str) -> list[Problem]:
    """Return a problem for each StatefulSet that lacks pods. Raises KubectlError.

    `objects` are the StatefulSets and their pods. `command` is the kubectl that selects the cluster and the namespace.
    """
    found = []
    for one in objects:
        if one["kind"] == "StatefulSet" and (pods := absent(one, objects)):
            answer = refusal(kubectl, pod_of(one, [account_of(one)]))
            found.append(explain(one["metadata"]["name"], pods, answer, command))
    return found


def absent(stateful_set: Object, objects: Sequence[Object]) -> list[str]:
    """Return the names of the pods that the StatefulSet should have, and does not."""
    present = {one["metadata"]["name"] for one in objects if one["kind"] == "Pod"}
    wanted = (f"{stateful_set['metadata']['name']}-{n}" for n in range(stateful_set["spec"]["replicas"]))
    return [name for name in wanted if name not in present]


def explain(stateful_set: str, pods: Sequence[str], answer: str, command: str) -> Problem:
    """Return the problem, given the API server's refusal of a dry run, which is empty if it admits the pod."""
    what = f"{', '.join(pods)}: no such pod"
    # After repeated failures the controller pauses for up to 1,000 s. Any change of the StatefulSet ends the pause.
    retry = f"{command} annotate --overwrite statefulset/{stateful_set} kube-flask/retry=$(date +%s)"
    if answer and not any(re.search(words, answer) for words in UNCHECKED):
        remedy = f"{refusals.remedy(answer)}; then make Kubernetes try again at once"
        what += f", and the cluster refuses a new one: {answer}"
        return Problem(what, remedy, retry, refused=f"StatefulSet/{stateful_set}")
    return Problem(what, "if that lasts, make Kubernetes try again at once", retry)


def merge(from_events: Sequence[Problem], from_dry_runs: Sequence[Problem]) -> list[Problem]:
    """Return both, with each refusal once. The dry run's is kept, because an event can be an hour old."""
    refused = {one.refused for one in from_dry_runs if one.refused}
    return [*(one for one in from_events if one.refused not in refused), *from_dry_runs]
