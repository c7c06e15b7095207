"""The ways in which a restore fails, and how the output of PostgreSQL and pgBackRest shows them."""

from __future__ import annotations

from ha.backup.recovery_target import RecoveryPoint
from ha.backup.restore.wal_gaps import Gap
from ha.base.process import CommandFailed
from ha.postgres.wal.wal_names import Segment

__all__ = [
    "ENDS_OF_WAL",
    "NOT_FETCHED",
    "DamagedBackup",
    "EndsAtGap",
    "ReplayFailed",
    "Unreachable",
    "is_for_an_older_one",
]

TOO_EARLY = "recovery ended before configured recovery target was reached"
USELESS = (
    "WAL ends before end of online backup",
    "WAL ends before consistent recovery point",
    "requested recovery stop point is before consistent recovery point",
    "is not a child of this server's history",
    "which is before backup lsn",
)
"""The errors of PostgreSQL and pgBackRest for a backup that ends on an abandoned branch or after the target."""
ENDS_OF_WAL = (
    TOO_EARLY,
    *USELESS[:2],
    "could not locate required checkpoint",
    "could not find redo location",
)
"""The errors of a replay that lacks WAL."""
NOT_FETCHED = "could not restore file"


class Unreachable(RuntimeError):
    """The recovery target cannot be reached. The message says which targets can."""


class EndsAtGap(Unreachable):
    """The replay of a backup cannot get past a missing or damaged WAL segment."""

    def __init__(self, gap: Gap) -> None:
        super().__init__(str(gap))
        self.gap = gap


class DamagedBackup(Unreachable):
    """A file that a backup needs is missing or damaged."""


class ReplayFailed(CommandFailed):
    """PostgreSQL has exited during the replay. `requested` is the segment that it has requested last, if any."""

    def __init__(self, cause: CommandFailed, requested: Segment | None) -> None:
        super().__init__([cause.program, *cause.arguments], cause.code, cause.output)
        self.requested = requested


def is_for_an_older_one(output: str, wanted: RecoveryPoint) -> bool:
    """Return whether a replay that failed with this output may succeed from an older backup."""
    return any(words in output for words in USELESS) or (bool(wanted.name) and TOO_EARLY in output)
