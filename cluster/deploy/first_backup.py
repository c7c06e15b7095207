"""Decides from `ha status --json` whether `deploy` waits for the first backup to begin, continues, or fails."""

import json
from dataclasses import dataclass
from typing import Any

from cluster.shell import StepFailed

__all__ = ["PATIENCE_S", "Pending", "failure", "pending", "start_error"]

PATIENCE_S = 180.0
"""How long an error must last to fail `deploy`, and how long `deploy` waits for a repository that reports none.

A corrected Secret reaches the pods within two minutes, and the agent then retries within one. A server that never
answers causes an error within two minutes.
"""
REPOSITORY_ERROR = "the backup repository ("
"""How the agents begin an error of the repository."""


@dataclass(frozen=True)
class Pending:
    """The first backup has not begun. Without an `error`, it is merely slow."""

    error: str = ""

    def __str__(self) -> str:
        return "the first backup to begin" + (f": {self.error}" if self.error else "")


def pending(report: str, otherwise: Pending | None = None) -> Pending | None:
    """Return None if the primary has a backup or is making one, and `otherwise` if no instance reports on backups."""
    backup = next((node["backup"] for node in _instances(report) if node.get("backup")), None)
    if backup is None:
        return otherwise
    if backup["last"] is not None:
        return None
    if backup["running"]:
        # The agent reports the error of the last attempt until this one has succeeded.
        return Pending() if backup["error"] else None
    return Pending(backup["error"])


def start_error(report: str) -> str:
    """Return the repository's error for which a cluster without a primary does not start, or ""."""
    instances = _instances(report)
    if any(node.get("role") == "primary" for node in instances):
        return ""
    return next((node["note"] for node in instances if REPOSITORY_ERROR in (node.get("note") or "")), "")


def failure(error: str) -> StepFailed:
    """Return the error with which `deploy` fails."""
    return StepFailed(
        f"the first backup cannot begin: {error}",
        "the manifests are applied, and the instances keep trying; correct that, and run the same command again",
        has_explained=True,
    )


def _instances(report: str) -> list[dict[str, Any]]:
    try:
        return list(json.loads(report)["nodes"])
    except (ValueError, KeyError, TypeError):
        return []
