"""`kube-flask status` on any cluster: the pods, why they do not start, missing objects, and `ha status`."""

import json
import shlex
from typing import Any

from rich.console import Console

from kube_flask.base.kubectl import Kubectl, KubectlError
from kube_flask.base.shell import Shell, as_step_failure
from kube_flask.installation import absent_pods, inventory, remote_clients, unused_objects
from kube_flask.installation.diagnosis import KINDS, Problem, diagnose
from kube_flask.installation.held_rollout import held_rollouts
from kube_flask.installation.installation import STATEFUL_SET, Installation
from kube_flask.typed import typed

__all__ = [
    "POD_TABLE",
    "ha_status",
    "is_sound",
    "is_standby_site",
    "paragraph",
    "problems",
    "show",
    "site_phase",
    "site_state",
    "start_problems",
    "workload_problems",
]

BAD_SETTINGS = 2
"""The exit code of `ha` if the settings rule a command out. All pods share them, so no other pod need be tried."""
HA_STATUS_S = 30
POD_TABLE = ("--field-selector=status.phase!=Succeeded", "--output=wide")
"""The options of `kubectl get pods`. They leave out the pods of completed Jobs."""
NAMES_AND_READINESS = (
    "--output=jsonpath={range .items[*]}pod/{.metadata.name}"
    ',{.status.conditions[?(@.type=="Ready")].status}'
    ',{.status.conditions[?(@.type=="ContainersReady")].status} {end}'
)
ON_A_LOST_NODE = ",False,True"
"""Kubernetes marks a lost node's pods unready, but only their kubelet could do so for their containers."""


def show(installation: Installation, shell: Shell, console: Console) -> int:
    """Print the status. Return 0 if `ha status` succeeds and there is no problem, else 1. Raises StepFailed."""
    kubectl = installation.kubectl(shell, log_output=False)
    with as_step_failure(installation.cluster):
        pods = kubectl.run("get", "pods", installation.selector(), *POD_TABLE).strip()
    instances = installation.selector(STATEFUL_SET)
    table, healthy = ha_status(kubectl, instances)
    found = problems(installation, shell)
    unready = [one for one in found if one.what.startswith(inventory.NO_READY_POD)]
    if unready and is_standby_site(kubectl, instances):
        found = [one for one in found if one not in unready]
    for text in (str(installation), pods or "no pods", table, *map(paragraph, found)):
        console.print(text, markup=False, soft_wrap=True)
    return 0 if healthy and is_sound(found) else 1


def problems(installation: Installation, shell: Shell) -> list[Problem]:
    """Return held rollouts, missing and unused objects, unprotected clients and failed starts. Raises StepFailed."""
    kubectl = installation.kubectl(shell, log_output=False)
    with as_step_failure(installation.cluster):
        absent = inventory.check(installation, kubectl)
        unused = unused_objects.check(installation, kubectl)
        instances = kubectl.get("statefulsets,pods", installation.selector(STATEFUL_SET))["items"]
        no_pod = absent_pods.check(kubectl, instances, installation.kubectl_command)
    held = held_rollouts(instances, installation.kubectl_command)
    remote = remote_clients.check(installation, kubectl)
    failed_starts = absent_pods.merge(start_problems(installation, shell), no_pod)
    # The command that corrects a failed start comes last, where the user looks for it.
    return [*unused, *held, *absent, *remote, *failed_starts]


def start_problems(installation: Installation, shell: Shell) -> list[Problem]:
    """Return why pods do not start. Raises StepFailed."""
    kubectl = installation.kubectl(shell, log_output=False)
    with as_step_failure(installation.cluster):
        objects = kubectl.get(KINDS, installation.selector())["items"]
        events = kubectl.get("events", "--sort-by=.lastTimestamp")["items"]
    return diagnose(
        objects, events, shlex.join(["kubectl", *installation.program[1:]]), installation.namespace
    )


def is_standby_site(kubectl: Kubectl, selector: str) -> bool:
    """Return whether the selected pods are a standby site, whose poolers and applications are never ready."""
    return site_phase(kubectl, selector) == "standby"


def site_phase(kubectl: Kubectl, selector: str) -> str | None:
    """Return the phase of the selected pods' site, which is "" for a restored copy, or None if no pod reports one."""
    # `ha site` fails without the setting `site`, and in releases that have no sites.
    output, has_site = _ha(kubectl, selector, "site", "status")
    state = site_state(output) if has_site else {}
    # The phase is also empty if no agent answers, or if a new site has not read the repository yet.
    return state.get("phase") or ("" if state.get("is_inert") or state.get("primary") else None)


def site_state(output: str) -> dict[str, Any]:
    """Return the JSON that `ha site` has printed, or {}. Older releases print their log lines beside it."""
    return next((dict(json.loads(line)) for line in output.splitlines() if line.startswith("{")), {})


def is_sound(found: list[Problem]) -> bool:
    """Return whether there are at most notes."""
    return all(one.is_note for one in found)


def paragraph(problem: Problem) -> str:
    """Format a problem with its remedy."""
    text = f"\n{'note' if problem.is_note else 'problem'}: {problem.what}"
    text += f"\ntry: {typed(problem.remedy)}" if problem.remedy else ""
    return text + (f":\n\n    {problem.command}" if problem.command else "")


def ha_status(kubectl: Kubectl, selector: str, *flags: str) -> tuple[str, bool]:
    """Return the output of `ha status` from the first selected pod that responds, and whether it reports health."""
    return _ha(kubectl, selector, "status", *flags)


def workload_problems(output: str) -> list[str] | None:
    """Return the problems in the output of `ha status --json` if clients cause all of them, and otherwise None."""
    try:
        report = json.loads(output)
        # Releases up to 0.15 report no such problems.
        return list(report["why"]) if set(report["why"]) <= set(report.get("workload", ())) else None
    except (ValueError, KeyError, TypeError):
        return None


def _ha(kubectl: Kubectl, selector: str, *arguments: str) -> tuple[str, bool]:
    """Return the output of `ha` from the first selected pod that prints any, and whether it exited with 0."""
    running = kubectl.try_run(
        "get", "pods", selector, "--field-selector=status.phase=Running", NAMES_AND_READINESS
    )
    if running == "":
        return "no postgres pod is running", False
    # A command in a pod on a lost node can hang until its timeout.
    for pod in sorted((running or "").split(), key=lambda one: one.endswith(ON_A_LOST_NODE)):
        try:
            command = "exec", pod.partition(",")[0], "--container=postgres", "--", "ha", *arguments
            return kubectl.run(*command, timeout_s=HA_STATUS_S).strip(), True
        except KubectlError as error:
            # For an unhealthy cluster, `ha status` prints its table and exits with 1.
            if error.stdout.strip():
                return error.stdout.strip(), False
            if error.returncode == BAD_SETTINGS:
                return error.reason, False
    return f"`ha {' '.join(arguments)}` failed or timed out on every postgres pod", False
