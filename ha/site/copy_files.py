"""Read from a copy's own files how far it has come. This needs neither PostgreSQL nor the backup repository.

The functions raise CommandFailed, OSError and ValueError.
"""

from __future__ import annotations

import shlex
from datetime import datetime
from pathlib import Path

from ha.backup.catalog import committed, search_distances
from ha.base.process import run
from ha.postgres.data_directory import read_control
from ha.postgres.version import activate, major_of
from ha.postgres.wal.wal_end import end_of_wal
from ha.postgres.wal.wal_names import SEGMENT_BYTES, parse_lsn, segment_named

__all__ = ["checkpoint", "is_consistent", "last_commit", "wal_end"]

DUMP_S = 30.0


def checkpoint(copy: Path) -> int:
    """Return the LSN of the copy's latest checkpoint record."""
    return parse_lsn(read_control(copy)["Latest checkpoint location"])


def is_consistent(copy: Path) -> bool:
    """Return whether the copy has replayed the WAL that was written during its backup, so that it can be promoted."""
    if not copy.exists() or (copy / "backup_label").exists():
        return False
    return not parse_lsn(read_control(copy)["Backup start location"])


def wal_end(copy: Path) -> tuple[int, int]:
    """Return the timeline and the LSN at which the copy's last complete WAL record ends."""
    activate(major_of(copy))
    return end_of_wal(copy, checkpoint(copy))


def last_commit(copy: Path, end: int) -> datetime:
    """Return a time up to which the copy has every commit: if possible, that of the last one before the LSN `end`."""
    segments = sorted(filter(None, (segment_named(file.name) for file in (copy / "pg_wal").iterdir())))
    # At a fork, the later timeline's file counts. Files beyond the end are recycled ones.
    files = list({one.number: one.name for one in segments if one.number * SEGMENT_BYTES < end}.values())
    for back in search_distances(len(files)):
        # pg_waldump exits with an error at the end of the WAL.
        dump = f"pg_waldump --rmgr=Transaction {shlex.quote(str(copy / 'pg_wal' / files[-back]))} || true"
        if at := committed(run(["sh", "-c", dump], timeout_s=DUMP_S, env={"TZ": "UTC"})):
            return at
    # pg_controldata prints the local time.
    return datetime.strptime(read_control(copy)["Time of latest checkpoint"], "%c").astimezone()
