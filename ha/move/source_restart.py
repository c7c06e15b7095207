"""`ha move restart`: give a source with repmgr the parameters for logical replication, without a failover.

A restart of the pods would promote a standby, and the former primary can return as a second primary. Here only the
primary's PostgreSQL restarts, inside its container, while no standby can be promoted. No name changes in DNS, and no
start script chooses a role.
"""

from __future__ import annotations

import logging
import shlex
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace

import psycopg2
import psycopg2.errors

from ha.move import repmgr, source_fence
from ha.move.checks import Finding, ServerFacts
from ha.move.context import ERRORS, STEP_S, Context
from ha.move.scope import MoveError, Scope, Session, brief
from ha.move.source import SeveralPrimaries, Source, servers
from ha.move.source_disk import free_mb
from ha.move.state import State
from ha.move.switch import drain

__all__ = ["MAY_BE_PAUSED", "assess", "reset_parameters", "restart", "resume_failover", "settling_s"]

log = logging.getLogger("ha.move")
DOWN_S, RECOVERY_S = 240.0, 90.0
"""How long the command waits for the primary, and then for the standbys and each repmgrd."""
UNNOTICED_S, SETTLE_S = 10.0, 90.0
ANSWER_S = 2.0
"""The wait for the answer to the restart. A slow server still runs the statement afterwards."""
GIVE_UP_S = 600.0
"""Failover is turned on again without an instance that has not answered for this long, once another one answers."""
MAY_BE_PAUSED = (
    "the source's automatic failover may still be off, "
    "because an instance did not answer after `kube-flask move restart`; see"
    " docs/how-to/move.md#turn-the-sources-failover-on-by-hand"
)
PARAMETERS = "SELECT current_setting('wal_level'), current_setting('max_slot_wal_keep_size') <> '-1'"
PENDING = """
SELECT format('the restart would also apply this change of the source''s parameters, or fail on it: %s. Undo it',
        concat_ws(' in ', coalesce(name, error), sourcefile || ', line ' || sourceline))
    FROM pg_file_settings f WHERE error IS NOT NULL AND coalesce(name, error) !~ 'wal_level'
    AND NOT EXISTS (SELECT FROM pg_settings s WHERE s.name = f.name AND source IN ('command line', 'override'))
UNION ALL SELECT format('the source would not start with line %s of its pg_hba.conf: %s', line_number, error)
    FROM pg_hba_file_rules WHERE error IS NOT NULL
"""
"""This reads the files, because pg_settings.pending_restart shows a change only after a reload, and may outlast it."""
LOGICAL_SLOTS = "SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical'"
PATHS = "SELECT setting || '/pg_ctl', current_setting('data_directory') FROM pg_config WHERE name = 'BINDIR'"
STARTED = "SELECT pg_postmaster_start_time()"
RESTART = """
log=/proc/1/fd/1; (: >> $log) 2>/dev/null || log=/dev/null
setsid {pg_ctl} restart --pgdata={data} --mode=fast --timeout=86400 --silent < /dev/null >> $log 2>&1 &
"""
"""The shutdown ends the session that runs this, so pg_ctl leaves it. At its timeout, pg_ctl would start no server."""


def settling_s(down_s: float) -> float:
    """Return how long failover stays off after the primary is back.

    A primary that was down for longer may have become unready, which removes its name from DNS. While the caches
    disagree about that name, a standby would take the running primary for dead.
    """
    return 0.0 if down_s < UNNOTICED_S else SETTLE_S


def read_cluster(move: Context, scope: Scope, state: State) -> repmgr.Cluster:
    """Return the source's repmgr cluster. Raises MoveError if no host has an address."""
    found = servers(move.login(state), move.config["hosts"], move.domain)
    return repmgr.read(scope, found, next(iter(state.databases.values())))


def obstacles(cluster: repmgr.Cluster) -> Iterator[str]:
    """Yield what forbids the restart of a cluster that has a primary."""
    yield from repmgr.problems(cluster)
    for one in cluster.instances:
        if one.is_paused:
            yield (
                f"an operator has paused repmgrd on {one.name}, and the restart would end that pause. When that is"
                " safe, run in repmgr's database on that instance: SELECT repmgr.repmgrd_pause(false)"
            )
    yield from cluster.instances[0].session.column(PENDING)


def assess(move: Context, scope: Scope, state: State, seen: ServerFacts) -> tuple[ServerFacts, list[Finding]]:
    """Set `needs_restart`. If it holds, return the facts as they will be after `restart`, and its obstacles."""
    has_limit = seen.limits_slots or move.config.get("allow_unlimited_slot")
    is_prepared = move.pauses or (seen.wal_level == "logical" and has_limit)
    cluster = repmgr.Cluster() if is_prepared else read_cluster(move, scope, state)
    move.memory.needs_restart = cluster.outlives_postgres
    if not cluster.outlives_postgres:
        return seen, []
    return replace(seen, wal_level="logical", limits_slots=True), [*map(Finding, obstacles(cluster))]


