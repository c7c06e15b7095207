"""One copy of the moving databases: make it, watch that it stays valid, and compare it with the source."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from ha.move import catalog, parameters, privileges, schema_dump
from ha.move.catalog import Table
from ha.move.compare import SNAPSHOT, Sums, differs_while_written, read_both
from ha.move.initial_copy import InitialCopy, Loaded, copy_sequences
from ha.move.marks import applied_position, arrived_position, arrives, write_mark
from ha.move.scope import Job, MoveError, Scope, Session
from ha.move.source import Source, create_reader, publish
from ha.move.state import State
from ha.move.target import Target, force_row_security

__all__ = ["Database", "Replica"]

CATCH_UP_S = 3600.0
MARK_S = 1.0
"""A target is ready for the switch only if a mark arrives within this time."""
FAILURES = 5
"""The copy starts again when replication has failed this often in a row at one position."""
USABLE_SLOTS = "SELECT slot_name FROM pg_replication_slots WHERE wal_status IS DISTINCT FROM 'lost'"


@dataclass
class Database:
    """A database with the schema that it had on the source when it was checked."""

    ours: str
    theirs: str
    slot: str
    roles: Collection[str]
    digest: str
    schema: Mapping[str, str]
    tables: Sequence[Table]
    sequences: Sequence[str]
    has_slot: bool = False
    loaded: Loaded | None = None
    """None until the database is subscribed."""
    compared_digest: str = ""
    """The digest of the target's schema at the last comparison."""
    marks: list[tuple[int, float]] = field(default_factory=list)
    """The marks that have not arrived, each with the time at which it was written."""
    failed_at: list[int] = field(default_factory=list)
    """The position of each failure of replication since a mark last arrived."""

    def read_digest(self, admin: Session) -> str:
        """Return the digest of the schema on either side."""
        return str(admin.column(catalog.digest_query(admin, self.roles))[0])

    def schema_change(self, admin: Session, digest: str = "") -> str:
        """Return what has changed in the source's schema since then, or "". `digest` saves reading it."""
        if (digest or self.read_digest(admin)) == self.digest:
            return ""
        changed = {name for name, _ in self.schema.items() ^ catalog.read_schema(admin, self.roles).items()}
        return f"the schema of {self.theirs} changed on the source ({', '.join(sorted(changed)[:3])})"


