"""Estimate the downtime and the disk space of an upgrade. Both grow with the catalogs, not with the tables' size."""

from __future__ import annotations

from dataclasses import dataclass

from ha.postgres.limits.disk_space import MB, SHORT_BYTES, DiskSpace
from ha.postgres.server import Server
from ha.upgrade.checks import in_each_database

__all__ = [
    "Counts",
    "Trial",
    "count_objects",
    "expected_wait_s",
    "needed_bytes",
    "time_limit_s",
    "why_low_on_space",
]

KB = 1 << 10
COUNTS = "SELECT (SELECT count(*) FROM pg_class WHERE oid >= 16384), (SELECT count(*) FROM pg_largeobject_metadata)"
FIXED_BYTES, DATABASE_BYTES, RELATION_BYTES, LARGE_OBJECT_BYTES = 320 * MB, 16 * MB, 32 * KB, 1 * KB
"""The space for the new version's catalogs, their WAL, the dumps and the archive for the standbys."""
REINDEX_FACTOR = 3
"""REINDEX writes a second copy of an index, its WAL, and temporary files for sorting."""
MARGIN_BYTES = 128 * MB
"""More than a trial load writes between two checks of the free space."""
MIN_LIMIT_S, LIMIT_FACTOR = 300.0, 10.0
FIXED_S, LOAD_FACTOR = 6.0, 2.0


@dataclass(frozen=True)
class Counts:
    """The numbers of the objects that pg_upgrade creates again. Relations include indexes and sequences."""

    databases: int
    relations: int
    large_objects: int
    largest_stale_index_bytes: int = 0


@dataclass(frozen=True)
class Trial:
    """The seconds that the trial load took for the whole schema, and for one large object."""

    schema_s: float
    large_object_s: float


def count_objects(server: Server) -> Counts:
    """Count the objects in all databases. Raises psycopg2.Error."""
    rows = in_each_database(server, COUNTS)
    return Counts(len(rows), sum(row[1] for row in rows), sum(row[2] for row in rows))


def needed_bytes(counts: Counts, space: DiskSpace | None) -> int:
    """Return the free space that a volume needs, so that the upgrade leaves it above the switchover threshold."""
    return (
        (space.bound if space else SHORT_BYTES[0])
        + FIXED_BYTES
        + counts.databases * DATABASE_BYTES
        + counts.relations * RELATION_BYTES
        + counts.large_objects * LARGE_OBJECT_BYTES
        + counts.largest_stale_index_bytes * REINDEX_FACTOR
    )


def why_low_on_space(space: DiskSpace | None) -> str | None:
    """Return why a check must stop writing to the volume of the serving primary, or None."""
    if space is None or space.free >= space.bound + MARGIN_BYTES:
        return None
    return f"the primary has only {space.free // MB} MB of free space left: enlarge its volume"


def expected_wait_s(trial: Trial, counts: Counts) -> float:
    """Return how long clients will probably wait."""
    return FIXED_S + LOAD_FACTOR * (trial.schema_s + counts.large_objects * trial.large_object_s)


def time_limit_s(expected_s: float) -> float:
    """Return how long the primary may be down before the old version continues. A slow disk must fit into it."""
    return max(MIN_LIMIT_S, LIMIT_FACTOR * expected_s)