def restart(move: Context, *, disconnect: bool) -> str:
    """Set the parameters, restart the source's primary if they need that, and return a message. Raises ERRORS.

    The caller has just run the checks.
    """
    assert move.state is not None
    move.memory.checked = None
    with Scope(STEP_S) as scope:
        source, state = move.locate(scope, move.state)
        admin = source.admin(scope, next(iter(state.databases.values())))
        [(wal_level, limits_slots)] = admin.rows(PARAMETERS)
        if wal_level != "logical":
            _require_relayed(move, disconnect=disconnect)
        limit = "" if limits_slots or move.config.get("allow_unlimited_slot") else _limit_slots(move, admin)
    if wal_level == "logical":
        return f"the source needed no restart{limit}"
    try:
        name, down_s = _restart_primary(move, source)
    except ERRORS as error:
        raise MoveError(
            f"the restart has failed ({brief(error)}); repeat the command when `kube-flask move` shows no obstacle"
        ) from error
    return f"restarted PostgreSQL on {name} in {down_s:.1f} s, without a failover{limit}"


def _require_relayed(move: Context, *, disconnect: bool) -> None:
    if move.memory.direct_clients and not disconnect:
        raise MoveError(
            "these clients bypass the pooler pods, and the restart would fail their logins:"
            f" {', '.join(move.memory.direct_clients)}. Stop the old pgpool, or add --disconnect"
        )
    if set(move.platform.poolers.update(move.platform.poolers.addresses()).values()) != {"source"}:
        raise MoveError("not every pooler pod leads to the source yet; wait until their rollout has finished")


def _alter(move: Context, admin: Session, name: str, value: str) -> None:
    assert move.state is not None
    move.save(replace(move.state, altered=sorted({*move.state.altered, name})))
    admin.rows(f"ALTER SYSTEM SET {name} = %s", (value,))


