"""Waits for the load balancer and the application on GKE."""

import json
import re
import shlex
from typing import Any

from cluster import up_readiness
from cluster.deploy.readiness import wait_until
from cluster.gke.settings import GkeSettings
from cluster.shell import Shell, StepFailed, as_step_failure

OLDEST_KUBERNETES = "1.33.1-gke.1779000"
"""The oldest GKE version that supports the load balancer class in the manifests.

Source: docs.cloud.google.com, LoadBalancer Service parameters. The manifests in dist/ need Kubernetes 1.33.1 anyway.
"""
KUBECTL_TIMEOUT_S = 120.0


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


def application_url(shell: Shell, s: GkeSettings) -> str | None:
    """Return the application's URL, or None while its load balancer has no address. Raises StepFailed."""
    service = _query(shell, s, "get", "service", "todo", f"--namespace={s.namespace}")
    ingress = (service.get("status", {}).get("loadBalancer", {}).get("ingress") or [{}])[0]
    host, port = ingress.get("ip") or ingress.get("hostname"), service["spec"]["ports"][0]["port"]
    return f"http://{host}{'' if port == 80 else f':{port}'}" if host else None


def wait_for_load_balancer(shell: Shell, s: GkeSettings) -> str:
    """Wait until the load balancer has an address, and return its URL. Raises StepFailed."""
    wait_until(
        shell,
        up_readiness.installation(s),
        lambda: "" if application_url(shell, s) else "the load balancer's address",
        s.balancer_timeout_s,
        shlex.join([*s.namespaced_kubectl, "describe", "service", "todo"]),
    )
    return application_url(shell, s) or ""


def wait_for_application(shell: Shell, s: GkeSettings) -> str:
    """Wait until a todo can be written and read back, then delete that todo. Raises StepFailed."""
    return up_readiness.wait(shell, s, wait_for_load_balancer(shell, s))
