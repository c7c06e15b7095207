"""Decide from a listing of the archive which backups are complete, that is, have all their WAL from this history."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from ha.backup.catalog import Backup, Stanza
from ha.backup.lineage import began

__all__ = ["Completeness", "assess", "recovery_window", "unbroken_since"]

DAY_S = 86400


@dataclass(frozen=True)
class Completeness:
    """A stanza with only its complete backups, and what else the listing has shown.

    awaited: the backups whose last WAL is still to be archived. first: the Unix time from which point-in-time recovery
    has no gap. has_gap: WAL since the newest backup is missing, so the present state cannot be restored. stored: all
    backups, also the unusable ones. lost: the labels of those that lack WAL of their own.
    """

    stanza: Stanza
    awaited: tuple[Backup, ...] = ()
    first: int | None = None
    has_gap: bool = False
    stored: tuple[Backup, ...] = ()
    lost: frozenset[str] = frozenset()

    @property
    def usable(self) -> tuple[Backup, ...]:
        """The backups that are complete, or will be."""
        return (*self.stanza.backups, *self.awaited)

    @property
    def has_base(self) -> bool:
        """Whether the full backup is usable on which pgBackRest would base an incremental one."""
        return Stanza("", self.stored).newest_full in self.usable


def assess(stanza: Stanza, runs: Sequence[range], up_to: int, *, is_lost: bool = False) -> Completeness:
    """Judge a stanza's backups by the archived runs of segments, oldest first.

    up_to: the last segment that had been archived in order when the listing began.
    is_lost: the segment after it is gone, so archiving will leave a gap.
    """

    def has_wal(backup: Backup, last: int) -> bool:
        last = min(last, up_to)
        return backup.first > last or any(backup.first in run and last in run for run in runs)

    # A bucket's expiry rule deletes a full backup's files together with its WAL, and leaves pgBackRest's list as it is.
    lost = frozenset(one.label for one in stanza.backups if not has_wal(one, one.last))
    kept = (one for one in stanza.backups if lost.isdisjoint((one.label, one.label.partition("_")[0])))
    usable = replace(stanza, backups=tuple(kept))
    return Completeness(
        replace(stanza, backups=tuple(one for one in usable.backups if one.last <= up_to)),
        tuple(one for one in usable.backups if one.last > up_to),
        unbroken_since(usable, runs, is_pending=not is_lost and any(up_to in run for run in runs)),
        has_gap=usable.newest is not None and not has_wal(usable.newest, up_to),
        stored=stanza.backups,
        lost=lost,
    )


def unbroken_since(stanza: Stanza, runs: Sequence[range], *, is_pending: bool = False) -> int | None:
    """Return the end time of the oldest backup after which the archive has no gap, or None without a backup.

    The newest backup always qualifies, even if its WAL is not archived yet.
    is_pending: the WAL after the last run is a backlog, not a gap.
    """
    if stanza.newest is None:
        return None
    goes_on = bool(runs) and (is_pending or stanza.newest.first <= runs[-1].stop)
    first = min(runs[-1].start, stanza.newest.first) if goes_on else stanza.newest.first
    return min(backup.ended for backup in stanza.backups if backup.first >= first)


def recovery_window(
    listing: Completeness, keep_d: int, now: float, *, is_broken: bool
) -> dict[str, int | bool | None]:
    """Return `from` which Unix time every later one can be restored, and whether that is `short` of `keep_d`.

    A young lineage is short only if it has a backup from before its window. An old one may have lost such backups
    altogether, for example to a bucket's expiry rule. A lineage gets one day for its first backup.
    """
    is_unbroken = bool(listing.stanza.backups) and not (is_broken or listing.has_gap)
    start, wanted = listing.first if is_unbroken else None, now - keep_d * DAY_S
    begins = now if start is None else start
    has_lost = any(one.ended < begins for one in listing.stored if one not in listing.awaited)
    born = began(listing.stanza.lineage)
    is_old = born is not None and born.timestamp() + DAY_S < wanted
    return {"from": start, "short": begins > wanted and (has_lost or is_old)}
