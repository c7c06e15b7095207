"""Choose the backup that a restore, a clone or a standby site's copy tries next."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from ha.backup.catalog import Backup, Span
from ha.backup.recovery_target import RecoveryPoint
from ha.backup.restore.wal_gaps import Gap

__all__ = ["Choice", "after_failure", "for_a_clone", "intact_first", "newest_intact", "with_older"]


@dataclass(frozen=True)
class Choice:
    """The backups that are left to try, the best first.

    gap: the last one that a replay has met before its target. is_complete: the oldest backups have been listed too.
    lacks_point: the target is a restore point that has not been searched for.
    """

    left: tuple[Backup, ...]
    tried: frozenset[Backup] = frozenset()
    gap: Gap | None = None
    is_complete: bool = False
    lacks_point: bool = False

    @property
    def needs_point(self) -> bool:
        """Whether a search for the restore point can spare the restore of some backups."""
        return self.lacks_point and len(self.left) > 1

    @property
    def needs_older(self) -> bool:
        """Whether to list the oldest backups now. They would not get past a gap either."""
        return not (self.left or self.is_complete or self.gap)


def intact_first(chosen: Sequence[Backup], spans: Sequence[Span]) -> list[Backup]:
    """Move the backups with corrupt pages behind the older ones from which the same WAL can be replayed."""
    span_of = {backup: number for number, span in enumerate(spans) for backup in span.backups}
    return sorted(chosen, key=lambda backup: (-span_of.get(backup, 0), backup.damaged))


def for_a_clone(spans: Sequence[Span]) -> tuple[Backup, ...]:
    """Return the backups without checksum errors after which the WAL archive has no gap, the newest first."""
    return tuple(one for one in reversed(spans[-1].backups) if not one.damaged) if spans else ()


def newest_intact(spans: Sequence[Span]) -> Backup | None:
    """Return the backup that a clone tries first."""
    return next(iter(for_a_clone(spans)), None)


def after_failure(choice: Choice, gap: Gap | None = None, wanted: RecoveryPoint | None = None) -> Choice:
    """Return what is left once the first backup has failed. gap: where its replay to `wanted` has ended."""
    # A restore point that has not been searched for may lie before the gap.
    if gap is None or choice.lacks_point or (wanted and gap.follows(wanted)):
        gap = choice.gap
    left = tuple(one for one in choice.left[1:] if not gap or one.first > gap.number)
    return replace(choice, left=left, tried=choice.tried | {choice.left[0]}, gap=gap)


def with_older(choice: Choice, backups: Sequence[Backup]) -> Choice:
    """Return the choice among these backups, which reach back to the oldest one."""
    return replace(choice, left=tuple(one for one in backups if one not in choice.tried), is_complete=True)
