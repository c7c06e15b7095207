"""Waits for the load balancer and the application on GKE, and meanwhile shows why pods are not running."""

import json
import re
import shlex
from collections.abc import Callable, Iterator, Mapping
from typing import Any

from cluster.gke.settings import GkeSettings
from cluster.kind import apply
from cluster.shell import Shell, StepFailed, as_step_failure
from cluster.waiting import attempts

OLDEST_KUBERNETES = "1.33.1-gke.1779000"
"""The oldest GKE version that supports the load balancer class in the manifests.

Source: docs.cloud.google.com, LoadBalancer Service parameters. The manifests in dist/ need Kubernetes 1.33.1 anyway.
"""
KUBECTL_TIMEOUT_S = 120.0
POLL_S = 2.0
SHOW_EVERY_S = 15.0
STARTING = frozenset({"ContainerCreating", "PodInitializing"})
"""The waiting reasons of a container that is starting normally."""
VOLUME_TROUBLES = frozenset({"ProvisioningFailed", "FailedAttachVolume", "FailedMount"})
"""Volume problems that appear only as events, such as an exceeded disk quota."""
FATAL = re.compile(r"no match for platform|InvalidImageName|keeps crashing")
"""Problems that waiting will not fix."""


def numbers(version: str) -> list[int]:
    """Return all numbers in a version string, including GKE's own patch number."""
    return [int(number) for number in re.findall(r"\d+", version)]


def _query(shell: Shell, s: GkeSettings, *arguments: str) -> Any:
    """Run kubectl and return its parsed JSON output. Raises StepFailed."""
    with as_step_failure("kubectl failed"):
        output = shell.kubectl(s.kubectl).run(*arguments, "--output=json", timeout_s=KUBECTL_TIMEOUT_S)
    return json.loads(output)


def check_version(shell: Shell, s: GkeSettings) -> str:
    """Query the cluster's Kubernetes version. Raises StepFailed if it is unreachable or too old."""
    version = str(_query(shell, s, "version")["serverVersion"]["gitVersion"])
    if numbers(version) < numbers(OLDEST_KUBERNETES):
        raise StepFailed(
            f"{s.description} runs Kubernetes {version}; the manifests need {OLDEST_KUBERNETES} or newer",
            s.command_line("down") + "; then up with --channel rapid",
        )
    return f"Kubernetes {version}, context {s.context}"


def reasons(found: Mapping[str, Any]) -> Iterator[str]:
    """Yield the reasons why pods are not running, from a list of pods, claims and events."""
    items = found["items"]
    pending = [it["metadata"]["name"] for it in items if it.get("status", {}).get("phase") == "Pending"]
    for item in items:
        name = (item.get("involvedObject") or item["metadata"])["name"]
        if item["kind"] == "Pod":
            yield from _reasons(name, item["status"])
        if item.get("reason") in VOLUME_TROUBLES and name in pending:
            yield f"{name}: {item['reason']}: {item['message']}"


def _reasons(pod: str, status: Mapping[str, Any]) -> Iterator[str]:
    for condition in status.get("conditions", ()):
        if (condition["type"], condition["status"]) == ("PodScheduled", "False"):
            yield f"{pod} is Pending: {condition.get('message', condition.get('reason'))}"
    for container in (*status.get("initContainerStatuses", ()), *status.get("containerStatuses", ())):
        waits = container.get("state", {}).get("waiting", {})
        if container.get("restartCount", 0) > apply.MAX_RESTARTS and waits:
            yield f"{pod} keeps crashing"
        elif waits.get("reason", "ContainerCreating") not in STARTING:
            yield f"{pod}: {waits['reason']}: {waits.get('message', '')}".rstrip(": ")


def _wait(shell: Shell, s: GkeSettings, check: Callable[[], str | None], timeout_s: float) -> None:
    """Poll until `check` reports no problem. Raises StepFailed on a timeout or a problem that will not go away."""
    namespace = f"--namespace={s.namespace}"
    shown, shown_at, failure = "", 0.0, ""
    for elapsed in attempts(timeout_s, POLL_S):
        if not (problem := check()):
            return
        objects = _query(shell, s, namespace, "get", "pods,persistentvolumeclaims,events")
        why = "; ".join(dict.fromkeys(reasons(objects)))
        if why != shown or elapsed - shown_at > SHOW_EVERY_S:
            shown, shown_at = why, elapsed
            shell.say(why or problem)
        failure = f"not ready after {elapsed:.0f} s: {why or problem}"
        if FATAL.search(why):
            break
    kubectl = shell.kubectl((*s.kubectl, namespace))
    kubectl.try_run("logs", "--selector=app.kubernetes.io/part-of=kube-flask", "--prefix")
    kubectl.try_run("get", "pods")
    raise StepFailed(failure, shlex.join(kubectl.command("describe", "pods,services")))


def application_url(shell: Shell, s: GkeSettings) -> str | None:
    """Return the application's URL, or None while its load balancer has no address. Raises StepFailed."""
    service = _query(shell, s, "get", "service", "todo", f"--namespace={s.namespace}")
    ingress = (service.get("status", {}).get("loadBalancer", {}).get("ingress") or [{}])[0]
    host, port = ingress.get("ip") or ingress.get("hostname"), service["spec"]["ports"][0]["port"]
    return f"http://{host}{'' if port == 80 else f':{port}'}" if host else None


def wait_for_load_balancer(shell: Shell, s: GkeSettings) -> str:
    """Wait until the load balancer has an address, and return its URL. Raises StepFailed."""
    problem = "the load balancer has no address"
    _wait(shell, s, lambda: None if application_url(shell, s) else problem, s.balancer_timeout_s)
    return application_url(shell, s) or ""


def wait_for_application(shell: Shell, s: GkeSettings) -> str:
    """Wait until a todo can be written and read back, then delete that todo. Raises StepFailed."""
    url = wait_for_load_balancer(shell, s)
    _wait(shell, s, lambda: apply.rollout(shell, s) or apply.round_trip(url), s.ready_timeout_s)
    return f"a todo was written and read back at {url}"
