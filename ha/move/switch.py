"""The steps of the switch up to its commit point.

The order keeps every acknowledged write: the pooler pods hold their clients, the source is closed, and a mark shows
that all its commits have arrived. The mover then opens the target in one synchronous commit. Before that commit, any
failure is undone by reopening the source.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Sequence

from ha.move import catalog, source_fence
from ha.move.compare import SNAPSHOT
from ha.move.final_comparison import Comparison, Sessions, compare_snapshots
from ha.move.initial_copy import copy_sequences
from ha.move.marks import arrives, write_mark
from ha.move.poolers import Poolers
from ha.move.replica import MARK_S, Replica
from ha.move.scope import MoveError, Scope
from ha.move.target import Target, force_row_security

__all__ = ["Closing", "Switch", "drain", "why_not_ready"]

DRAIN_ATTEMPTS, SERVE_S = 10, 0.5
"""PgBouncer is paused this often at most, and serves its clients in between, until no transaction is open."""
ARRIVAL_S = 5.0


def why_not_ready(*, differences: Sequence[str] | None, lag_s: float | None, is_busy: bool) -> str:
    """Return why a copy is not ready for the switch, or ""."""
    if is_busy or differences is None:
        return "the copy has not been compared with the source yet"
    if differences:
        return "the copy differs from the source; `kube-flask move start` copies again"
    if lag_s is None or lag_s > MARK_S:
        return f"the target is more than {MARK_S:g} s behind the source"
    return ""


def drain(poolers: Poolers, addresses: Collection[str], hold: Callable[[bool], None]) -> float:
    """Hold PgBouncer's clients between two transactions, and return when the hold began. Raises MoveError."""
    for _ in range(DRAIN_ATTEMPTS):
        began = time.monotonic()
        hold(True)
        states = set(poolers.update(addresses).values())
        if states == {"held"}:
            return began
        hold(False)
        poolers.update(addresses)
        if states - {"held", "busy"}:
            raise MoveError("a pooler pod did not pause; see `kube-flask status`")
        time.sleep(SERVE_S)
    raise MoveError("a transaction through PgBouncer stays open; try again when it has finished")


class Closing:
    """Closes the source, for a switch with or without a pause. Call `check` first. Methods raise MoveError."""

    def __init__(self, scope: Scope, replica: Replica, announce: Callable[[str], None]) -> None:
        source = replica.source
        self._scope, self._announce, self._name = scope, announce, source.name
        self._probe_role = source.probe_role
        self.sessions = [(one, source.admin(scope, one.theirs)) for one in replica.databases]
        self._admin = self.sessions[0][1]
        self._databases = [one.theirs for one in replica.databases]

    def check(self, roles: Collection[str]) -> list[str]:
        """Return the roles to close, unless something else could write afterwards."""
        source_fence.require_standbys(self._admin)
        for database, there in self.sessions:
            if writers := source_fence.open_writers(there, roles):
                raise MoveError(source_fence.OPEN_WRITER.format(writers[0]))
            # The query takes longer to plan than to run, and runs again while the clients wait.
            there.rows(f"PREPARE digest AS {catalog.digest_query(there, database.roles)}")
        closed = source_fence.login_roles(self._admin, roles)
        if not closed:
            raise MoveError("none of the declared roles can log in to the source")
        self._require_no_writers(closed)
        self.require_same_schema()
        return closed

    def close(self, closed: Collection[str], *, terminates_all: bool = False) -> None:
        """Return when nothing can write any more. Another role's session is an error, unless `terminates_all`."""
        source_fence.await_logins(self._scope, self._admin)
        source_fence.close(self._admin, closed, self._databases)
        self._announce("source closed")
        source_fence.terminate(self._scope, self._admin, closed, self._databases)
        source_fence.terminate_probes(self._scope, self._admin, self._name, self._probe_role, self._databases)
        source_fence.await_standbys(self._scope, self._admin)
        if terminates_all:
            source_fence.terminate_all(self._scope, self._admin, self._name, self._databases)
        else:
            self._require_no_writers(closed)
        self._announce("sessions terminated")

    def _require_no_writers(self, closed: Collection[str]) -> None:
        for database, there in self.sessions:
            if writers := source_fence.other_writers(there, self._name, closed, self._probe_role):
                raise MoveError(
                    f"these could still write to {database.theirs}; end them first: {', '.join(writers)}"
                )

    def require_same_schema(self) -> None:
        """Raise MoveError if the source's schema has changed since the checks."""
        for database, there in self.sessions:
            if change := database.schema_change(there, there.column("EXECUTE digest")[0]):
                raise MoveError(change)


class Switch:
    """One attempt. All sessions are opened first, so that no login adds to the write downtime."""

    def __init__(
        self, scope: Scope, replica: Replica, target: Target, announce: Callable[[str], None]
    ) -> None:
        source = replica.source
        self._scope, self._replica, self._announce, self._name = scope, replica, announce, source.name
        self._closing = Closing(scope, replica, announce)
        self._sessions = [
            Sessions(
                one,
                there,
                target.admin(scope, one.ours),
                (source.reader(scope, one.theirs), target.reader(scope, one.ours)),
            )
            for one, there in self._closing.sessions
        ]

    def check(self, roles: Collection[str]) -> list[str]:
        """Return the roles to close. Raises MoveError if the switch would be unsafe."""
        for database, _, here, _ in self._sessions:
            if database.read_digest(here) != database.compared_digest:
                raise MoveError(
                    f"the schema of {database.ours} has changed here; run `kube-flask move compare`"
                )
            if names := self._replica.differing_parameters(self._scope, database):
                raise MoveError(
                    f"database {database.ours}: the parameter {names[0]} differs; run `kube-flask move start`"
                )
        return self._closing.check(roles)

    def freeze_source(self, closed: Collection[str]) -> None:
        """Close the source, and return when the target has all of its rows and sequences. Raises MoveError."""
        self._closing.close(closed)
        marks = [write_mark(one.there, self._name) for one in self._sessions]
        # The marks travel meanwhile.
        self._closing.require_same_schema()
        self._await_marks(marks)
        self._announce("changes arrived")
        for database, _, here, readers in self._sessions:
            force_row_security(here, database.tables, forced=True)
            copy_sequences(*readers, database.sequences)
            for reader in readers:
                reader.rows(SNAPSHOT)
        self._announce("sequences copied")

    def _await_marks(self, marks: Sequence[int]) -> None:
        for (database, there, here, _), mark in zip(self._sessions, marks, strict=True):
            if not arrives(self._scope, there, here, self._name, database.slot, mark, ARRIVAL_S):
                raise MoveError(f"the source's last changes did not arrive within {ARRIVAL_S:g} s")

    def compare(self) -> Comparison:
        """Compare the snapshots that were taken while neither side accepted writes."""
        return compare_snapshots(self._sessions)
