"""Archive a stopped primary's last WAL when its lineage ends, so that a restore of that lineage has every write.

The last segment is incomplete. If the data ran as primary again, it would continue that segment, and the repository
would refuse the complete one. The agent would then have to begin a new lineage.
"""

from __future__ import annotations

from pathlib import Path

from ha.backup.pgbackrest import PgBackRest
from ha.backup.wal_archiving.archive_position import histories, segment_at
from ha.backup.wal_archiving.archiving import ArchivePosition
from ha.postgres.wal.wal_names import segment_of

__all__ = ["archive_last_wal", "unarchived_files"]


def unarchived_files(archive: ArchivePosition, data: Path, wal_end: int) -> list[Path]:
    """Return the files that the archive lacks, in order, up to the segment in which the WAL ends."""
    term, last, wal = archive.term, archive.archived, data / "pg_wal"
    numbers = range(last.number + 1, segment_of(wal_end - 1) + 1)
    # A missing history file can be derived from the newest one, which lists all earlier timelines.
    named = [wal / name for name in histories(last.timeline, term.before, term.timeline)]
    segments = [wal / segment_at(number, term.before, term.timeline).name for number in numbers]
    return [*filter(Path.exists, named), *segments]


def archive_last_wal(tool: PgBackRest, archive: ArchivePosition, old_data: Path, wal_end: int) -> None:
    """Push all files that the archive lacks. Raises CommandFailed, SettingsError and OSError."""
    # This configuration names no PGDATA, whose version pgBackRest would compare with the stanza's.
    tool.configure_reader()
    for file in unarchived_files(archive, old_data, wal_end):
        tool.push(archive.lineage, file)
