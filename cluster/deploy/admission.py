"""Asks the API server whether it would admit the pods, with a dry run of one pod of each workload.

An apply does not show that: most policies judge pods, which the controllers create later.
"""

import json
import re
from collections.abc import Collection, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from cluster.deploy import objects
from cluster.deploy.objects import Key, Object
from cluster.kubectl import Kubectl, KubectlError
from cluster.operations import refusals
from cluster.operations.diagnosis import Problem

__all__ = ["check", "judge", "pod_of"]

CONTROLLERS = {
    "StatefulSet": ("apps/v1", "StatefulSet"),
    "Deployment": ("apps/v1", "ReplicaSet"),
    "Job": ("batch/v1", "Job"),
    "CronJob": ("batch/v1", "Job"),
}
"""The owner of each workload's pods. A common policy refuses a pod that has none."""
NO_UID = "00000000-0000-0000-0000-000000000000"
THREADS = 4
ANSWER = re.compile(r"^(?:Error from server|The [Pp]ods? )", re.MULTILINE)
PREAMBLE = re.compile(
    r'^(Error from server[^:]*: )?(error when creating "STDIN": )?((The )?[Pp]ods? "[^"]*" is \w+: (: )?)?'
)
UNCHECKED = {
    r'namespaces "[^"]*" not found|serviceaccount "default" not found': "the namespace does not exist yet",
    r'cannot create resource "pods"': "you may not create pods",
}
"""The answers that say nothing about the pod, with the reason to print."""


def check(kubectl: Kubectl, wanted: Sequence[Object], applied: Collection[Key]) -> list[Problem]:
    """Return the refusals. `applied` has the objects that the apply creates or changes. Raises KubectlError."""
    accounts = {key.name for key in objects.live(kubectl, _of_kind(wanted, "ServiceAccount"))}
    workloads = [
        one
        for one in _of_kind(wanted, *CONTROLLERS)
        if one["spec"].get("replicas") != 0 and (one["kind"] != "Job" or objects.key(one) in applied)
    ]
    with ThreadPoolExecutor(THREADS) as threads:
        answers = threads.map(lambda one: _refusal(kubectl, pod_of(one, accounts)), workloads)
        return judge(dict(zip(map(objects.key, workloads), answers, strict=True)), applied)


def pod_of(workload: Object, accounts: Collection[str]) -> dict[str, Any]:
    """Return a pod like those of the workload. `accounts` are the ServiceAccounts that exist."""
    name, spec = workload["metadata"]["name"], workload["spec"]
    template = spec.get("jobTemplate", {}).get("spec", spec)["template"]
    pod = dict(template["spec"])
    if pod.get("serviceAccountName") not in accounts:
        # The API server refuses a pod whose account is missing before any policy sees it.
        pod.pop("serviceAccountName", None)
    claims = [one["metadata"]["name"] for one in spec.get("volumeClaimTemplates", ())]
    pod["volumes"] = [
        *pod.get("volumes", ()),
        *({"name": one, "persistentVolumeClaim": {"claimName": f"{one}-{name}-0"}} for one in claims),
    ]
    version, kind = CONTROLLERS[workload["kind"]]
    owner = {"apiVersion": version, "kind": kind, "name": name, "uid": NO_UID, "controller": True}
    identity = {"generateName": f"{name}-", "namespace": objects.key(workload).namespace}
    metadata = {**template["metadata"], **identity, "ownerReferences": [owner]}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": pod}


def judge(answers: Mapping[Key, str], applied: Collection[Key]) -> list[Problem]:
    """Return the problems, given each workload's refusal, which is empty for an admitted pod."""
    found: list[Problem] = []
    refused: dict[tuple[str, bool], list[str]] = {}
    for key, answer in answers.items():
        if why := next((why for words, why in UNCHECKED.items() if re.search(words, answer)), ""):
            found.append(
                Problem(f"the admission of the pods was not checked, because {why}", "", is_note=True)
            )
        elif answer:
            # The dry run's pod counts against a quota on top of those that it would replace, and may lack its account.
            is_certain = not re.search(r"exceeded quota|service ?account", answer, re.IGNORECASE)
            if key in applied or "exceeded quota" not in answer:
                refused.setdefault((answer, is_certain and key in applied), []).append(str(key))
    for (answer, blocks), names in refused.items():
        what = f"the cluster {'refuses' if blocks else 'may refuse'} new pods of {', '.join(names)}: {answer}"
        found.append(Problem(what, refusals.remedy(answer), is_note=not blocks))
    return list(dict.fromkeys(found))


def _of_kind(wanted: Sequence[Object], *kinds: str) -> list[Object]:
    return [one for one in wanted if one["kind"] in kinds]


def _refusal(kubectl: Kubectl, pod: Object) -> str:
    """Return the API server's reason in one line, or "" if it admits the pod."""
    try:
        kubectl.run("create", "--dry-run=server", "--validate=false", "--filename=-", stdin=json.dumps(pod))
    except KubectlError as error:
        # Warnings come before the answer.
        if not (answer := ANSWER.search(error.stderr)):
            raise
        return PREAMBLE.sub("", " ".join(error.stderr[answer.start() :].split()))
    return ""
