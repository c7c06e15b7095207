"""`ha move reopen`: return to the source after the switch.

This reverses the switch. The pooler pods hold their clients, the roles are closed here, the databases become read-only
by default, and later writes are copied back. One synchronous commit then gives the phase `reopened`, and only after it
is the source opened (steps.reopen). Before that commit, any failure is undone by opening this side again. The data here
is never removed.
"""

from __future__ import annotations

import logging
from dataclasses import replace
from functools import partial

from ha.base.twin_logins import TWINNED, twin
from ha.move import source_fence, stand_in
from ha.move.context import ERRORS, STEP_S, Context
from ha.move.copy_back import STANDBYS_S, WITH_A_DUMP, CopyBack
from ha.move.scope import MoveError, Scope, brief
from ha.move.source import Source, remove_objects
from ha.move.source_restart import reset_parameters
from ha.move.state import State
from ha.move.target import SUBSCRIBER

__all__ = ["begin", "close_here", "why_not_copied"]

log = logging.getLogger("ha.move")
HOLD_S = 600.0
"""Clients wait this long at most, and then get errors until the copy has ended."""
PLATFORM_ROLES = [name for role in TWINNED for name in (role, twin(role))]
"""These, and the roles that start with kube_flask, have what PUBLIC has, but do not write to the moved databases."""
CLOSED_ROLES = "SELECT rolname::text FROM pg_roles WHERE NOT rolcanlogin"
PREPARED = "SELECT quote_literal(gid) FROM pg_prepared_xacts WHERE database = current_database()"


def why_not_copied(state: State, *, is_source_open: bool) -> str:
    """Return why the source may have rows that a copy from here would destroy, or ""."""
    if is_source_open or state.was_open:
        return "the source has been open since the switch, by hand or after a failover, and may have newer writes"
    return "the copy differed from the source at the switch" if state.has_differed else ""


def begin(move: Context, scope: Scope, state: State, *, copies: bool) -> str:
    """Record the request, unless it is known to fail. The next step carries it out. Raises one of ERRORS."""
    source, state = move.locate(scope, state)
    # Since the switch, roles may have been declared, and others removed.
    roles = {*move.target.open_roles(scope, state.roles), *move.logins(state)}
    state = replace(state, roles=sorted(roles))
    if copies:
        _require_no_writers(move, scope, state)
        _copy_back(move, scope, source, state).check()
    begun = replace(state, phase="reopening", copies_back=copies, failed_reopen="")
    # In this phase the route leads to the source, which is still closed.
    move.hold(True)
    move.save(replace(begun, lineage=move.memory.lineage))
    return "copying later writes back, and reopening the source" if copies else "reopening the source"


def close_here(move: Context, state: State) -> State | None:
    """Close the roles here and copy back. Return the state after the commit point, or None if it was undone."""
    move.memory.hold_s = HOLD_S
    move.hold(True)
    try:
        with Scope() as scope:
            state = _close_and_copy(move, scope, state)
    except ERRORS as error:
        log.warning("move: the source was not reopened: %s", brief(error))
        # With these two flags, the next step drops the copy's roles on both sides.
        undone = replace(state, phase="switched", is_loaded=True, is_published=True)
        move.load()
        with Scope(STEP_S) as scope:
            move.target.allow_writes(scope, state.databases)
        move.save(replace(undone, failed_reopen=brief(error)), open_roles=True)
        move.hold(False)
        move.platform.poolers.update(move.platform.poolers.addresses())
        return None
    finally:
        move.memory.step = ""
    state = move.save(replace(state, phase="reopened"))
    move.announce("source chosen")
    return state


def _close_and_copy(move: Context, scope: Scope, state: State) -> State:
    source, state = move.locate(scope, state)
    if state.is_published:
        # A backup from before the cleanup was restored, and no later phase would clean up.
        remove_objects(scope, source, state.databases)
        state = reset_parameters(move, scope, move.save(replace(state, is_published=False)))
    here, poolers = move.target.admin(scope), move.platform.poolers
    poolers.update(poolers.addresses())
    move.announce("clients held")
    source_fence.await_logins(scope, here)
    source_fence.close(here, move.target.open_roles(scope, state.roles), state.databases)
    # This includes an undeclared role that the operator has just closed, because its sessions go on.
    source_fence.terminate(scope, here, here.column(CLOSED_ROLES), state.databases)
    # A superuser, or the caller of a SECURITY DEFINER function, is read-only by default only in a new session.
    source_fence.terminate_present(scope, here, SUBSCRIBER, state.databases)
    # This fails on a former primary, whose successor may have newer rows.
    move.save(state)
    move.announce("target closed")
    if state.copies_back:
        _require_no_writers(move, scope, state)
        count = _copy_back(move, scope, source, state).run(partial(move.save, state))
        log.info("move: copied %d tables back to the source", count)
        move.memory.step = "waiting until the source's standbys have the copy"
        source_fence.await_standbys(
            scope, source.admin(scope, next(iter(state.databases.values()))), STANDBYS_S
        )
        move.announce("copied back")
        now, state = move.locate(scope, state)
        if now.timeline != source.timeline:
            raise MoveError("the source has failed over during the copy")
    return state


def _require_no_writers(move: Context, scope: Scope, state: State) -> None:
    """Raise MoveError if closing the declared roles leaves a way to write here, because the source would lack that."""
    for database in state.databases:
        here = move.target.admin(scope, database)
        found = source_fence.open_writers(here, [*state.roles, *PLATFORM_ROLES])
        if writers := [one for one in found if not one.lstrip('"').startswith("kube_flask")]:
            raise MoveError(
                f"the role {writers[0]} could still write to {database} here after the copy. Declare it in `roles`,"
                f" or run here: ALTER ROLE {writers[0]} NOLOGIN"
            )
        if prepared := here.column(PREPARED):
            raise MoveError(f"commit or roll back the prepared transaction {prepared[0]} in {database} here")
        scope.close(here)


def _copy_back(move: Context, scope: Scope, source: Source, state: State) -> CopyBack:
    admin = source.admin(scope, next(iter(state.databases.values())))
    is_open = bool(stand_in.open_roles(admin, state.closed, source.probe_role))
    if why := why_not_copied(state, is_source_open=is_open):
        raise MoveError(f"{why}, so later writes are not copied back. {WITH_A_DUMP}")

    def report(step: str) -> None:
        move.memory.step = step

    return CopyBack(scope, source, move.target, state, report)
