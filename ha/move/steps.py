"""The steps that carry a move through its phases. Each is short, and can be repeated after any failure."""

from __future__ import annotations

import logging
import secrets
import time
from contextlib import suppress
from dataclasses import replace

from ha.base.process import back_off_s
from ha.databases.declared import Declared
from ha.move import facts, source_fence, source_restart, stand_in, trial, way_back
from ha.move import state as states
from ha.move.checks import Finding, findings, is_same_locale
from ha.move.context import RESTORED, STEP_S, Context, Memory
from ha.move.scope import MoveError, Scope, Session, quoted
from ha.move.snapshot_copy import SnapshotCopy
from ha.move.source import OLDEST_WITH_PAUSE, Source, create_owner, remove_objects
from ha.move.state import State
from ha.move.target import SUBSCRIBER

__all__ = ["reopen", "run_step"]

log = logging.getLogger("ha.move")
RETRY_S, RETRY_MAX_S = 15.0, 3600.0
"""The back-off after a failed copy, because each copy is a load on the source."""
RESTORED_BEFORE_THE_CLEANUP = (
    "the state of the move is from a backup or from before `kube-flask unlock`, so the source is left as it is. "
    "Drop any"
    " replication slot there that starts with {}, and remove `move` from the settings"
)
RESTORED_ON_THE_WAY_BACK = (
    "the state of the move is from a backup or from before `kube-flask unlock`, "
    "in the middle of `kube-flask move reopen`. Run that"
    " command again"
)
RESTORED_BEFORE_THE_WAY_BACK = (
    "the source is open, and the data here is from a backup or from before `kube-flask unlock`, "
    "so the roles were closed here."
    " To use this data instead of the source's, give them NOLOGIN on the source, and then LOGIN here"
)
BOTH_SIDES = "these roles can log in on the source again, so BOTH sides accept writes: {}"


def run_step(move: Context, scope: Scope) -> list[str]:
    """Do one step, and return what keeps the move from going on."""
    state, memory = move.state, move.memory
    step = states.next_step(
        state, move.config["databases"], memory.lineage, has_copy=memory.replica is not None
    )
    if step == "claim" or state is None:
        blockers = _claim(move, scope)
        if blockers and state and state.phase != "switched":
            with suppress(MoveError):
                _track_source(move, scope, state)
        return blockers
    if step == "wait":
        if states.is_restored(state, memory.lineage):
            return [RESTORED_ON_THE_WAY_BACK if state.phase in ("reopening", "reopened") else RESTORED]
        return _track_source(move, scope, state)
    if step in ("check", "follow"):
        state = _keep_target_closed(move, scope, state)
    steps = {
        "check": _check,
        "follow": _follow,
        "discard": _discard,
        "resume": source_restart.resume_failover,
        "go back": _go_back,
        "reopen": reopen,
        "finish": _finish,
    }
    return steps[step](move, scope, state)


def _track_source(move: Context, scope: Scope, state: State) -> list[str]:
    """After `ha move stop`, the pooler pods' clients still have to follow a failover of the source."""
    if state.lineage in ("", move.memory.lineage):
        move.locate(scope, state)
    return []


def _claim(move: Context, scope: Scope) -> list[str]:
    """Begin a new move if the target's databases are empty. Otherwise return why not."""
    databases = move.config["databases"]
    if blockers := move.why_occupied(scope, databases):
        return blockers
    if move.state and move.state.phase == "reopened":
        move.target.allow_writes(scope, move.state.databases.keys() & databases.keys())
    move.save(State(f"{SUBSCRIBER}_{secrets.token_hex(4)}", databases, lineage=move.memory.lineage))
    return []


def _keep_target_closed(move: Context, scope: Scope, state: State) -> State:
    declared = move.platform.declared().roles
    moving = {name for name, role in declared.items() if set(role.databases) & set(state.databases)}
    roles, lineage = sorted({*state.roles, *moving}), move.memory.lineage
    if (roles, lineage) != (state.roles, state.lineage):
        state = move.save(replace(state, roles=roles, lineage=lineage))
    move.target.close_roles(scope, roles)
    return state


