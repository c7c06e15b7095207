"""The switch with `move.pause`: copy while the applications wait, up to and with the commit point.

The pooler pods hold their clients, and locks keep every other writer out (write_lock.py). The roles can still log in
to the source, so its probes pass. The source is closed only when the copy is equal, as in switch.py. Until then, it
serves again as soon as the hold and the locks end, and both end by themselves if this agent dies.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import replace

from ha.move import source_fence
from ha.move.context import Context
from ha.move.copy_back import fingerprints
from ha.move.final_comparison import Comparison
from ha.move.initial_copy import copy_sequences
from ha.move.scope import Job, MoveError, Scope
from ha.move.state import State
from ha.move.switch import Closing, drain
from ha.move.target import force_row_security
from ha.move.write_lock import SILENT_S, WriteLock

__all__ = ["Pause", "limit_s"]

WATCH_S = 0.2
END_S = 2.0 * SILENT_S
"""The time for taking the locks before the copy, and for closing the source after it."""


def limit_s(trial_s: float) -> float:
    """Return the time after which the copy of a pause is given up. It leaves room for growth and for a busy disk."""
    return 3 * trial_s + 120


class Pause:
    """One attempt, directly after the checks. Creating it changes nothing. Raises MoveError and psycopg2.Error."""

    def __init__(self, move: Context, scope: Scope) -> None:
        memory = move.memory
        assert memory.checked is not None
        assert memory.trial is not None
        self._move, self._scope, self._copy = move, scope, memory.checked
        self._limit_s = limit_s(memory.trial.seconds)
        self._closing = Closing(scope, self._copy, move.announce)
        self._closed = self._closing.check(self._state.roles)

    @property
    def _state(self) -> State:
        assert self._move.state is not None
        return self._move.state

    def run(self, poolers: Sequence[str]) -> None:
        """Copy, close the source and open the target. The caller releases the clients, or undoes the attempt."""
        move, copy = self._move, self._copy
        move.memory.checked, move.memory.replica = None, copy
        begun = replace(
            self._state, phase="switching", closed=self._closed, is_loaded=True, is_published=True
        )
        move.save(replace(begun, copies=begun.copies + 1))
        copy.prepare(self._scope)
        # The copy's thread closes this scope.
        copying = Scope()
        with Scope() as locks:
            try:
                lock = self._stop_writes(locks, poolers)
                self._load(copying, lock)
                self._close_source(lock)
                self._commit()
            finally:
                move.memory.hold_s = 0.0
                copying.interrupt()

    def _stop_writes(self, locks: Scope, poolers: Sequence[str]) -> WriteLock:
        move, copy, scope = self._move, self._copy, self._scope
        move.memory.hold_s = self._limit_s + 2 * END_S
        copy.began = move.memory.paused_at = drain(move.platform.poolers, poolers, move.hold)
        scope.limit(END_S)
        move.announce("clients held")
        # These clients log in again and wait there. Behind the locks, their statements would fail in the end.
        admin, theirs = (
            copy.source.admin(scope, copy.databases[0].theirs),
            list(self._state.databases.values()),
        )
        source_fence.await_logins(scope, admin)
        source_fence.terminate_idle_from(scope, admin, poolers, self._closed, theirs)
        lock = WriteLock(locks, copy.source, copy.databases)
        self._closing.require_same_schema()
        scope.limit(None)
        move.save(replace(self._state, failed_pause="the primary has changed"))
        move.announce("writes locked out")
        return lock

    def _load(self, copying: Scope, lock: WriteLock) -> None:
        move, copy, deadline = self._move, self._copy, time.monotonic() + self._limit_s
        declared = move.platform.declared().databases
        owners = {name: declared[name].owner for name in self._state.databases}
        job = copy.job = Job(copying, lambda: copy.load(copying, owners, lock.snapshots))
        while not job.wait(WATCH_S):
            lock.renew()
            if move.memory.is_stop_requested:
                raise MoveError("an operator has stopped it")
            if (move.platform.term() or (None,))[0] != move.memory.epoch:
                raise MoveError("the primary has changed")
            if time.monotonic() > deadline:
                raise MoveError(
                    f"the copy took over {self._limit_s:.0f} s, far longer than the trial; "
                    "`kube-flask move start` repeats that"
                )
        lock.renew()
        if job.error:
            raise MoveError(job.error)

    def _close_source(self, lock: WriteLock) -> None:
        move, copy, scope = self._move, self._copy, self._scope
        scope.limit(END_S)
        # The locks exist on one server only, and a promoted standby may have taken writes.
        source, _ = move.locate(scope, self._state)
        if (source.address, source.timeline) != (copy.source.address, copy.source.timeline):
            raise MoveError("the source has failed over")
        self._closing.close(self._closed, terminates_all=True)
        lock.renew()
        self._closing.require_same_schema()
        lock.require_same_large_objects()
        # No lock stops nextval, so the sequences are final only now.
        for one in copy.databases:
            force_row_security(move.target.admin(scope, one.ours), one.tables, forced=True)
            copy_sequences(
                copy.source.reader(scope, one.theirs), move.target.reader(scope, one.ours), one.sequences
            )
        move.announce("sequences copied")

    def _commit(self) -> None:
        switched = replace(
            self._state, phase="switched", switched_at=time.time(), timeline=self._copy.source.timeline
        )
        switched = replace(switched, schemas=fingerprints(self._copy.databases))
        self._move.memory.is_source_closed = True
        self._move.save(
            replace(switched, result=str(Comparison()), is_equal=True, failed_pause=""), open_roles=True
        )
