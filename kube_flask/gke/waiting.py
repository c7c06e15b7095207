"""Checks the Kubernetes version of a GKE cluster."""

import json
import re
from typing import Any

from kube_flask.base.shell import Shell, StepFailed, as_step_failure
from kube_flask.gke.settings import GkeSettings

OLDEST_KUBERNETES = "1.33.1-gke.1779000"
"""The oldest GKE version that supports the load balancer class of the preset `gke`.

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
