"""Compare the snapshots that the switch took while neither side accepted writes.

The applications already run on the target, so this comparison gives way to them. It locks one table at a time, leaves
out a table as soon as a statement waits for that lock, and ends if a statement waits for its snapshot. TRUNCATE and
ALTER TABLE also change what an old snapshot reads, so a table that they have changed counts as not compared.
"""

from __future__ import annotations

from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass, field
from typing import NamedTuple

import psycopg2

from ha.move.catalog import Table
from ha.move.compare import Sums, differing_buckets, read_sums
from ha.move.replica import Database
from ha.move.scope import Session

__all__ = ["Comparison", "Sessions", "compare_snapshots"]

WATCH_S = 0.1
"""For this long at most, an application's statement waits for the comparison."""
SHOWN = 5
WAITERS = "SELECT pid FROM pg_locks WHERE NOT granted AND pg_blocking_pids(pid) && %s"
LAYOUT = """
SELECT c.oid, relfilenode,
    ARRAY(SELECT (attnum, attname, atttypid)::text FROM pg_attribute WHERE attrelid = c.oid ORDER BY attnum),
    ARRAY(SELECT enumlabel::text FROM pg_enum ORDER BY oid)
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE nspname = %s AND relname = %s
"""
"""What a read takes from the current catalog instead of from its snapshot."""


class Sessions(NamedTuple):
    """The sessions for one database: the administrators' and the readers', on the source and on the target."""

    database: Database
    there: Session
    here: Session
    readers: tuple[Session, Session]


@dataclass
class Comparison:
    """The tables that differed, and those that were left out."""

    differing: list[str] = field(default_factory=list)
    skipped: list[str] = field(default_factory=list)

    @property
    def is_equal(self) -> bool:
        """Whether every table was compared, and none differed."""
        return not (self.differing or self.skipped)

    def __str__(self) -> str:
        if self.differing:
            return f"these tables DIFFERED at the switch, so keep the source: {', '.join(self.differing)}"
        if not self.skipped:
            return "schema, rows and sequences were equal at the switch"
        more = f" and {len(self.skipped) - SHOWN} more" if self.skipped[SHOWN:] else ""
        return (
            "no difference was found at the switch. These tables were compared only before it, because an application"
            f" has since changed or locked them: {', '.join(self.skipped[:SHOWN])}{more}"
        )


def compare_snapshots(databases: Sequence[Sessions]) -> Comparison:
    """Compare all tables. Each reader must be in the transaction with its snapshot. Raises psycopg2.Error."""
    found, is_in_the_way = Comparison(), False
    readers_here = [one.readers[1].connection.info.backend_pid for one in databases]
    for sessions in databases:
        for table in sessions.database.tables:
            is_in_the_way = is_in_the_way or bool(sessions.here.rows(WAITERS, (readers_here,)))
            differs = None if is_in_the_way else _differs(sessions, table, readers_here)
            if differs is not False:
                (found.differing if differs else found.skipped).append(f"{sessions.database.ours}: {table}")
    return found


def _differs(sessions: Sessions, table: Table, readers_here: list[int]) -> bool | None:
    """Return whether the table differed at the switch, or None if an application has kept that from being known."""
    try:
        sums = _read_unless_in_the_way(sessions, table, readers_here)
    except psycopg2.ProgrammingError:
        if _has_changed(sessions, table):
            return None
        raise
    if sums is None:
        return None
    if not differing_buckets(*sums):
        return False
    return None if _has_changed(sessions, table) else True


def _read_unless_in_the_way(
    sessions: Sessions, table: Table, readers_here: list[int]
) -> tuple[Sums, Sums] | None:
    """Read the table on both sides, and release its locks. Return None if a statement waited for the comparison."""
    source, target = sessions.readers
    source_pid, target_pid = (reader.connection.info.backend_pid for reader in sessions.readers)
    gives_way = False
    for reader in sessions.readers:
        reader.rows("SAVEPOINT one_table")
    with ThreadPoolExecutor(2, thread_name_prefix="move-compare") as threads:
        there, here = threads.submit(read_sums, source, table), threads.submit(read_sums, target, table)
        while wait([there, here], WATCH_S).not_done:
            gives_way = gives_way or bool(sessions.here.rows(WAITERS, (readers_here,)))
            if gives_way:
                sessions.here.rows("SELECT pg_cancel_backend(%s)", (target_pid,))
                sessions.there.rows("SELECT pg_cancel_backend(%s)", (source_pid,))
    for reader in sessions.readers:
        reader.rows("ROLLBACK TO one_table; RELEASE one_table")
    return None if gives_way else (there.result(), here.result())


def _has_changed(sessions: Sessions, table: Table) -> bool:
    """Return whether the target's table has another file, or other columns, than in the snapshot."""
    name = table.schema, table.name
    return sessions.readers[1].rows(LAYOUT, name) != sessions.here.rows(LAYOUT, name)
