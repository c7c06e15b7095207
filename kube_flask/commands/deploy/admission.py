"""Asks the API server whether it would admit the pods, with a dry run of one pod of each workload.

An apply does not show that: most policies judge pods, which the controllers create later.
"""

import re
from collections.abc import Collection, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor

from kube_flask.base.kubectl import Kubectl
from kube_flask.commands.deploy import objects
from kube_flask.commands.deploy.objects import Key, Object
from kube_flask.installation import refusals
from kube_flask.installation.diagnosis import Problem
from kube_flask.installation.pod_dry_run import CONTROLLERS, UNCHECKED, account_of, pod_of, refusal
from kube_flask.synth.settings.quantity import exact

__all__ = ["check", "judge"]

THREADS = 4
QUOTA = re.compile(r"requested: (\S+), used: \S+, limited: (\S+)")
"""The API server lists the exceeded resources in the same order in each part."""


def check(kubectl: Kubectl, wanted: Sequence[Object], applied: Collection[Key]) -> list[Problem]:
    """Return the refusals. `applied` has the objects that the apply creates or changes. Raises KubectlError."""
    accounts = {key.name for key in objects.live(kubectl, _of_kind(wanted, "ServiceAccount"))}
    new_classes = {key.name for key in applied if key.kind == "PriorityClass"}
    workloads = [
        one
        for one in _of_kind(wanted, *CONTROLLERS)
        if one["spec"].get("replicas") != 0 and (one["kind"] != "Job" or objects.key(one) in applied)
    ]
    with ThreadPoolExecutor(THREADS) as threads:
        answers = threads.map(lambda one: refusal(kubectl, pod_of(one, accounts, new_classes)), workloads)
        by_workload = dict(zip(map(objects.key, workloads), answers, strict=True))
    stand_ins = {objects.key(one) for one in workloads if account_of(one) not in {"", "default", *accounts}}
    return judge(by_workload, applied, stand_ins)


def judge(
    answers: Mapping[Key, str], applied: Collection[Key], stand_ins: Collection[Key] = ()
) -> list[Problem]:
    """Return the problems, given each workload's refusal, which is empty for an admitted pod.

    `stand_ins` are the workloads whose pods had the default ServiceAccount, because their own does not exist yet.
    """
    found: list[Problem] = []
    refused: dict[tuple[str, bool], list[str]] = {}
    for key, answer in answers.items():
        if why := next((why for words, why in UNCHECKED.items() if re.search(words, answer)), ""):
            found.append(
                Problem(f"the admission of the pods was not checked, because {why}", "", is_note=True)
            )
        elif answer:
            # The dry run's pod counts against a quota on top of those that it would replace.
            may_fit = "exceeded quota" in answer and not _exceeds_whole_quota(answer)
            lacked_account = key in stand_ins and re.search("service ?account", answer, re.IGNORECASE)
            if key in applied or not may_fit:
                blocks = key in applied and not may_fit and not lacked_account
                refused.setdefault((answer, blocks), []).append(str(key))
    for (answer, blocks), names in refused.items():
        what = f"the cluster {'refuses' if blocks else 'may refuse'} new pods of {', '.join(names)}: {answer}"
        found.append(Problem(what, refusals.remedy(answer), is_note=not blocks))
    return list(dict.fromkeys(found))


def _exceeds_whole_quota(answer: str) -> bool:
    """Return whether the pod would exceed the ResourceQuota even as the namespace's only one."""
    if not (found := QUOTA.search(answer)):
        return False
    requested, limited = (re.findall(r"=([^,]+)", one) for one in found.groups())
    return any(_amount(one) > _amount(limit) for one, limit in zip(requested, limited, strict=False))


def _amount(quantity: str) -> float:
    return 0 if quantity == "0" else float(exact(quantity, "quota"))


def _of_kind(wanted: Sequence[Object], *kinds: str) -> list[Object]:
    return [one for one in wanted if one["kind"] in kinds]
