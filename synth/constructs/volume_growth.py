"""The agents' configuration and rights for automatic volume growth (ha/postgres/growth/).

The claim templates keep the initial sizes. Neither Argo CD nor Helm manages the claims, so they see no drift.
"""

from __future__ import annotations

import json

from cdk8s_plus_33 import k8s

from kube_flask.synth.settings import Settings, derived_parameters
from kube_flask.synth.settings.quantity import memory_bytes

__all__ = ["claim_rule", "growth_file"]

MIN_STEP_BYTES = 10 << 30
WAIT_S = 300
"""How long a volume must stay above the threshold, so that a short peak does not enlarge it for good."""


def growth_file(settings: Settings) -> dict[str, str]:
    """Return growth.json if a volume may grow. The agents follow it without a restart."""

    def policy(setting: str, size: str) -> dict[str, object]:
        return {
            "setting": setting,
            "max_bytes": memory_bytes(size),
            "min_step_bytes": MIN_STEP_BYTES,
            "wait_s": WAIT_S,
        }

    volumes = {}
    if size := settings.storage.max_size:
        wal_bytes = derived_parameters.usual_wal_mb(settings) << 20
        volumes["data"] = policy("storage.max_size", size) | {"wal_bytes": wal_bytes}
    if size := settings.backup_max_size:
        volumes["backup"] = policy("backup.max_size", size)
    return {"growth.json": json.dumps(volumes, indent=2) + "\n"} if volumes else {}


def claim_rule(claims: list[str]) -> k8s.PolicyRule:
    """Return the right to change these claims, which admission/volume_growth.py narrows."""
    return k8s.PolicyRule(
        api_groups=[""], resources=["persistentvolumeclaims"], resource_names=claims, verbs=["get", "patch"]
    )
