"""Find the missing or damaged WAL segment at which a replay ends, and the last time before it that can be restored.

PostgreSQL takes either for the end of the archive, and reports success if it has no recovery target.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from functools import cached_property

from ha.backup.catalog import Span, Stanza, first_needed, sound, spans
from ha.backup.recovery_target import RecoveryPoint
from ha.backup.restore.archive_folders import ArchiveFolders
from ha.backup.restore.archive_reader import ArchiveReader
from ha.backup.wal_runs import runs
from ha.postgres.wal.wal_names import Ancestor, Segment, history_name, segment_of

__all__ = ["Gap", "WalGaps", "archive_end"]


@dataclass(frozen=True)
class Gap:
    """The first segment that cannot be replayed. `reachable` is None if no backup is complete before it.

    file: the segment's name, or that of its timeline's history file if that is what the archive lacks.
    """

    lineage: str
    number: int
    file: str
    reachable: datetime | None

    def __str__(self) -> str:
        what = f"the WAL of {self.lineage} has a gap: {self.file} is missing or damaged"
        if self.reachable is None:
            return f"{what}, and no backup is complete before it"
        at = RecoveryPoint(self.reachable).spoken
        return f"{what}. The last reachable time is {at}; to do without all later writes, use it as --at or restore.at"

    def follows(self, wanted: RecoveryPoint) -> bool:
        """Return whether the target is a time that needs no WAL from this gap on."""
        return bool(wanted.at and self.reachable and wanted.at <= self.reachable)


def archive_end(last: Segment, before: Sequence[Ancestor], timeline: int) -> int:
    """Return the number of the last archived segment that a replay to `timeline`, with these ancestors, must read."""
    if last.timeline >= timeline or not before:
        return last.number
    fork = next((one for one in before if one.timeline >= last.timeline), before[-1])
    return min(last.number, segment_of(fork.until) - 1)


class WalGaps:
    """Checks one stanza up to the end that it had when it was read. Methods raise CommandFailed and OSError."""

    def __init__(self, tool: ArchiveReader, stanza: Stanza) -> None:
        self._tool, self._stanza = tool, stanza

    @cached_property
    def _folders(self) -> ArchiveFolders:
        return self._tool.archive_folders(self._stanza)

    @cached_property
    def _end(self) -> int:
        last = self._stanza.last
        listed = archive_end(last, self._folders.before, self._folders.timeline) if last else -1
        return max(listed, self._folders.written)

    def after(self, span: Span) -> Gap | None:
        """Return the gap that the listing shows between a span and the end of the archive."""
        last = self._stanza.last
        if last is None or not span.wal or (number := span.wal[-1].number) >= last.number:
            return None
        return self._gap(number + 1) if number < self._end else None

    def short_of_end(self, ended: Ancestor) -> Gap | None:
        """Return the gap if a replay to `latest` has ended at this position, and the WAL goes on."""
        last, number = self._stanza.last, segment_of(ended.until)
        # A replay stays on an earlier timeline if the history file of a later one is missing.
        if last is None or (
            number > max(last.number, self._folders.written) and ended.timeline >= last.timeline
        ):
            return None
        # The record at which the replay has ended may continue in the next segment.
        gap = self._first_unusable(number, number + 1)
        return gap or (self._gap(number) if number < self._end or ended.timeline < last.timeline else None)

    def at_request(self, requested: Segment) -> Gap | None:
        """Return the gap that has ended a replay whose last request was for this segment."""
        listed = self._listed(requested.number)
        if listed and listed.timeline > max(requested.timeline, self._folders.timeline):
            return self._gap(requested.number)
        gap = self._first_unusable(requested.number)
        # A damaged record may begin in the segment before.
        return gap or (self._gap(requested.number - 1) if self._is_damaged(requested.number - 1) else None)

    def is_damaged(self, segment: Segment) -> bool:
        """Return whether the archive lists the segment, but has other content than was archived."""
        file = self._folders.file(segment)
        return file is not None and not self._tool.is_intact(file.path)

    def damaged_from(self, number: int) -> Segment | None:
        """Return this segment or the next one if it is damaged. A replay that has fetched this one stops there."""
        return next((self._listed(one) for one in (number, number + 1) if self._is_damaged(one)), None)

    def _is_damaged(self, number: int) -> bool:
        segment = self._listed(number)
        return segment is not None and self.is_damaged(segment)

    def _listed(self, number: int) -> Segment | None:
        found = (run for run in runs(self._folders.between(number, number)) if number in run.numbers)
        return next((run[number - run.numbers.start] for run in found), None)

    def _first_unusable(self, *numbers: int) -> Gap | None:
        unusable = (
            one for one in numbers if one <= self._end and (not self._listed(one) or self._is_damaged(one))
        )
        return next(map(self._gap, unusable), None)

    def _gap(self, number: int) -> Gap:
        folders, stanza = self._folders, self._stanza
        usable = sound(stanza, folders.before, folders.timeline) if folders.timeline else stanza
        usable = replace(usable, backups=tuple(one for one in usable.backups if one.last < number))
        found = spans(usable, folders.between(first_needed(usable, RecoveryPoint()), number))
        near = self._listed(number) or self._listed(number - 1) or self._listed(number + 1)
        timeline = near.timeline if near else max(folders.timeline, 1)
        known = max(folders.timeline, *(one.timeline for one in usable.backups), 0)
        file = history_name(timeline) if 0 < known < timeline else Segment(number, timeline).name
        if not found:
            return Gap(stanza.lineage, number, file, None)
        before = replace(found[-1], wal=found[-1].wal[: number - found[-1].wal[0].number])
        return Gap(
            stanza.lineage, number, file, replace(before, ends=self._tool.end_of(folders, before)).last_time
        )