def _check(move: Context, scope: Scope, state: State) -> list[str]:
    """Run the checks, and start the copy if nothing blocks it."""
    memory, declared = move.memory, move.platform.declared()
    if state.databases != move.config["databases"] or not state.databases.keys() <= declared.databases.keys():
        return [
            "the databases in the settings have changed; run `kube-flask move stop` to begin with the new ones"
        ]
    source, state = move.locate(scope, state)
    if source.major < OLDEST_WITH_PAUSE:
        return [
            f"the source is older than PostgreSQL {OLDEST_WITH_PAUSE}; use pg_dump, as in docs/how-to/dump.md"
        ]
    owners = {name: declared.databases[name].owner for name in state.databases}
    if blockers := move.why_occupied(scope, state.databases) or _why_foreign(move, scope, owners):
        return blockers
    _apply_locales(move, scope, state, declared)
    # This reads the schema, which has to precede the checks.
    replica, logins = SnapshotCopy(scope, source, move.target, state, move.announce), move.logins(state)
    volume = move.settings.volume
    seen = facts.collect(
        scope, source, move.target, state.databases, owners, logins, volume, pauses=move.pauses
    )
    seen, found = source_restart.assess(move, scope, state, seen)
    found += map(Finding, stand_in.obstacles(scope, source, list(state.databases.values())))
    missing = sorted(set(owners.values()) - seen.roles.keys()) if move.config.get("create_owner") else []
    is_waived = move.config.get("allow_unlimited_slot", False)
    found += findings(seen, declared, logins, allow_unlimited_slot=is_waived, creates_owner=bool(missing))
    memory.notes = [one.text for one in found if not one.blocks]
    if (blockers := [one.text for one in found if one.blocks]) or time.monotonic() < memory.retry_at:
        return blockers
    if missing:
        return _create_owners(scope, source, {role: logins[role] for role in missing})
    if move.pauses or memory.needs_restart:
        _note_direct_clients(move, scope, source, state)
        return trial.start_once(move, state, replica, owners)
    memory.checked = None
    move.save(replace(state, phase="copying", copies=state.copies + 1, is_loaded=True, is_published=True))
    replica.start(scope, owners)
    memory.replica = replica
    return []


def _why_foreign(move: Context, scope: Scope, owners: dict[str, str]) -> list[str]:
    """Each new copy drops its databases, so a role with CREATEDB can take a name before the agent has noticed."""
    return [
        f"the database {name} belongs to {found} here, instead of {owners[name]}; see `kube-flask status`"
        for name, found in move.target.owners(scope, owners).items()
        if found != owners[name]
    ]


def _create_owners(scope: Scope, source: Source, logins: dict[str, tuple[str, str]]) -> list[str]:
    """Create these roles on the source. The next step checks again, and then starts the copy."""
    for role, (password, database) in logins.items():
        if not password:
            return [f"waiting for the password of the role {role}; see `kube-flask status`"]
        create_owner(source.admin(scope, database), source, role, password)
        log.info("move: created the role %s on the source, as a member of %s", role, source.user)
    return []


def _apply_locales(move: Context, scope: Scope, state: State, declared: Declared) -> None:
    """Drop an empty database whose locale in the settings has changed, because PostgreSQL cannot alter it."""
    for name in state.databases:
        wanted = declared.databases[name].locale.replace("POSIX", "C")
        if wanted and not is_same_locale(wanted, move.target.admin(scope, name).column(facts.LOCALE)[0]):
            move.target.drop_databases(scope, [name])
            raise MoveError(f"waiting for the agent to create the database {name} with its new locale")


