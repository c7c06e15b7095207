"""Lock the applications out of the source, and let them in again.

A read-only default stops no client that overrides it, so the roles lose LOGIN. The default is set too, so that a
forgotten job that runs as a superuser gets an error instead of writing to the old database.
"""

from __future__ import annotations

from collections.abc import Collection

from ha.move.catalog import RELATIONS
from ha.move.scope import MoveError, Scope, Session, quoted

__all__ = [
    "ADMINISTRATOR",
    "OPEN_WRITER",
    "await_logins",
    "await_standbys",
    "close",
    "direct_clients",
    "login_roles",
    "open_writers",
    "other_logins",
    "other_writers",
    "reopen",
    "require_standbys",
    "terminate",
    "terminate_all",
    "terminate_idle_from",
    "terminate_present",
    "terminate_probes",
]

WAIT_S = 5.0
LOGIN_S, GRACE_S = 4.0, 1.0
"""How long the switch waits for logins, and then for open transactions, before it cuts them off.

A client on a busy node can need seconds to answer the server's request for its password.
"""
STARTING = """
SELECT pid FROM pg_locks WHERE locktype = 'virtualxid' AND pid IS NOT NULL
EXCEPT SELECT pid FROM pg_stat_activity WHERE usesysid IS NOT NULL OR backend_type <> 'client backend'
"""
"""Backends that are logging in. They may have passed the check for LOGIN, but are not listed under their role yet."""
TERMINATE = """
SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = ANY (%s) AND datname = ANY (%s)
"""
TERMINATE_IDLE = """
SELECT CASE WHEN state = 'idle' AND backend_start < now() - interval '0.5 s' THEN pg_terminate_backend(pid) END
FROM pg_stat_activity
WHERE usename = ANY (%s) AND datname = ANY (%s)
"""
"""A client that has just logged in would fail at its first statement, so it gets a moment for that."""
TERMINATE_ALL = """
SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = ANY (%s) AND application_name <> %s
AND (backend_type = 'client backend' OR wait_event_type = 'Lock' AND usesysid IS NOT NULL)
"""
STANDBYS_BEHIND = """
SELECT application_name FROM pg_stat_replication WHERE replay_lsn IS NOT NULL AND flush_lsn < %s::pg_lsn
AND pid NOT IN (SELECT active_pid FROM pg_replication_slots WHERE slot_type = 'logical' AND active)
"""
MISSING_STANDBYS = """
SELECT slot_name FROM pg_replication_slots
WHERE slot_type = 'physical' AND NOT active AND restart_lsn IS NOT NULL AND slot_name <> 'node_0_epoch_0' ORDER BY 1
"""
"""If the source is a kube-flask, it retains unarchived WAL with that last slot, which no standby uses."""
IS_PROBE = "(usename, client_addr) IS NOT DISTINCT FROM (%s::name, '127.0.0.1'::inet)"
"""The condition for a session of the source's own probes or exporter. It takes their role."""
PROBES = (
    f"SELECT pid FROM pg_stat_activity WHERE {IS_PROBE} AND datname = ANY (%s) AND application_name <> %s"
)
PRESENT = """
SELECT pid FROM pg_stat_activity WHERE datname = ANY (%s) AND backend_type = 'client backend' AND application_name <> %s
"""
TERMINATE_THESE = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE pid = ANY (%s)"
CLIENTS = f"""
SELECT DISTINCT usename, coalesce(host(client_addr), 'a local socket') FROM pg_stat_activity
WHERE usename = ANY (%s) AND datname = ANY (%s) AND backend_type = 'client backend' AND application_name <> %s
AND NOT {IS_PROBE}
"""
OTHER_SESSIONS = f"""
SELECT DISTINCT format('%%s from %%s', usename, coalesce(host(client_addr), 'a local socket')) FROM pg_stat_activity
WHERE datname = current_database() AND backend_type = 'client backend' AND usename <> ALL (%s)
AND application_name <> %s AND NOT {IS_PROBE}
UNION ALL SELECT format('the prepared transaction %%L', gid) FROM pg_prepared_xacts WHERE database = current_database()
"""
"""Any session counts, because privileges do not show who can write: a SECURITY DEFINER function needs none."""
ADMINISTRATOR = """
({0}.rolsuper OR {0}.rolname = current_user OR {0}.rolname ~ '^(rds(_|admin|repladmin|topmgr)|cloudsql)')
"""
"""The condition for a superuser, the user in move.from, or a role of RDS or Cloud SQL. It takes pg_roles' alias."""
OTHER_LOGINS = f"""
SELECT quote_ident(rolname) FROM pg_roles r
WHERE rolcanlogin AND rolname <> ALL (%s) AND rolname !~ '^kube_flask_move_' AND NOT {ADMINISTRATOR.format("r")}
AND has_database_privilege(r.oid, current_database(), 'CONNECT')
"""
OPEN_WRITERS = f"""{RELATIONS.replace("%", "%%")} {OTHER_LOGINS} AND EXISTS (
    SELECT FROM (SELECT oid FROM pg_roles g WHERE pg_has_role(r.oid, g.oid, 'MEMBER') OFFSET 0) g, relations t
    WHERE relkind IN ('r', 'p', 'v') AND (has_any_column_privilege(g.oid, t.oid, 'INSERT, UPDATE')
        OR has_table_privilege(g.oid, t.oid, 'DELETE, TRUNCATE')))
ORDER BY 1
"""
OPEN_WRITER = (
    "the role {0} could still write on the source after the switch. Declare it in `roles`, or run on the source:"
    " ALTER ROLE {0} NOLOGIN"
)
OTHER_MOVERS = """
SELECT pg_terminate_backend(pid) FROM pg_stat_activity
WHERE application_name = %s AND usename = current_user AND backend_type = 'client backend' AND pid <> pg_backend_pid()
"""