class Replica:
    """The copy that this agent makes. `announce` logs a finished step.

    Creating the object only reads the source's schema. That has to precede the checks, so that any later change of the
    schema makes the copy invalid.
    """

    def __init__(
        self, scope: Scope, source: Source, target: Target, state: State, announce: Callable[[str], None]
    ) -> None:
        self.source, self._target, self._announce = source, target, announce
        self._timeline, self._roles = source.timeline, state.roles
        self.databases = [
            self._describe(source.admin(scope, theirs), ours, theirs, f"{state.name}_{state.copies}_{number}")
            for number, (ours, theirs) in enumerate(state.databases.items())
        ]
        self.job: Job | None = None
        self.step, self.began = "", time.monotonic()
        self.copy_s: float | None = None
        self.lag_s: float | None = None
        self.differences: list[str] | None = None
        """None until a comparison has finished."""
        self.notes: list[str] = []

    def _describe(self, admin: Session, ours: str, theirs: str, slot: str) -> Database:
        [digest] = admin.column(catalog.digest_query(admin, self._roles))
        schema, tables = catalog.read_schema(admin, self._roles), catalog.tables(admin)
        return Database(ours, theirs, slot, self._roles, digest, schema, tables, catalog.sequences(admin))

    @property
    def is_busy(self) -> bool:
        """Whether the initial copy or a comparison is running."""
        return self.job is not None and self.job.is_running

    def start(self, scope: Scope, owners: Mapping[str, str]) -> None:
        """Create the move's roles on both sides, and start the initial copy."""
        self.create_roles(scope)
        self.job = Job(own := Scope(), lambda: self._copy(own, owners))

    def create_roles(self, scope: Scope) -> None:
        """Create the move's roles on both sides."""
        password = create_reader(scope, self.source, [one.theirs for one in self.databases])
        self.source = replace(self.source, reader_password=password)
        if not password:
            self.notes.append(
                f"because of row-level security, the source's tables are read as {self.source.user}"
            )
        self._target.create_roles(scope, self._roles)

    def start_comparison(self) -> None:
        """Compare both sides in the background."""
        self.differences = None
        self.job = Job(own := Scope(), lambda: self._compare(own))

    def cancel(self) -> None:
        """Stop the background work."""
        if self.job is not None:
            self.job.cancel()

    def why_invalid(self, scope: Scope, source: Source) -> str:
        """Return why the copy can no longer become equal to this primary of the source, or ""."""
        if source.timeline != self._timeline:
            return "the source has failed over"
        self.source = replace(source, reader_password=self.source.reader_password)
        for one in self.databases:
            admin = source.admin(scope, one.theirs)
            if change := one.schema_change(admin):
                return change
            if one.has_slot and one.slot not in admin.column(USABLE_SLOTS):
                return "the source has dropped the replication slot; raise its max_slot_wal_keep_size"
            if one.failed_at and one.failed_at.count(one.failed_at[-1]) >= FAILURES:
                return f"replication of {one.ours} keeps failing at one change; see the primary's log"
        return self.job.error if self.job and self.copy_s is None and not self.is_busy else ""

    def follow(self, scope: Scope) -> None:
        """Restart subscriptions that have failed, and measure the lag. Raises MoveError after such a failure."""
        subscribed = [one for one in self.databases if one.loaded]
        for one in subscribed:
            here = self._target.admin(scope, one.ours)
            # A switch that was given up may have turned it on.
            force_row_security(here, one.tables, forced=False)
            if self._target.resume_subscription(scope, self.source, one.ours, one.theirs):
                self.lag_s = None
                one.failed_at.append(applied_position(here, one.slot))
                raise MoveError(f"replication of {one.ours} failed and was restarted; see the primary's log")
        lags = [self._lag_s(scope, one) for one in subscribed]
        self.lag_s = max(lags) if len(lags) == len(self.databases) else None

    def _lag_s(self, scope: Scope, database: Database) -> float:
        """Write a mark, and return the age of the oldest one that had not arrived, or else the time that it took."""
        there, here = self.source.admin(scope, database.theirs), self._target.admin(scope, database.ours)
        began, mark = time.monotonic(), write_mark(there, self.source.name)
        if arrives(scope, there, here, self.source.name, database.slot, mark, MARK_S):
            database.marks, database.failed_at = [], []
            return time.monotonic() - began
        arrived = arrived_position(here, database.slot)
        database.marks = [*(one for one in database.marks if one[0] > arrived), (mark, began)]
        return time.monotonic() - database.marks[0][1]

    def _copy(self, scope: Scope, owners: Mapping[str, str]) -> None:
        for one in self.databases:
            report = partial(self._report, one.ours)
            report("publishing the tables")
            admin = self.source.admin(scope, one.theirs)
            publish(admin, self.source, one.tables, one.sequences)
            scope.close(admin)
            self._announce("published")
            copy = InitialCopy(
                scope, self.source, self._target, one.ours, one.theirs, owners[one.ours], self._roles, report
            )
            one.loaded = copy.run(one.slot, one.tables, one.sequences, partial(self._note_slot, one))
            self.notes += [f"database {one.ours}: {note}" for note in one.loaded.notes]
            self._announce("subscribed")
        self.copy_s = time.monotonic() - self.began
        self._compare(scope)

    def _note_slot(self, database: Database) -> None:
        database.has_slot = True
        self._announce("slot created")

    def _report(self, database: str, step: str) -> None:
        self.step = f"{database}: {step}"

    def _compare(self, scope: Scope) -> None:
        found = []
        for one in self.databases:
            admins = self.source.admin(scope, one.theirs), self._target.admin(scope, one.ours)
            readers = self.source.reader(scope, one.theirs), self._target.reader(scope, one.ours)
            self._report(one.ours, "comparing the schema")
            lines = self._schema_differences(scope, one, admins[1])
            copy_sequences(*readers, one.sequences)
            for number, table in enumerate(one.tables):
                self._report(one.ours, f"comparing rows: {number} of {len(one.tables)} tables")
                if differs_while_written(partial(self._read_pair, scope, one.slot, admins, readers, table)):
                    lines.append(f"the rows of {table} differ")
            found += [f"database {one.ours}: {line}" for line in lines]
            scope.close(*admins, *readers)
        self.differences = found
        self._announce("compared")

    def _schema_differences(self, scope: Scope, database: Database, here: Session) -> list[str]:
        """Compare definitions, owners, privileges and parameters."""
        loaded = database.loaded
        assert loaded is not None
        force_row_security(here, database.tables, forced=False)
        database.compared_digest = database.read_digest(here)
        entries = self.source.dump(scope, database.theirs)
        if respelled := schema_dump.respelled(entries, loaded.entries):
            names = privileges.listed(respelled)
            note = f"PostgreSQL has loaded the source's text of {names}, but prints it differently"
            self.notes = list(dict.fromkeys([*self.notes, f"database {database.ours}: {note}"]))
        defaults = parameters.defaults(here, self._roles).items() ^ loaded.defaults.items()
        changed = {name for (_, name), _ in defaults} | {*self.differing_parameters(scope, database)}
        return [
            *schema_dump.differences(
                entries, self._target.dump(scope, database.ours, self.source.name), loaded.entries
            ),
            *privileges.differences(loaded.ownership, privileges.read(here)),
            *(f"the parameter {name} differs" for name in sorted(changed)),
        ]

    def differing_parameters(self, scope: Scope, database: Database) -> list[str]:
        """Return the parameters that change results, and that a new session has differently on both sides."""
        source = self.source.session_values(scope, database.theirs)
        return parameters.differing(source, self._target.session_values(scope, database.ours))

    def _read_pair(
        self, scope: Scope, slot: str, admins: Sequence[Session], readers: Sequence[Session], table: Table
    ) -> tuple[Sums, Sums]:
        """Read a table in two snapshots that are as close together as replication allows. The source's comes first."""
        (there, here), name = admins, self.source.name
        for reader in readers:
            if not arrives(scope, there, here, name, slot, write_mark(there, name), CATCH_UP_S):
                raise MoveError("the target does not catch up with the source")
            reader.rows(SNAPSHOT)
        sums = read_both(readers[0], readers[1], table)
        for reader in readers:
            reader.rows("COMMIT")
        return sums