def _follow(move: Context, scope: Scope, state: State) -> list[str]:
    memory, replica = move.memory, move.memory.replica
    assert replica is not None
    source, state = move.locate(scope, state)
    if isinstance(replica, SnapshotCopy) and replica.is_trial:
        return trial.follow(move, scope, state, source, replica)
    if why := replica.why_invalid(scope, source):
        log.warning("move: starting over: %s", why)
        memory.failures, memory.restarted_because = memory.failures + 1, why
        memory.retry_at = time.monotonic() + back_off_s(memory.failures - 1, RETRY_S, RETRY_MAX_S)
        move.forget_replica()
        return _discard(move, scope, state)
    if replica.copy_s is not None and state.phase == "copying":
        memory.failures = 0
        state = move.save(replace(state, phase="following"))
    _note_direct_clients(move, scope, source, state)
    memory.notes = list(dict.fromkeys([*memory.notes, *replica.notes]))
    replica.follow(scope)
    if replica.job and not replica.is_busy and replica.job.error:
        return [f"the comparison failed ({replica.job.error}); run `kube-flask move compare`"]
    return replica.differences or []


def _note_direct_clients(move: Context, scope: Scope, source: Source, state: State) -> None:
    theirs, poolers = list(state.databases.values()), move.platform.poolers.addresses()
    admin = source.admin(scope, theirs[0])
    # With create_owner, the application may still log in as the administrator, and a restart would cut it off.
    is_shared = move.memory.needs_restart and move.config.get("create_owner")
    roles = [*state.roles, source.user] if is_shared else state.roles
    move.memory.direct_clients = source_fence.direct_clients(
        admin, state.name, roles, theirs, poolers, source.probe_role
    )


def _discard(move: Context, scope: Scope, state: State) -> list[str]:
    """Remove a copy from both sides. The source comes first, and the target also if the source is unreachable."""
    is_stopping = state.phase == "stopping"
    if state.phase in ("copying", "following"):
        if not move.pauses:
            move.memory.restarted_because = move.memory.restarted_because or "the primary has changed"
        state = replace(state, phase="checking")
    # This write fails on a former primary, which must not remove what its successor has created.
    move.save(state)
    move.target.unsubscribe(scope, state.databases)
    try:
        if state.is_published:
            source, state = move.locate(scope, state)
            remove_objects(scope, source, state.databases)
            state = move.save(replace(state, is_published=False))
    finally:
        if state.is_loaded and move.is_known:
            _require_unused(move, scope, state)
            move.target.drop_databases(scope, state.databases)
            move.target.drop_roles(scope, state.name, ())
            state = move.save(replace(state, is_loaded=False), open_roles=is_stopping)
    if is_stopping:
        state = source_restart.reset_parameters(move, scope, state)
        move.save(replace(state, phase="stopped"), open_roles=True)
    return []


def _require_unused(move: Context, scope: Scope, state: State) -> None:
    if opened := move.target.open_roles(scope, state.roles):
        raise MoveError(
            f"the role {opened[0]} was given LOGIN here, so the copy may be in use and is not dropped. If it is"
            f" not in use, run here: ALTER ROLE {quoted(opened[0])} NOLOGIN"
        )


def _go_back(move: Context, _: Scope, state: State) -> list[str]:
    # The copy has no time limit, so the step's scope may be over afterwards.
    if committed := way_back.close_here(move, state):
        with Scope(STEP_S) as scope:
            reopen(move, scope, committed)
    return []


def reopen(move: Context, scope: Scope, state: State) -> list[str]:
    """Open the source: after a switch that has not reached its commit point, or at the end of `ha move reopen`."""
    # This write fails on a former primary, whose successor may have switched.
    source, state = move.locate(scope, move.save(state))
    theirs = list(state.databases.values())
    # After a restore, `ha move stop` may undo a switch that the state lacks.
    if state.phase != "switching":
        stand_in.remove(scope, source, theirs)
    source_fence.reopen(scope, source.admin(scope, theirs[0]), state.name, state.closed, theirs)
    move.save(replace(state, phase="following" if state.phase == "switching" else state.phase, closed=[]))
    move.hold(False)
    move.platform.poolers.update(move.platform.poolers.addresses())
    log.warning("move: the switch was given up, and the source accepts writes again")
    return []