def login_roles(admin: Session, roles: Collection[str]) -> list[str]:
    """Return those of the roles that can log in, except the administrator."""
    query = (
        "SELECT rolname FROM pg_roles WHERE rolcanlogin AND rolname = ANY (%s) AND rolname <> current_user"
    )
    return admin.column(query, (list(roles),))


def await_logins(scope: Scope, admin: Session) -> None:
    """Give the logins that began before the hold a moment to finish, because `close` would make them fail."""
    starting = set(admin.column(STARTING))
    scope.wait(lambda: not starting or not starting.intersection(admin.column(STARTING)), LOGIN_S)


def close(admin: Session, roles: Collection[str], databases: Collection[str]) -> None:
    """Refuse new sessions of the roles, in one transaction."""
    statements = [f"ALTER ROLE {quoted(role)} NOLOGIN" for role in roles]
    statements += [
        f"ALTER DATABASE {quoted(one)} SET default_transaction_read_only = on" for one in databases
    ]
    admin.rows("; ".join(statements))


def terminate(scope: Scope, admin: Session, roles: Collection[str], databases: Collection[str]) -> None:
    """Terminate the closed roles' sessions, between transactions if possible, and wait for them. Raises MoveError."""
    starting = set(admin.column(STARTING))
    scope.wait(lambda: not admin.rows(TERMINATE_IDLE, (list(roles), list(databases))), GRACE_S)

    def is_quiet() -> bool:
        if starting:
            starting.intersection_update(admin.column(STARTING))
        return not admin.rows(TERMINATE, (list(roles), list(databases))) and not starting

    if not scope.wait(is_quiet, WAIT_S):
        raise MoveError("a session on the source does not exit, or a login does not finish")


def terminate_idle_from(
    scope: Scope,
    admin: Session,
    addresses: Collection[str],
    roles: Collection[str],
    databases: Collection[str],
) -> None:
    """Terminate the roles' sessions from these addresses, as far as they are between transactions within GRACE_S."""
    query = f"{TERMINATE_IDLE} AND host(client_addr) = ANY (%s)"
    scope.wait(lambda: not admin.rows(query, (list(roles), list(databases), list(addresses))), GRACE_S)