def _limit_slots(move: Context, admin: Session) -> str:
    """Let replication slots keep WAL up to half of the free space, and return a clause that says so."""
    if (free := free_mb(admin, "pg_wal")) is None:
        raise MoveError("cannot measure the source's free space; set its max_slot_wal_keep_size yourself")
    megabytes = min(free // 2, 1 << 30)
    _alter(move, admin, "max_slot_wal_keep_size", f"{megabytes}MB")
    admin.rows("SELECT pg_reload_conf()")
    return f"; its replication slots keep at most {megabytes} MB of WAL, which is half of its free space"


def _restart_primary(move: Context, source: Source) -> tuple[str, float]:
    """Return the primary's name and its downtime. After any failure, a later step turns failover on again."""
    assert move.state is not None
    down_s = 0.0
    move.save(replace(move.state, failover_off_until=time.time() + STEP_S + DOWN_S + RECOVERY_S + SETTLE_S))
    try:
        with Scope(STEP_S) as scope:
            cluster = _prepare(move, scope, source)
            session, began = cluster.instances[0].session, time.monotonic()
            [started] = session.column(STARTED)
            scope.limit(DOWN_S + STEP_S / 10)
            try:
                _hold_clients(move, scope, session)
                down_s = DOWN_S
                _begin_restart(source, next(iter(move.state.databases.values())))
                _await_primary(scope, source, move.state, started)
                down_s = time.monotonic() - began
            finally:
                move.hold(False)
                move.memory.hold_s = 0.0
                move.platform.poolers.update(move.platform.poolers.addresses())
        move.announce("source restarted")
        _await_recovery(move, source)
    finally:
        move.save(replace(move.state, failover_off_until=time.time() + settling_s(down_s)))
    return cluster.instances[0].name, down_s


def _prepare(move: Context, scope: Scope, source: Source) -> repmgr.Cluster:
    """Do all that can fail or take long while the clients are still served, and turn failover off last."""
    assert move.state is not None
    before = read_cluster(move, scope, move.state)
    if not before.outlives_postgres or any(obstacles(before)):
        raise MoveError("the source has just changed, and was not restarted")
    session = before.instances[0].session
    [(pg_ctl, _)] = session.rows(PATHS)
    repmgr.run_shell(session, f"setsid {shlex.quote(pg_ctl)} --version > /dev/null")
    # This leaves little for the checkpoint of the shutdown.
    session.rows("SET statement_timeout = 0")
    session.rows("CHECKPOINT")
    repmgr.pause(scope, before)
    move.announce("failover turned off")
    # A failover may have begun before the pause, or an instance may have restarted since.
    cluster = read_cluster(move, scope, move.state)
    paused = [replace(one, is_paused=True) for one in before.instances]
    if list(cluster.instances) != paused or any(repmgr.problems(cluster)):
        raise MoveError("the source has just changed, and was not restarted")
    if move.locate(scope, move.state)[0].address != source.address:
        raise MoveError("the source has just failed over, and was not restarted")
    _alter(move, session, "wal_level", "logical")
    return cluster


def _hold_clients(move: Context, scope: Scope, session: Session) -> None:
    assert move.state is not None
    poolers, roles = move.platform.poolers.addresses(), [*move.state.roles, "postgres"]
    move.memory.hold_s = DOWN_S
    drain(move.platform.poolers, poolers, move.hold)
    source_fence.await_logins(scope, session)
    source_fence.terminate_idle_from(scope, session, poolers, roles, list(move.state.databases.values()))


def _begin_restart(source: Source, database: str) -> None:
    """Start pg_ctl. The shutdown may end its shell or this session before the answer.

    Before PostgreSQL 16 the new server inherits this session's socket, so libpq would then wait for ever.
    """
    with Scope(STEP_S) as scope:
        session = source.admin(scope, database)
        [(pg_ctl, data)] = session.rows(PATHS)
        scope.limit(ANSWER_S)
        with suppress(psycopg2.OperationalError, psycopg2.errors.ExternalRoutineException):
            repmgr.run_shell(session, RESTART.format(pg_ctl=shlex.quote(pg_ctl), data=shlex.quote(data)))


def _await_primary(scope: Scope, source: Source, state: State, started: object) -> None:
    def is_back() -> bool:
        with suppress(psycopg2.Error), Scope(DOWN_S) as attempt:
            return source.admin(attempt, next(iter(state.databases.values()))).column(STARTED) != [started]
        return False

    if not scope.wait(is_back, DOWN_S):
        raise MoveError(
            f"the source's primary at {source.address} is not back after {DOWN_S:g} s; see its log. Do not delete a"
            f" pod. No standby is promoted until it has been down for {repmgr.PATIENCE_S // 60} minutes"
        )


def _await_recovery(move: Context, before: Source) -> None:
    """Check that the same instance is the only primary, with the new parameter and with all its standbys."""

    def why_not() -> str:
        assert move.state is not None
        with Scope(STEP_S, shares=True) as scope:
            try:
                source, state = move.locate(scope, move.state)
            except SeveralPrimaries:
                raise
            except MoveError as error:
                # After a slow restart, the primary has no name in DNS until its pod is ready again.
                return brief(error)
            if (source.address, source.timeline) != (before.address, before.timeline):
                raise MoveError("the source has failed over during its restart")
            if source.admin(scope, next(iter(state.databases.values()))).column(PARAMETERS) != ["logical"]:
                raise MoveError("the source has restarted, but its command line overrides wal_level")
            return next(repmgr.problems(read_cluster(move, scope, state)), "")

    if why := _poll(why_not, RECOVERY_S):
        raise MoveError(f"the source has not recovered yet: {why}")


def _poll(why_not: Callable[[], str], within_s: float) -> str:
    deadline = time.monotonic() + within_s
    while (why := why_not()) and time.monotonic() < deadline:
        time.sleep(1)
    return why


def resume_failover(move: Context, scope: Scope, state: State) -> list[str]:
    """The step that turns the source's failover on again, once `failover_off_until` has passed."""
    late_s = time.time() - state.failover_off_until
    if late_s >= 0:
        cluster = read_cluster(move, scope, state)
        repmgr.resume(cluster)
        if is_resumed := bool(cluster.instances and not cluster.missing):
            log.info("move: the source's automatic failover is on again")
        elif late_s < GIVE_UP_S or not (cluster.instances or state.phase == "stopping"):
            move.locate(scope, state)
            return [
                f"waiting to turn the source's failover on again: {why}" for why in repmgr.problems(cluster)
            ]
        else:
            log.error("move: %s", MAY_BE_PAUSED)
        state = move.save(replace(state, failover_off_until=0.0, may_be_paused=not is_resumed))
    move.locate(scope, state)
    return []


def reset_parameters(move: Context, scope: Scope, state: State) -> State:
    """Remove the parameters that `restart` has set. wal_level keeps its value until the source's next restart."""
    if not state.altered:
        return state
    source, state = move.locate(scope, state)
    admin = source.admin(scope, next(iter(state.databases.values())))
    if slots := admin.column(LOGICAL_SLOTS):
        # With such a slot, PostgreSQL refuses to start with a lower wal_level.
        log.warning("move: the source keeps %s for its slot %s", " and ".join(state.altered), slots[0])
    else:
        for name in state.altered:
            admin.run("ALTER SYSTEM RESET {}", name)
        admin.rows("SELECT pg_reload_conf()")
    return move.save(replace(state, altered=[]))
