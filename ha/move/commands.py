"""The operator's commands as the primary runs them: restart, switch, reopen, stop, start and compare."""

from __future__ import annotations

import logging
import time
from contextlib import ExitStack, suppress
from dataclasses import replace

from ha.base.process import back_off_s
from ha.databases.platform_passwords import fits_verifier
from ha.move import source_restart, way_back
from ha.move import state as states
from ha.move.context import ERRORS, RESTORED, STEP_S, Context, Memory
from ha.move.copy_back import fingerprints
from ha.move.pause import Pause
from ha.move.replica import Replica
from ha.move.scope import Job, MoveError, Scope, brief
from ha.move.state import State
from ha.move.steps import reopen, run_step
from ha.move.switch import Switch, drain

__all__ = ["run_command", "switch_if_declared"]

log = logging.getLogger("ha.move")
RETRY_S, RETRY_MAX_S = 30.0, 600.0
"""The back-off after a declared switch that has made clients wait, and then failed."""
PAUSE_S = 10.0
"""The switch is given up when clients have waited for this long."""


def run_command(move: Context, action: str, *, disconnect: bool, copies: bool) -> str:
    """Run a command, and return its message. Raises one of ERRORS."""
    if not move.is_primary() or (state := move.load()) is None:
        raise MoveError("the move has not begun, or the primary has changed; see `kube-flask move`")
    if action == "start" and state.is_finished:
        return _start_over(move, state)
    if state.phase in ("reopening", "reopened") or (action, state.phase) == ("reopen", "switched"):
        return _go_back(move, state, action, copies=copies)
    if action == "restart":
        return _restart(move, disconnect=disconnect)
    action = "stop" if action == "reopen" else action
    if state.phase == "switched":
        if action == "switch":
            return "the switch is done already"
        raise MoveError(
            "the switch is done, and the newest data is here. To go back, run `kube-flask move reopen`"
        )
    if action == "switch":
        return (_request_pause if move.pauses else _switch)(move, disconnect=disconnect)
    return _compare(move) if action == "compare" else _stop_or_start(move, state, action)


def switch_if_declared(move: Context) -> None:
    """Switch if `move.switch` is set, the copy is ready, and no client would be locked out."""
    memory = move.memory
    if move.pauses:
        _pause_if_due(move)
        return
    is_following = move.state is not None and move.state.phase == "following"
    if not (memory.switches and is_following) or move.why_not_ready() or memory.direct_clients:
        memory.switch_error = ""
        return
    if time.monotonic() < memory.switch_at:
        return
    holds = memory.hold_count
    try:
        log.info("move: %s", _switch(move, disconnect=False))
        memory.switch_error = ""
    except ERRORS as error:
        if brief(error) != memory.switch_error:
            log.warning("move: cannot switch: %s", brief(error))
        memory.switch_error = brief(error)
        if memory.hold_count != holds:
            memory.failed_holds += 1
            memory.switch_at = time.monotonic() + back_off_s(memory.failed_holds, RETRY_S, RETRY_MAX_S)


def _restart(move: Context, *, disconnect: bool) -> str:
    with Scope(STEP_S, shares=True) as scope:
        move.memory.blockers = run_step(move, scope)
    if move.state is None or move.state.phase in ("stopping", "stopped"):
        raise MoveError("the move is stopped; run `kube-flask move start` first")
    if move.memory.blockers:
        raise MoveError(f"the source was not restarted: {move.memory.blockers[0]}")
    if not move.memory.needs_restart:
        return "the source needs no restart"
    if not move.has_passed_trial:
        raise MoveError(
            "the source was not restarted, because the checks have not finished; see `kube-flask move --wait`"
        )
    message = source_restart.restart(move, disconnect=disconnect)
    move.memory.needs_restart = False
    with Scope(STEP_S, shares=True) as scope:
        move.memory.blockers = run_step(move, scope)
    return message


def _request_pause(move: Context, *, disconnect: bool) -> str:
    """Leave the pause to the mover's thread, because it may take longer than a request can."""
    with Scope(STEP_S) as scope:
        _checked_pause(move, scope, disconnect=disconnect)
    assert move.state is not None
    move.save(replace(move.state, failed_pause=""))
    move.memory.requested_pause = {"disconnect": disconnect}
    return "the pause begins"


