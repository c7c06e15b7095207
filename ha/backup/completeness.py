"""Decide from a listing of the archive which backups are complete, that is, have all their WAL from this history."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, replace

from ha.backup.archive_position import ArchiveTerm, segment_at
from ha.backup.catalog import Backup, Stanza, unbroken_since
from ha.postgres.wal.wal_names import Segment

__all__ = ["Completeness", "assess"]


@dataclass(frozen=True)
class Completeness:
    """A stanza with only its complete backups, and what else the listing has shown.

    awaited: the backups whose last WAL is still to be archived. first: the Unix time from which point-in-time recovery
    has no gap. has_gap: WAL since the newest backup is missing, so the present state cannot be restored.
    """

    stanza: Stanza
    awaited: tuple[Backup, ...] = ()
    first: int | None = None
    has_gap: bool = False

    @property
    def usable(self) -> tuple[Backup, ...]:
        """The backups that are complete, or will be."""
        return (*self.stanza.backups, *self.awaited)


def assess(stanza: Stanza, listed: Collection[Segment], term: ArchiveTerm, up_to: int) -> Completeness:
    """Judge a stanza's backups. up_to: the last segment that had been archived in order when the listing began."""
    own = [
        one
        for one in listed
        if one.number <= up_to and one == segment_at(one.number, term.before, term.timeline)
    ]
    numbers = {one.number for one in own}

    def has_wal(backup: Backup, last: int) -> bool:
        return numbers.issuperset(range(backup.first, min(last, up_to) + 1))

    usable = replace(stanza, backups=tuple(one for one in stanza.backups if has_wal(one, one.last)))
    return Completeness(
        replace(stanza, backups=tuple(one for one in usable.backups if one.last <= up_to)),
        tuple(one for one in usable.backups if one.last > up_to),
        unbroken_since(usable, own),
        has_gap=usable.newest is not None and not has_wal(usable.newest, up_to),
    )
