"""A copy of the moving databases as of one snapshot each, without replication: a trial, or the copy of a pause."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from functools import partial

from ha.move import large_objects
from ha.move import state as states
from ha.move.catalog import Table
from ha.move.compare import differing_buckets, read_both
from ha.move.initial_copy import InitialCopy, copy_sequences, import_snapshot
from ha.move.replica import Database, Replica
from ha.move.scope import Job, MoveError, Scope, Session
from ha.move.source import Source, let_read

__all__ = ["SnapshotCopy", "round_floats"]

SHORTEST_FLOATS, ROUND_FLOATS = 12, "SET extra_float_digits = 0"
"""Before that version, an exact float has another text. Rounded to 15 digits, it has the same in all versions."""
HAS_ITS_FILE = "SELECT FROM pg_class WHERE oid = %s::regclass AND relfilenode = pg_relation_filenode(oid)"
"""After TRUNCATE, a table has another file than an older snapshot shows, and is empty in that snapshot too."""


class SnapshotCopy(Replica):
    """Adds the copies that do not replicate: call `start_trial`, or `prepare` and then `load`."""

    is_trial = False

    def start_trial(self, owners: Mapping[str, str], *, with_rows: bool) -> None:
        """Copy and compare in the background, while the applications write. Without rows, the source is only read."""
        self.is_trial = True
        self.job = Job(own := Scope(), lambda: self._try(own, owners, with_rows=with_rows))

    def prepare(self, scope: Scope) -> None:
        """Create the move's roles on both sides, and let the source's reader read."""
        self.create_roles(scope)
        for one in self.databases:
            admin = self.source.admin(scope, one.theirs)
            let_read(admin, self.source, one.tables, one.sequences)
            scope.close(admin)

    def load(
        self, scope: Scope, owners: Mapping[str, str], snapshots: Sequence[str], *, with_rows: bool = True
    ) -> None:
        """Copy each database as of its exported snapshot, and compare it with that. Raises MoveError."""
        began = time.monotonic()
        for one, snapshot in zip(self.databases, snapshots, strict=True):
            report = partial(self._report, one.ours)
            copy = InitialCopy(
                scope, self.source, self._target, one.ours, one.theirs, owners[one.ours], self._roles, report
            )
            one.loaded = copy.load(snapshot, one.tables, one.sequences, with_rows=with_rows)
            self.notes += [f"database {one.ours}: {note}" for note in one.loaded.notes]
            self._announce("loaded")
            report("comparing the schema")
            here = self._target.admin(scope, one.ours)
            if differences := self._schema_differences(scope, one, here):
                raise MoveError(f"database {one.ours}: {'; '.join(differences[:5])}")
            if with_rows:
                there = copy.at_snapshot(snapshot)
                if large_objects.exist(there) and large_objects.digest(there) != large_objects.digest(here):
                    raise MoveError(f"database {one.ours}: the large objects differ")
                scope.close(there)
                self._compare_rows(scope, one, snapshot)
            scope.close(here)
        # The load has not waited for the standbys, and the switch's commit would do so while the source is closed.
        self.step = "waiting until the standbys have the copy"
        states.load(self._target.admin(scope, synchronous_commit="on"))
        self.copy_s = time.monotonic() - began

    def _try(self, scope: Scope, owners: Mapping[str, str], *, with_rows: bool) -> None:
        if with_rows:
            self.prepare(scope)
        else:
            self._target.create_roles(scope, ())
        source = self.source
        exporters = [
            scope.connect(source.dsn(one.theirs, source.user), source.password) for one in self.databases
        ]
        snapshots = [one.column("BEGIN; SELECT pg_export_snapshot()")[0] for one in exporters]
        self.load(scope, owners, snapshots, with_rows=with_rows)

    def _compare_rows(self, scope: Scope, database: Database, snapshot: str) -> None:
        there, here = self.source.reader(scope, database.theirs), self._target.reader(scope, database.ours)
        copy_sequences(there, here, database.sequences)
        round_floats(self.source, there, here)
        for number, table in enumerate(database.tables):
            self._report(database.ours, f"comparing rows: {number} of {len(database.tables)} tables")
            if _differs(there, here, table, snapshot):
                raise MoveError(f"database {database.ours}: the rows of {table} differ")
        scope.close(there, here)


def round_floats(source: Source, *sessions: Session) -> None:
    """Let these sessions print floats alike, if the source's version needs that. Do not copy rows with them."""
    if source.major < SHORTEST_FLOATS:
        for session in sessions:
            session.rows(ROUND_FLOATS)


def _differs(there: Session, here: Session, table: Table, snapshot: str) -> bool:
    # A transaction for each table, so that a migration on the source waits for one table at most.
    there.rows(import_snapshot(snapshot))
    differs = differing_buckets(*read_both(there, here, table)) and there.rows(HAS_ITS_FILE, (table.sql,))
    there.rows("COMMIT")
    return bool(differs)
