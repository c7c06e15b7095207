"""The task in the primary's agent that runs the steps of a move, and reports on it."""

from __future__ import annotations

import logging
import threading
import time
from typing import Any

from ha.move import several_primaries
from ha.move import state as states
from ha.move.commands import run_command, switch_if_declared
from ha.move.context import ERRORS, STEP_S, Context
from ha.move.scope import MoveError, Scope, brief
from ha.move.source import SeveralPrimaries
from ha.move.source_restart import MAY_BE_PAUSED
from ha.move.steps import run_step

__all__ = ["Mover"]

log = logging.getLogger("ha.move")
IDLE_S, WATCH_S, CHECK_S = 0.5, 2.0, 5.0
"""The pause between two steps: on a standby, while there is a copy, and otherwise."""
SPLIT_SHARE = 0.2
"""The share of the time that goes into comparing the rows of several primaries."""


class Mover:
    """One thread calls `run_once`. HTTP threads call `command`, which takes the same lock, `route` and `status`."""

    def __init__(self, move: Context) -> None:
        self._move = move
        self._lock, self.wake = threading.Lock(), threading.Event()

    def run_once(self) -> float:
        """Do the next step, and return the seconds until the one after it."""
        with self._lock:
            if not self._move.is_primary():
                return IDLE_S
            self._move.memory.switches = self._move.platform.declared().switches
            try:
                with Scope(STEP_S, shares=True) as scope:
                    before = self._move.load()
                    self._move.memory.blockers = run_step(self._move, scope)
            except SeveralPrimaries as error:
                self._move.memory.blockers = self._describe_split(error)
                return WATCH_S
            except ERRORS as error:
                if [brief(error)] != self._move.memory.blockers:
                    log.warning("move: %s", brief(error))
                self._move.memory.blockers = [brief(error)]
                return WATCH_S
            switch_if_declared(self._move)
            if self._move.state != before:
                return 0.0
            return WATCH_S if self._move.memory.replica or self._move.memory.final_comparison else CHECK_S

    def _describe_split(self, error: SeveralPrimaries) -> list[str]:
        memory, state = self._move.memory, self._move.state
        if state and (began := time.monotonic()) >= memory.split_at:
            memory.split = several_primaries.describe(error.primaries, list(state.databases.values()))
            memory.split_at = began + max(CHECK_S, (time.monotonic() - began) / SPLIT_SHARE)
            log.error("move: %s", "; ".join(memory.split))
        return memory.split

    def route(self) -> dict[str, Any] | None:
        """Return the route for the pooler pods, or None if they should keep the one that they have."""
        memory, state = self._move.memory, self._move.state
        epoch, _ = self._move.platform.term() or (None, "")
        if not self._move.is_known or epoch is None or epoch != memory.epoch:
            return None
        return states.route(
            state, memory.lineage, self._move.config["port"], hold=memory.holds, hold_s=memory.hold_s
        )

    def outcome(self) -> dict[str, bool]:
        """Return the route after a switch: `switched` if the source's clients belong here, or else `reopened`.

        The volumes may be those of an earlier attempt. So until the source has answered, only `move.switch` counts.
        """
        state, memory = self._move.state, self._move.memory
        if not state or not state.has_switched(self._move.config["databases"]):
            return {}
        if memory.is_source_closed is None:
            return {"switched": True} if memory.switches else {}
        return {"switched" if memory.is_source_closed else "reopened": True}

    def status(self) -> dict[str, Any]:
        """Return the report that `ha move` prints."""
        state, memory, replica = self._move.state, self._move.memory, self._move.memory.replica
        return {
            "phase": state.phase if state else "checking",
            "databases": dict(state.databases if state else self._move.config["databases"]),
            "source": f"{state.address}:{self._move.config['port']}" if state and state.address else "",
            "step": self._step(),
            "elapsed_s": round(time.monotonic() - replica.began) if replica else None,
            "copy_s": replica and replica.copy_s,
            "lag_s": replica and replica.lag_s,
            "tables": sum(len(one.tables) for one in replica.databases) if replica else 0,
            "differences": replica and replica.differences,
            "ready": self._is_ready(),
            "needs_restart": memory.needs_restart,
            "tried": self._move.has_passed_trial,
            "pause_s": memory.trial.seconds if memory.trial and self._move.pauses else None,
            "paused_s": None if (since := memory.paused_at) is None else round(time.monotonic() - since),
            "failed_pause": state.failed_pause
            if state and self._move.pauses and memory.paused_at is None
            else "",
            "switch_declared": memory.switches,
            "blockers": [*memory.blockers, *filter(None, [memory.switch_error])],
            "notes": self._notes(),
            "direct_clients": memory.direct_clients,
            "restarted_because": memory.restarted_because,
            "retry_in_s": max(0, round(memory.retry_at - time.monotonic())),
            "result": state.result if state else "",
            "equal": bool(state and state.is_equal),
            "differed": bool(state and state.has_differed),
            "source_reopened": bool(state and state.phase == "switched" and memory.is_source_closed is False),
            "failed_reopen": state.failed_reopen if state else "",
            "finished": bool(state and state.is_finished),
        }

    def _is_ready(self) -> bool:
        move = self._move
        if move.pauses:
            return move.has_passed_trial and move.memory.requested_pause is None
        return bool(move.state and move.state.phase == "following" and not move.why_not_ready())

    def _step(self) -> str:
        replica, comparison = self._move.memory.replica, self._move.memory.final_comparison
        if self._move.state and self._move.state.failover_off_until:
            return "the source's failover is off, until every instance has recovered from the restart"
        if comparison and comparison.is_running:
            return "comparing the rows as of the switch"
        return replica.step if replica and replica.is_busy else self._move.memory.step

    def _notes(self) -> list[str]:
        state, memory = self._move.state, self._move.memory
        of_copy = replica.notes if (replica := memory.replica) else ()
        paused = [MAY_BE_PAUSED] if state and state.may_be_paused else []
        return list(dict.fromkeys([*paused, *memory.notes, *of_copy, *self._left_out()]))

    def _left_out(self) -> list[str]:
        """Return a note for each database that the settings have gained since this move began."""
        state, wanted = self._move.state, self._move.config["databases"]
        if state is None or state.phase not in ("copying", "following", "switching", "switched"):
            return []
        return [
            f"the database {name} is not part of this move, which began before it was declared. If the source has"
            " its data, finish this move, and then list only that database in move.databases"
            for name in wanted
            if name not in state.databases
        ]

    def command(self, action: str, *, disconnect: bool = False, copies: bool = True) -> str:
        """Run an action of `ha move`, and return the message. Raises one of ERRORS."""
        memory = self._move.memory
        # A pause keeps the lock until it has ended.
        if action in ("switch", "compare") and memory.paused_at is not None:
            return "the pause is in progress"
        memory.is_stop_requested = action in ("stop", "reopen")
        is_locked = self._lock.acquire(timeout=STEP_S)
        memory.is_stop_requested = False
        if not is_locked:
            raise MoveError("the previous step is still running; see `kube-flask move`")
        try:
            return run_command(self._move, action, disconnect=disconnect, copies=copies)
        finally:
            self._lock.release()
            self.wake.set()
