"""Show which writes each primary of a split source has, so that the operator discards none of them unknowingly.

Rows are read with COPY, which plans no query and so runs no user's function. Each row counts towards one of many
buckets, so memory stays constant, and the result is a lower bound that is nearly exact for thousands of rows.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field

import psycopg2

from ha.move import catalog
from ha.move.scope import MoveError, Scope, Session
from ha.move.source import Source

__all__ = ["Rows", "describe", "rows_only_in"]

BUCKETS = 1 << 16
READ_S = 10.0
SHOWN = 5
HOST_NAME = "SELECT btrim(pg_read_file('/etc/hostname'), E'\\n')"
POSITION = "SELECT pg_current_wal_lsn()::text"
ADVICE = (
    "stop the applications, and dump each of these primaries before you restart or delete a pod: a primary that"
    " restarts is replaced by a copy of the other. See docs/how-to/move.md, `If the source has two primaries`"
)


@dataclass
class Rows:
    """The number of rows, and the sum of their hashes, in each bucket. COPY writes to it as to a file."""

    buckets: dict[int, tuple[int, int]] = field(default_factory=dict)

    def write(self, row: bytes) -> None:
        """Add one row."""
        digest = hash(row)
        count, total = self.buckets.get(digest % BUCKETS, (0, 0))
        self.buckets[digest % BUCKETS] = count + 1, total + digest


def rows_only_in(one: Rows, other: Rows) -> int:
    """Return how many rows of `one` are at least missing or different in `other`."""
    pairs = ((mine, other.buckets.get(bucket, (0, 0))) for bucket, mine in one.buckets.items())
    return sum(
        max(mine[0] - theirs[0], 1) for mine, theirs in pairs if mine != theirs and mine[0] >= theirs[0]
    )


def describe(primaries: Sequence[Source], databases: Collection[str]) -> list[str]:
    """Return lines that name the primaries, say which rows only one of them has, and give advice."""
    names = [_name(one, next(iter(databases))) for one in primaries]
    found: list[dict[str, int]] = [{} for _ in primaries]
    is_complete = False
    with suppress(MoveError, psycopg2.Error), Scope(READ_S) as scope:
        for table, counts in _compare(scope, primaries, databases):
            for tables, count in zip(found, counts, strict=True):
                tables.update({table: count} if count else {})
        is_complete = True
    lines = [
        f"the source has {len(primaries)} primaries (split brain), as of {time.strftime('%X UTC', time.gmtime())}"
    ]
    lines += [f"{name} {_summary(tables, is_complete)}" for name, tables in zip(names, found, strict=True)]
    return [*lines, ADVICE]


def _summary(tables: Mapping[str, int], is_complete: bool) -> str:
    rest = "" if is_complete else "; not all tables could be compared, so it may have more"
    if not tables:
        return f"has no row that another primary lacks{rest}"
    most = sorted(tables.items(), key=lambda pair: -pair[1])
    listed = ", ".join(
        [*(f"{count} in {table}" for table, count in most[:SHOWN]), *(["..."] if most[SHOWN:] else [])]
    )
    return f"has at least {sum(tables.values())} rows that another primary lacks or has otherwise ({listed}){rest}"


def _name(primary: Source, database: str) -> str:
    """Return the pod's name if the source shows it, with its address and its position in the WAL."""
    name, position = "the server", ""
    with suppress(MoveError, psycopg2.Error), Scope(READ_S) as scope:
        admin = primary.admin(scope, database)
        position = f", WAL at {admin.column(POSITION)[0]}"
        [name] = admin.column(HOST_NAME)
    return f"{name} ({primary.address}, timeline {int(primary.timeline, 16)}{position})"


def _compare(
    scope: Scope, primaries: Sequence[Source], databases: Collection[str]
) -> Iterator[tuple[str, list[int]]]:
    """Yield each table, small ones first, with the number of rows that each primary has and another one lacks."""
    for database in databases:
        sessions = [one.admin(scope, database) for one in primaries]
        tables = [{table.sql: table for table in catalog.tables(one)} for one in sessions]
        every = {name: table for one in tables for name, table in one.items()}
        for name, table in sorted(every.items(), key=lambda pair: pair[1].size):
            sides = [
                _read(one, name) if name in has else Rows() for one, has in zip(sessions, tables, strict=True)
            ]
            yield f"{database}.{table}", [max(rows_only_in(one, other) for other in sides) for one in sides]


def _read(session: Session, table: str) -> Rows:
    rows = Rows()
    session.rows("SET row_security = off")
    with session.connection.cursor() as cursor:
        cursor.copy_expert(f"COPY {table} TO STDOUT", rows)
    return rows
