"""Decide whether a primary may write a lineage: it must own it, and its WAL must continue what is archived there.

Positions alone do not show that. Volumes that come back from a snapshot write the same timelines and segment numbers
a second time, with other content. Each function returns the reason for a new lineage, or None.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from pathlib import Path

from ha.backup.catalog import Stanza, newest_history
from ha.backup.identity.copy_or_replacement import Installation, Standing
from ha.backup.pgbackrest import PgBackRest
from ha.backup.wal_archiving.archive_position import ArchiveTerm, segment_at
from ha.postgres.wal.wal_names import SEGMENT_BYTES, Segment, ancestors, history_name

__all__ = ["why_not_continued", "why_not_owned", "why_past_the_end", "why_superseded"]


def why_not_owned(me: Installation, owner: str | None, stanza: Stanza, *, has_site: bool) -> str | None:
    """Return why the lineage belongs to another installation. owner: the ID that the database has for it, if any."""
    if owner == me.id:
        return None
    if me.standing is not Standing.ORIGINAL and (owner or me.source or me.is_inert):
        return f"it belongs to {me.source or 'the source of this data'}"
    # Older releases record no owner. After a switch, a lineage's backups name the other site.
    if not has_site and stanza.installation not in ("", me.place.name):
        return f"its backups are those of {stanza.installation}"
    return None


def why_superseded(me: Installation, lineage: str, stanzas: Iterable[Stanza]) -> str | None:
    """Return why the installation has already gone on from this lineage. A standby site follows the later one."""
    later = [one for one in stanzas if lineage in one.continues and one.owner and one.owner.id == me.id]
    return f"this installation has since written {later[-1].lineage}" if later else None


def _end_of(timeline: int, term: ArchiveTerm) -> int:
    """Return the LSN up to which the primary had that timeline's WAL when its epoch began; 0 for another history's."""
    ends = {each.timeline: each.until for each in term.before} | {term.timeline: term.begun}
    return ends.get(timeline, 0)


def why_past_the_end(stanza: Stanza, newest_timeline: int, term: ArchiveTerm) -> str | None:
    """Return why the stanza has something that a new primary never had. Its backups must be those of `sound`."""
    if newest_timeline and not _end_of(newest_timeline, term):
        return f"it has the timeline {newest_timeline}, which this data never reached"
    if stanza.last and _end_of(stanza.last.timeline, term) <= stanza.last.number * SEGMENT_BYTES:
        return f"it has the WAL segment {stanza.last.name}, which this data never reached"
    for backup in stanza.backups:
        if backup.timeline >= term.timeline and backup.stop > _end_of(backup.timeline, term):
            return f"its backup {backup.label} is newer than this data"
    return None


def why_not_continued(tool: PgBackRest, stanza: Stanza, term: ArchiveTerm, wal: Path) -> str | None:
    """Return why the archive is no prefix of a new primary's WAL. Raises CommandFailed, OSError and ValueError."""
    if not stanza.archive:
        return None
    timeline = newest_history(tool.names(stanza))
    if why := why_past_the_end(stanza, timeline, term):
        return why
    own = wal / history_name(timeline)
    if timeline and own.exists() and ancestors(own.read_text()) != tool.ancestors(stanza, timeline):
        return f"its timeline {timeline} begins elsewhere than that of this data"
    if stanza.last and not _is_own(stanza.last, tool.checksum(stanza, stanza.last), term, wal):
        return f"its WAL segment {stanza.last.name} differs from that of this data"
    return None


def _is_own(last: Segment, checksum: str, term: ArchiveTerm, wal: Path) -> bool:
    """Return whether the archive's last segment, given by its SHA-1, has only WAL that is in the folder `wal` too.

    The next timeline may begin within that segment in two cases. A primary has failed in the middle of the segment's
    last record, and its successor has the same file. Or a site has retired, and archived the segment with zeros from
    that point on.
    """
    length = min(_end_of(last.timeline, term) - last.number * SEGMENT_BYTES, SEGMENT_BYTES)
    same_name = _checksum(wal / last.name, SEGMENT_BYTES)
    if length == SEGMENT_BYTES:
        # An instance that was cloned later has no such file.
        return same_name in (checksum, None)
    next_timeline = wal / segment_at(last.number, term.before, term.timeline).name
    return checksum in (same_name, _checksum(next_timeline, length))


def _checksum(file: Path, length: int) -> str | None:
    """Return the SHA-1 of a segment with zeros after `length` bytes, or None if there is no such file."""
    try:
        content = file.read_bytes()[:length]
    except FileNotFoundError:
        return None
    return hashlib.sha1(content.ljust(SEGMENT_BYTES, b"\0"), usedforsecurity=False).hexdigest()
