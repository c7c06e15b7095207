"""Decides from `ha status --json` whether `deploy` waits for the first backup to begin, continues, or fails."""

from dataclasses import dataclass

from kube_flask.base.shell import StepFailed
from kube_flask.installation.ha_report import HaReport

__all__ = ["PATIENCE_S", "READ_S", "SILENT_S", "Pending", "failure", "pending"]

PATIENCE_S = 180.0
"""How long an error must last to fail `deploy`.

A corrected Secret reaches the pods within two minutes, and the agent then retries within one.
"""
SILENT_S = 600.0
"""How long `deploy` waits without an error. pgBackRest tries to connect up to 27 times, for 20 s each."""
READ_S = 30.0
"""How long `deploy` waits for a restarted primary to read a repository that has backups, to report an error."""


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


def pending(report: HaReport, otherwise: Pending | None = None) -> Pending | None:
    """Return None if the primary has a backup or is making one, and `otherwise` if no instance reports on backups."""
    backups = next((instance.backups for instance in report.instances if instance.backups), None)
    if backups is None:
        return otherwise
    return None if backups.has_begun else Pending(backups.error, is_first=not backups.exists)


def failure(error: str) -> StepFailed:
    """Return the error with which `deploy` fails."""
    return StepFailed(
        f"the first backup cannot begin: {error}",
        "the manifests are applied, and the instances keep trying; correct that, and run the same command again",
        has_explained=True,
    )