def _finish(move: Context, scope: Scope, state: State) -> list[str]:
    """After the switch: record the comparison, remove the move's objects, and keep the source closed."""
    memory = move.memory
    move.forget_replica()
    if not state.probe_role and move.config.get("probe_role") in state.closed:
        state = move.save(replace(state, probe_role=move.config["probe_role"]))
    if state.is_loaded:
        move.target.unsubscribe(scope, state.databases)
        if memory.final_comparison and memory.final_comparison.is_running:
            return _guard_source(move, scope, *move.locate(scope, state))[1]
        move.target.drop_roles(scope, state.name, state.databases)
        state = move.save(replace(state if state.result else _with_verdict(state, memory), is_loaded=False))
        memory.final_comparison = None
    if state.lineage not in ("", memory.lineage):
        leftovers = [RESTORED_BEFORE_THE_CLEANUP.format(state.name)] if state.is_published else []
        return _guard_restored(move, scope, state) or leftovers
    source, state = move.locate(scope, state)
    state, blockers = _guard_source(move, scope, source, state)
    if state.is_published:
        remove_objects(scope, source, state.databases)
    state = source_restart.reset_parameters(move, scope, state)
    if (cleaned := replace(state, is_published=False, timeline=source.timeline)) != state:
        move.save(cleaned)
    return blockers


def _guard_restored(move: Context, scope: Scope, state: State) -> list[str]:
    """Close the roles here if the source is open, because a backup may predate `ha move reopen`.

    This only reads the source, and closes the roles only once, so that an operator can choose the restored data.
    """
    source, state = move.locate(scope, state)
    admin = source.admin(scope, next(iter(state.databases.values())))
    reopened = stand_in.open_roles(admin, state.closed, source.probe_role)
    move.memory.is_source_closed = False if reopened else None
    if not reopened:
        return []
    roles = [*state.roles, *move.logins(state)]
    if not state.was_open:
        log.error("move: the source is open after a restore or `kube-flask unlock`; closing the roles here")
        move.target.close_roles(scope, roles)
        move.save(replace(state, was_open=True))
    if move.target.open_roles(scope, roles):
        return [BOTH_SIDES.format(", ".join(reopened))]
    return [RESTORED_BEFORE_THE_WAY_BACK]


def _guard_source(move: Context, scope: Scope, source: Source, state: State) -> tuple[State, list[str]]:
    theirs = list(state.databases.values())
    admin = source.admin(scope, theirs[0])
    reopened = stand_in.open_roles(admin, state.closed, source.probe_role)
    if reopened and not state.was_open:
        state = move.save(replace(state, was_open=True))
    blockers = _close_again(scope, source, admin, state, reopened) if reopened else []
    move.memory.is_source_closed = not blockers
    if not blockers and source.probe_role in state.closed:
        stand_in.install(scope, source, theirs, state.closed)
    return state, blockers


def _close_again(
    scope: Scope, source: Source, admin: Session, state: State, reopened: list[str]
) -> list[str]:
    theirs = list(state.databases.values())
    if not states.may_close_again(state, source.timeline, time.time()):
        return [BOTH_SIDES.format(", ".join(reopened))]
    log.error("move: the source has failed over; closing these roles on it again: %s", ", ".join(reopened))
    source_fence.close(admin, reopened, theirs)
    source_fence.terminate(scope, admin, reopened, theirs)
    return []


def _with_verdict(state: State, memory: Memory) -> State:
    """Log the outcome of the comparison at the switch, and return the state that records it."""
    if (found := memory.compared) is None:
        why = memory.final_comparison.error if memory.final_comparison else "the primary has changed"
        result = f"the comparison at the switch did not finish: {why}"
        state = replace(state, result=result, is_equal=False, has_differed=False)
    else:
        state = replace(state, result=str(found), is_equal=found.is_equal, has_differed=bool(found.differing))
    log.log(logging.ERROR if found is None or found.differing else logging.INFO, "move: %s", state.result)
    return state
