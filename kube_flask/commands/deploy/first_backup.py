"""Decides from `ha status --json` whether `deploy` waits for the first backup to begin, continues, or fails."""

import json
from dataclasses import dataclass
from typing import Any

from kube_flask.base.shell import StepFailed

__all__ = ["PATIENCE_S", "READ_S", "SILENT_S", "Pending", "failure", "pending", "start_error"]

PATIENCE_S = 180.0
"""How long an error must last to fail `deploy`.

A corrected Secret reaches the pods within two minutes, and the agent then retries within one.
"""
SILENT_S = 600.0
"""How long `deploy` waits without an error. pgBackRest tries to connect up to 27 times, for 20 s each."""
READ_S = 30.0
"""How long `deploy` waits for a restarted primary to read a repository that has backups, to report an error."""
REPOSITORY_ERROR = "the backup repository ("
"""How the agents begin an error of the repository."""


@dataclass(frozen=True)
class Pending:
    """The first backup has not begun. Without an `error`, it is merely slow.

    is_first: false if backups exist, and the primary merely has not read the repository since its start.
    """

    error: str = ""
    is_first: bool = True

    def __str__(self) -> str:
        what = "the first backup to begin" if self.is_first else "the primary to read the backup repository"
        return what + (f": {self.error}" if self.error else "")


def pending(report: str, otherwise: Pending | None = None) -> Pending | None:
    """Return None if the primary has a backup or is making one, and `otherwise` if no instance reports on backups."""
    backup = next((node["backup"] for node in _instances(report) if node.get("backup")), None)
    if backup is None:
        return otherwise
    if backup["last"] is not None or backup["running"]:
        return None
    return Pending(backup["error"], is_first=not backup.get("exists"))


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
