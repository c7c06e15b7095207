"""The rollout strategy of the Deployments."""

from __future__ import annotations

from cdk8s_plus_33 import k8s

__all__ = ["ROLLING_UPDATE"]

# The replacement is ready before the old pod stops, so a rollout never reduces capacity.
ROLLING_UPDATE = k8s.DeploymentStrategy(
    type="RollingUpdate",
    rolling_update=k8s.RollingUpdateDeployment(
        max_surge=k8s.IntOrString.from_number(1), max_unavailable=k8s.IntOrString.from_number(0)
    ),
)