def _checked_pause(move: Context, scope: Scope, *, disconnect: bool) -> tuple[Pause, list[str]]:
    with Scope(STEP_S, shares=True) as checks:
        move.memory.blockers = run_step(move, checks)
        addresses = _require_ready(move, checks, disconnect=disconnect)
    return Pause(move, scope), addresses


def _pause_if_due(move: Context) -> None:
    """Run the pause that an operator has requested, or that `move.switch` asks for and that has not failed before."""
    memory, state, options = move.memory, move.state, move.memory.requested_pause
    if state is None:
        return
    if options is None:
        if not memory.switches or state.failed_pause or memory.direct_clients:
            memory.switch_error = ""
            return
        if move.why_not_ready() or time.monotonic() < memory.switch_at:
            return
    try:
        _pause(move, **options or {"disconnect": False})
    except ERRORS as error:
        _record_failed_pause(move, brief(error), has_begun=(move.state or state).copies != state.copies)
    finally:
        memory.requested_pause = memory.paused_at = None


def _pause(move: Context, *, disconnect: bool) -> None:
    with Scope(STEP_S) as scope:
        pause, addresses = _checked_pause(move, scope, disconnect=disconnect)
        move.memory.switch_error = ""
        pause.run(addresses)
    move.announce("target opened")
    move.hold(False)
    move.platform.poolers.update(addresses)
    held_s = time.monotonic() - (move.memory.paused_at or 0.0)
    log.info("move: switched; the pooler pods held their clients for %.1f s", held_s)
    move.announce("clients released")


def _record_failed_pause(move: Context, why: str, *, has_begun: bool) -> None:
    """Let the source serve again. A pause that has locked it is repeated only at an operator's request."""
    memory = move.memory
    if why != memory.switch_error:
        log.warning("move: the pause failed: %s", why)
    memory.switch_error = why
    if has_begun:
        log.warning("move: %s", _give_up(move))
        move.forget_replica()
        memory.failed_holds += 1
        memory.switch_at = time.monotonic() + back_off_s(memory.failed_holds, RETRY_S, RETRY_MAX_S)
    with suppress(*ERRORS):
        state = move.load()
        if state and state.phase != "switched" and (state.failed_pause or memory.requested_pause):
            move.save(replace(state, failed_pause=why))
        if state and (state.phase == "switched" or state.failed_pause or memory.requested_pause):
            memory.switch_error = ""


def _go_back(move: Context, state: State, action: str, *, copies: bool) -> str:
    if action not in ("reopen", "stop") or (action == "stop" and not state.is_decided):
        raise MoveError(
            "`kube-flask move reopen` has undone the switch, or is doing so; see `kube-flask move`"
        )
    if state.phase == "reopened" and state.is_decided:
        return "the source is open already, and the data here stays"
    if state.phase != "switched" and not states.is_restored(state, move.memory.lineage):
        return "the source is being reopened"
    with Scope(STEP_S) as scope:
        _end_comparison(move, scope, state, copies=copies)
        run_step(move, scope)
        assert move.state is not None
        return way_back.begin(move, scope, move.state, copies=copies)


def _end_comparison(move: Context, scope: Scope, state: State, *, copies: bool) -> None:
    """Cancel the comparison at the switch, which cannot be repeated, only if the source is going to be reopened."""
    if (comparison := move.memory.final_comparison) and comparison.is_running:
        if copies:
            raise MoveError(
                "the comparison at the switch is still running, and a copy would delete rows that only the source has."
                " Run `kube-flask move --wait` first, "
                "or leave later writes here with `kube-flask move reopen --without-copy`"
            )
        move.locate(scope, state)
        comparison.cancel()


def _start_over(move: Context, state: State) -> str:
    with Scope(STEP_S) as scope:
        if blockers := move.why_occupied(scope, state.databases):
            raise MoveError(blockers[0])
        if state.phase == "reopened":
            move.target.allow_writes(scope, state.databases)
    move.memory = Memory(move.memory.epoch, move.memory.lineage)
    # Keep the address, so that the pooler pods' clients stay on the source.
    move.save(State(state.name, state.databases, "checking", move.memory.lineage, state.address, state.roles))
    return "starting from the beginning"


def _compare(move: Context) -> str:
    replica = move.memory.replica
    if move.pauses:
        raise MoveError("with move.pause, the switch itself compares the copy")
    if replica is None or replica.is_busy:
        raise MoveError("the copy or a comparison has not finished; see `kube-flask move`")
    move.memory.blockers = []
    replica.start_comparison()
    return "comparing"


