"""Asks the API server whether it would admit the pods, with a dry run of one pod of each workload.

An apply does not show that: most policies judge pods, which the controllers create later.
"""

import re
from collections.abc import Collection, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor

from cluster.deploy import objects
from cluster.deploy.objects import Key, Object
from cluster.kubectl import Kubectl
from cluster.operations import refusals
from cluster.operations.diagnosis import Problem
from cluster.operations.pod_dry_run import CONTROLLERS, UNCHECKED, pod_of, refusal

__all__ = ["check", "judge"]

THREADS = 4


def check(kubectl: Kubectl, wanted: Sequence[Object], applied: Collection[Key]) -> list[Problem]:
    """Return the refusals. `applied` has the objects that the apply creates or changes. Raises KubectlError."""
    accounts = {key.name for key in objects.live(kubectl, _of_kind(wanted, "ServiceAccount"))}
    workloads = [
        one
        for one in _of_kind(wanted, *CONTROLLERS)
        if one["spec"].get("replicas") != 0 and (one["kind"] != "Job" or objects.key(one) in applied)
    ]
    with ThreadPoolExecutor(THREADS) as threads:
        answers = threads.map(lambda one: refusal(kubectl, pod_of(one, accounts)), workloads)
        return judge(dict(zip(map(objects.key, workloads), answers, strict=True)), applied)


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
