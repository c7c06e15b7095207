"""Compare the rows of the source and the target, while clients write and exactly at the switch.

Each side sums the hashes of a table's rows in buckets. While clients write, the two snapshots are some milliseconds
apart, so a few buckets differ by chance; they are equal in a later pair of snapshots. A wrong row keeps its bucket
different in every pair. Keys are summed too, because a missing row that is updated all the time changes its bucket.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor

from ha.move.catalog import Table
from ha.move.scope import Session, quoted

__all__ = ["SNAPSHOT", "Sums", "differing_buckets", "differs_while_written", "read_both", "read_sums"]

SNAPSHOT = "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SELECT 1"
BUCKETS = 16384
ATTEMPTS = 8
Sums = Mapping[int, tuple[int, int]]
"""The number of hashes and their sum, by bucket."""


def _query(table: Table) -> str:
    def digest(columns: Iterable[str]) -> str:
        # By name, because a partition or an inheriting table may have its columns in another order on the target.
        row = ", ".join(f"r.{quoted(column)}" for column in sorted(columns))
        return f"hashtextextended(ROW({row})::text, 0)"

    hashes = [
        f"(0, {digest([*table.columns, *table.generated])})",
        *([f"({BUCKETS}, {digest(table.key)})"] if table.key else []),
    ]
    return (
        f"SELECT hashes.first + (hashes.hash & {BUCKETS - 1}), count(*), sum(hashes.hash)"
        f" FROM ONLY {table.sql} r, LATERAL (VALUES {', '.join(hashes)} OFFSET 0) hashes (first, hash) GROUP BY 1"
    )


def read_sums(session: Session, table: Table) -> Sums:
    """Read a table's sums on one side."""
    return {bucket: (count, total) for bucket, count, total in session.rows(_query(table))}


def read_both(source: Session, target: Session, table: Table) -> tuple[Sums, Sums]:
    """Read a table's sums on both sides at once."""
    with ThreadPoolExecutor(2, thread_name_prefix="move-compare") as threads:
        there, here = threads.map(read_sums, (source, target), (table, table))
    return there, here


def differing_buckets(source: Sums, target: Sums) -> set[int]:
    """Return the buckets whose sums differ."""
    return {bucket for bucket in source.keys() | target.keys() if source.get(bucket) != target.get(bucket)}


def differs_while_written(read_pair: Callable[[], tuple[Sums, Sums]]) -> bool:
    """Return whether some bucket differs in each of several new pairs of snapshots."""
    suspects = differing_buckets(*read_pair())
    for _ in range(ATTEMPTS - 1):
        if not suspects:
            break
        suspects &= differing_buckets(*read_pair())
    return bool(suspects)