def _stop_or_start(move: Context, state: State, action: str) -> str:
    if action == "start" and states.is_restored(state, move.memory.lineage):
        raise MoveError(RESTORED)
    move.forget_replica()
    move.memory = Memory(move.memory.epoch, move.memory.lineage, holds=move.memory.holds)
    again = replace(state, lineage=move.memory.lineage, failed_pause="")
    move.save(replace(again, phase="stopping" if action == "stop" else "checking"))
    return "removing the copy" if action == "stop" else "starting from the beginning"


def _switch(move: Context, *, disconnect: bool) -> str:
    with Scope(STEP_S, shares=True) as scope:
        move.memory.blockers = run_step(move, scope)
        addresses = _require_ready(move, scope, disconnect=disconnect)
    assert move.state is not None
    assert move.memory.replica is not None
    memory = move.memory
    with ExitStack() as cleanup:
        scope = cleanup.enter_context(Scope(STEP_S))
        try:
            switch, began = _commit(move, scope, move.state, move.memory.replica, addresses)
        except ERRORS as error:
            cleanup.close()
            raise MoveError(f"{brief(error)}. {_give_up(move)}") from error
        move.announce("target opened")
        move.hold(False)
        states_now = move.platform.poolers.update(addresses)
        held_s = time.monotonic() - began
        move.announce("clients released")
        # The comparison takes over the sessions with their snapshots.
        cleanup.pop_all()

    def compare() -> None:
        memory.compared = switch.compare()

    memory.final_comparison = Job(scope, compare)
    late = [address for address, now in states_now.items() if now != "target"]
    rest = f"; the pooler pods at {', '.join(late)} have not followed yet" if late else ""
    return f"switched; the pooler pods held their clients for {held_s:.2f} s{rest}"


def _commit(
    move: Context, scope: Scope, state: State, replica: Replica, poolers: list[str]
) -> tuple[Switch, float]:
    """Close the source and open the target. Return the switch, and when the hold of the clients began."""
    switch = Switch(scope, replica, move.target, move.announce)
    state = move.save(replace(state, phase="switching", closed=switch.check(state.roles)))
    began = drain(move.platform.poolers, poolers, move.hold)
    scope.limit(PAUSE_S + 5 * move.settings.failpoints.seconds("move-slow-steps"))
    move.announce("clients held")
    switch.freeze_source(state.closed)
    scope.limit(None)
    switched = replace(state, phase="switched", switched_at=time.time(), timeline=replica.source.timeline)
    move.memory.is_source_closed = True
    move.save(replace(switched, schemas=fingerprints(replica.databases), failed_pause=""), open_roles=True)
    return switch, began


def _give_up(move: Context) -> str:
    """Reopen the source at once if that is safe, and return which side accepts writes."""
    with suppress(*ERRORS), Scope(STEP_S) as scope:
        state = move.load()
        if state is not None and state.phase == "switched":
            return "The switch is done nevertheless"
        if state is not None and state.closed:
            reopen(move, scope, state)
        return "Nothing was switched, and the source accepts writes"
    return "The primary will reopen the source, or complete the switch; see `kube-flask move`"


def _require_ready(move: Context, scope: Scope, *, disconnect: bool) -> list[str]:
    """Return the pooler pods' addresses. Raises MoveError if a switch would fail or cut clients off."""
    state, memory, poolers = move.state, move.memory, move.platform.poolers
    if (why := move.why_not_ready()) or state is None:
        raise MoveError(f"not ready: {why}")
    if memory.direct_clients and not disconnect:
        raise MoveError(
            f"these clients bypass the pooler pods and would be locked out: {', '.join(memory.direct_clients)}."
            " Point them here, or add --disconnect"
        )
    verifiers = dict(move.target.admin(scope).rows("SELECT rolname, rolpassword FROM pg_authid"))
    for role, (password, _) in move.logins(state).items():
        if role not in move.groups() and not fits_verifier(password, verifiers.get(role)):
            raise MoveError(
                f"the role {role} does not have the password of its Secret here yet; see `kube-flask status`"
            )
    addresses = poolers.addresses()
    if set(poolers.update(addresses).values()) != {"source"}:
        raise MoveError("not every pooler pod leads to the source yet; wait until their rollout has finished")
    return addresses
