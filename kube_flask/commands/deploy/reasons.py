"""Decides from the agents' report why `deploy` waits, and whether waiting can help."""

import textwrap
from dataclasses import dataclass

from kube_flask.installation.ha_report import HaReport

__all__ = ["Reason", "why_no_login", "why_unhealthy"]

WIDTH = 160
EMPTY_VOLUMES = "the volumes are empty"
HAS_BACKUPS = f"{EMPTY_VOLUMES}, but the backup repository has backups"
RESTORE_FAILED, NEXT_ATTEMPT = "the restore failed", "again; the last attempt failed"
CANNOT_SHRINK = "cannot shrink to one instance"


@dataclass(frozen=True)
class Reason:
    """Why the database is not ready. Without a flag, it is merely slow.

    Attributes:
        is_error: an agent fails and keeps trying. That ends by itself only if its cause was just corrected.
        is_retry: an agent is trying again after an error, which can take hours if it succeeds.
        needs_person: only a person's decision can end the wait.
        lacks_data: the instances have failed to create their first data, so replacing their pods loses nothing.

    """

    text: str
    is_error: bool = False
    is_retry: bool = False
    needs_person: bool = False
    lacks_data: bool = False

    def __str__(self) -> str:
        return self.text if self.is_error or self.needs_person else textwrap.shorten(self.text, WIDTH)


def why_unhealthy(report: HaReport) -> Reason | None:
    """Return the problem that explains the others, or None if there is none that clients do not cause."""
    if not report.problems:
        return None
    for problem in report.problems:
        if CANNOT_SHRINK in problem:
            return Reason(problem, needs_person=True)
    notes = [
        (instance, f"{instance.name}: {instance.note}") for instance in report.instances if instance.note
    ]
    for _, note in notes if report.primary is None else ():
        if HAS_BACKUPS in note:
            return Reason(note, needs_person=True, lacks_data=True)
        if NEXT_ATTEMPT in note:
            return Reason(note, is_retry=True)
        if EMPTY_VOLUMES in note or RESTORE_FAILED in note:
            return Reason(note, is_error=True, lacks_data=True)
    # An instance that is starting restores, clones or recovers. The others wait for it.
    working = [note for instance, note in notes if instance.role == "starting"]
    waiting = [note for _, note in notes if report.primary is None]
    return Reason([*working, *waiting, *report.problems][0])


def why_no_login(report: HaReport, digest: str) -> Reason | None:
    """Return why a declared role cannot log in to a healthy cluster. digest: that of the applied databases.json."""
    pending = report.primary.pending if report.primary else None
    # A primary that is full or read-only may never finish, and the problem is shown as a warning.
    if pending is None or report.by_clients:
        return None
    if pending.settings != digest:
        return Reason(": ".join(["the primary is applying the roles and databases", *pending.obstacles[:1]]))
    return Reason(pending.obstacles[0], is_error=True) if pending.obstacles else None
