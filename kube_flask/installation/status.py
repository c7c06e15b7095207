"""`kube-flask status` on any cluster: the pods, why they do not start, missing objects, and `ha status`."""

import json
import shlex
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

from rich.console import Console

from kube_flask.base.kubectl import Kubectl, KubectlError
from kube_flask.base.shell import Shell, as_step_failure
from kube_flask.installation import absent_pods, inventory, remote_clients, unused_objects
from kube_flask.installation.diagnosis import COMPONENT, KINDS, Problem, diagnose, needs_events
from kube_flask.installation.held_rollout import held_rollouts
from kube_flask.installation.installation import CONFIG_MAP, STATEFUL_SET, Installation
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
]

BAD_SETTINGS = 2
"""The exit code of `ha` if the settings rule a command out. All pods share them, so no other pod need be tried."""
HA_STATUS_S = 30
OPTIONAL_KINDS = "cronjobs,networkpolicies,poddisruptionbudgets,roles,rolebindings"
"""The kinds that the status also checks if the user may list them."""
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
    kubectl, instances = installation.kubectl(shell, log_output=False), installation.selector(STATEFUL_SET)
    say = partial(console.print, markup=False, soft_wrap=True)
    say(str(installation))
    with ThreadPoolExecutor() as threads:
        of_agents = threads.submit(ha_status, kubectl, instances)
        of_kubernetes = threads.submit(problems, installation, shell)
        with as_step_failure(installation.cluster):
            say(kubectl.run("get", "pods", installation.selector(), *POD_TABLE).strip() or "no pods")
        table, healthy = of_agents.result()
        say(typed(table))
        found = of_kubernetes.result()
    unready = [problem for problem in found if problem.what.startswith(inventory.NO_READY_POD)]
    if unready and is_standby_site(kubectl, instances):
        found = [problem for problem in found if problem not in unready]
    for problem in found:
        say(paragraph(problem))
    return 0 if healthy and is_sound(found) else 1


def problems(installation: Installation, shell: Shell) -> list[Problem]:
    """Return held rollouts, missing and unused objects, unprotected clients and failed starts. Raises StepFailed."""
    kubectl, command = installation.kubectl(shell, log_output=False), installation.kubectl_command
    with as_step_failure(installation.cluster), ThreadPoolExecutor() as threads:
        # Each kind is listed once for all checks, because a kubectl takes 0.1 s of CPU before its first request.
        config = threads.submit(
            kubectl.get, "configmap", installation.named(CONFIG_MAP), "--ignore-not-found"
        )
        optional = threads.submit(unused_objects.readable, kubectl, OPTIONAL_KINDS, installation.selector())
        required = kubectl.get(f"services,{KINDS}", installation.selector())["items"]
        remote = threads.submit(remote_clients.check, installation, kubectl, required)
        unused, absent = (
            threads.submit(check, installation, kubectl, config.result(), [*required, *optional.result()])
            for check in (unused_objects.check, inventory.check)
        )
        objects = [item for item in required if item["kind"] != "Service"]
        instances = [item for item in objects if item["metadata"]["labels"].get(COMPONENT) == STATEFUL_SET]
        no_pod = absent_pods.check(kubectl, instances, command)
        failed_starts = absent_pods.merge(_diagnose(installation, kubectl, objects), no_pod)
        held = held_rollouts(instances, command)
        # The command that corrects a failed start comes last, where the user looks for it.
        return [*unused.result(), *held, *absent.result(), *remote.result(), *failed_starts]


def start_problems(installation: Installation, shell: Shell) -> list[Problem]:
    """Return why pods do not start. Raises StepFailed."""
    kubectl = installation.kubectl(shell, log_output=False)
    with as_step_failure(installation.cluster):
        return _diagnose(installation, kubectl, kubectl.get(KINDS, installation.selector())["items"])


def _diagnose(installation: Installation, kubectl: Kubectl, objects: list[dict[str, Any]]) -> list[Problem]:
    events = kubectl.get("events", "--sort-by=.lastTimestamp")["items"] if needs_events(objects) else []
    command = shlex.join(["kubectl", *installation.program[1:]])
    return diagnose(objects, events, command, installation.namespace)


def is_standby_site(kubectl: Kubectl, selector: str) -> bool:
    """Return whether the selected pods are a standby site, whose poolers and applications are never ready."""
    return site_phase(kubectl, selector) == "standby"


def site_phase(kubectl: Kubectl, selector: str) -> str | None:
    """Return the phase of the selected pods' site, which is "" for a restored copy, or None if no pod reports one."""
    # `ha site` fails without the setting `site`.
    output, has_site = _ha(kubectl, selector, "site", "status")
    state = site_state(output) if has_site else {}
    # The phase is also empty if no agent answers, or if a new site has not read the repository yet.
    return state.get("phase") or ("" if state.get("is_inert") or state.get("primary") else None)


def site_state(output: str) -> dict[str, Any]:
    """Return the JSON that `ha site` has printed, or {}. Log lines may come with it."""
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