def terminate_all(scope: Scope, admin: Session, name: str, databases: Collection[str]) -> None:
    """Terminate every client's session in these databases but the move's, and wait for them. Raises MoveError."""
    if not scope.wait(lambda: not admin.rows(TERMINATE_ALL, (list(databases), name)), WAIT_S):
        raise MoveError("a session on the source does not exit")


def _terminated(scope: Scope, admin: Session, pids: list[int]) -> bool:
    """Terminate these sessions, and return whether they have exited within WAIT_S."""
    return not pids or scope.wait(lambda: not admin.rows(TERMINATE_THESE, (pids,)), WAIT_S)


def terminate_present(scope: Scope, admin: Session, name: str, databases: Collection[str]) -> None:
    """Terminate the clients' sessions in these databases but the move's. Their clients may log in again at once."""
    pids = admin.column(PRESENT, (list(databases), name))
    if not _terminated(scope, admin, pids):
        raise MoveError("a client's session does not exit")


def terminate_probes(scope: Scope, admin: Session, name: str, role: str, databases: Collection[str]) -> None:
    """Terminate the probes' sessions, which may be a superuser's. Those that begin later are read-only by default."""
    pids = admin.column(PROBES, (role, list(databases), name))
    if not _terminated(scope, admin, pids):
        raise MoveError(f"a session of {role} on the source does not exit")


def require_standbys(admin: Session) -> None:
    """Raise MoveError if a standby with a slot is not connected. If promoted, it would accept the roles."""
    if slots := admin.column(MISSING_STANDBYS):
        raise MoveError(
            f"the source's standby with the slot {slots[0]} is not connected, and would miss the switch. Wait until it"
            f" is back. Only if it is gone for good, run on the source: SELECT pg_drop_replication_slot('{slots[0]}')"
        )


def await_standbys(scope: Scope, admin: Session, within_s: float | None = None) -> None:
    """Wait until the source's standbys have the closed roles, so that its failover cannot reopen them."""
    [lsn] = admin.column("SELECT pg_current_wal_flush_lsn()")
    if not scope.wait(lambda: not admin.rows(STANDBYS_BEHIND, (lsn,)), within_s or WAIT_S):
        raise MoveError(f"a standby of the source lags: {', '.join(admin.column(STANDBYS_BEHIND, (lsn,)))}")


def reopen(
    scope: Scope, admin: Session, name: str, roles: Collection[str], databases: Collection[str]
) -> None:
    """Undo `close`. A former mover's session is terminated first, because its `close` may still be on its way."""
    if not scope.wait(lambda: not admin.rows(OTHER_MOVERS, (name,)), WAIT_S):
        raise MoveError("a former session of the move does not exit on the source")
    statements = [f"ALTER ROLE {quoted(role)} LOGIN" for role in roles]
    statements += [f"ALTER DATABASE {quoted(one)} RESET default_transaction_read_only" for one in databases]
    admin.rows("; ".join(statements))


def other_writers(admin: Session, name: str, roles: Collection[str], probe_role: str = "") -> list[str]:
    """Return the sessions and prepared transactions that could write to this database although `roles` are closed."""
    return admin.column(OTHER_SESSIONS, (list(roles), name, probe_role))


def other_logins(admin: Session, roles: Collection[str]) -> list[str]:
    """Return the login roles that may connect to this database, except `roles` and the administrators."""
    return sorted(admin.column(OTHER_LOGINS, (list(roles),)))


def open_writers(admin: Session, roles: Collection[str]) -> list[str]:
    """Return the other login roles that may write here: themselves, as PUBLIC, or through any chain of memberships."""
    return admin.column(OPEN_WRITERS, (list(roles),))


def direct_clients(
    admin: Session,
    name: str,
    roles: Collection[str],
    databases: Collection[str],
    poolers: Collection[str],
    probe_role: str = "",
) -> list[str]:
    """Return the roles' sessions that come neither from a pooler pod nor from the source's probes."""
    rows = admin.rows(CLIENTS, (list(roles), list(databases), name, probe_role))
    return sorted(f"{role} from {address}" for role, address in rows if address not in poolers)
