"""The rollout strategy of the Deployments."""

from __future__ import annotations

from cdk8s_plus_33 import k8s

from kube_flask.synth.settings import Settings

__all__ = ["ROLLING_UPDATE", "progress_deadline_s"]

NO_DEADLINE = 2**31 - 1
"""The value of progressDeadlineSeconds with which Kubernetes never reports a rollout as failed."""

# The replacement is ready before the old pod stops, so a rollout never reduces capacity.
ROLLING_UPDATE = k8s.DeploymentStrategy(
    type="RollingUpdate",
    rolling_update=k8s.RollingUpdateDeployment(
        max_surge=k8s.IntOrString.from_number(1), max_unavailable=k8s.IntOrString.from_number(0)
    ),
)


def progress_deadline_s(settings: Settings) -> int | None:
    """Return a rollout's deadline, or None for the default. On a standby site, pods that serve clients stay unready."""
    return NO_DEADLINE if settings.site.name else None
