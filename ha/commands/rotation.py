"""The checks and actions that `kube-flask rotate` runs inside postgres and pooler pods during a password rotation.

The caller is `kube-flask rotate`. It sends a request as JSON on standard input, because a request
may contain a password. The output is empty on success, or else says which condition is not met yet.

A twin is a second login role that acts as the original role, so that the old and the new password both work during a
rotation.
"""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Callable, Mapping
from contextlib import closing
from typing import Any

import psycopg2

from ha.base import twin_logins
from ha.base.atomic_file import put
from ha.base.credentials import SETTLED, TOKENS, fingerprint
from ha.base.environment import drop_login_variables
from ha.base.settings import Settings, SettingsError
from ha.databases.platform_passwords import ROLES, VERIFIERS, fits_verifier
from ha.databases.twin_roles import due
from ha.postgres.repmgr import USER, configured_user, registered_users
from ha.postgres.sessions.passfile import has_present_passwords
from ha.postgres.sessions.platform_sessions import HOME

__all__ = ["answer", "main"]

CONNECT_S = 5
SECRET_NOT_MOUNTED = "the kubelet has not updated the mounted Secret yet"
REPLICATING = f"""
SELECT substring(current_setting('primary_conninfo') FROM '{USER}') WHERE pg_is_in_recovery()
UNION SELECT usename::text FROM pg_stat_activity WHERE application_name = 'repmgr' AND usename ~ '^repmgr'
"""
"""The roles that this instance's walreceiver and the repmgrd sessions on this instance log in as."""
END_SESSIONS = "SELECT pid, pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = ANY (%s)"
REMAINING = "SELECT pid FROM pg_stat_activity WHERE pid = ANY (%s)"
EXIT_S = 2.0
"""How long one request waits for terminated sessions. The caller repeats the request while any remain."""


def answer(settings: Settings, request: dict[str, Any]) -> str:
    """Run the function that the request names under `do`, with the request's other keys as arguments."""
    try:
        return REQUESTS[request.pop("do")](settings, **request)
    except (psycopg2.Error, OSError) as error:
        return " ".join(str(error).split())


def answers(settings: Settings) -> str:
    """Do nothing. Success shows that this pod runs a release that supports the other requests."""
    return ""


def settle(settings: Settings) -> str:
    """Make this pod's agent stop accepting the tokens from before the rotation."""
    put(SETTLED, "\n".join(fingerprint(getattr(settings.secrets, name)) for name in TOKENS))
    return ""


def server_takes(settings: Settings, passwords: Mapping[str, str]) -> str:
    """Check that the roles have these passwords. It compares SCRAM verifiers, so it causes no failed login."""
    verifiers = dict(_as_superuser(settings, VERIFIERS))
    old = [role for role, password in passwords.items() if not fits_verifier(password, verifiers.get(role))]
    return f"{', '.join(old)} does not have the Secret's password yet" if old else ""


def server_follows(settings: Settings, stage: str) -> str:
    """Check that roles and twins match this stage of the rotation, and that this pod's programs use the right ones."""
    secrets = settings.secrets
    if twin_logins.stage(secrets) != stage:
        return SECRET_NOT_MOUNTED
    passwords = {role: twin_logins.password(secrets, role) for role in twin_logins.TWINNED}
    if late := [role for role, _ in due(dict(_as_superuser(settings, VERIFIERS)), passwords)]:
        return f"the twin of {', '.join(late)} does not match the Secret yet"
    if why := server_takes(settings, {role: getattr(secrets, f"{role}_password") for role in ROLES}):
        return why
    if not has_present_passwords(settings):
        return "repmgr does not have the Secret's passwords yet"
    user = twin_logins.user(secrets, "repmgr")
    users = {configured_user(settings), *registered_users(lambda question: _as_superuser(settings, question))}
    users |= {one for (one,) in _as_superuser(settings, REPLICATING) if one}
    return "" if users == {user} else f"repmgr and replication do not all log in as {user} yet"


def end_sessions(settings: Settings, users: list[str]) -> str:
    """Terminate these roles' sessions on this instance, and check that they have exited."""
    pids = [pid for pid, _ in _as_superuser(settings, END_SESSIONS, users)]
    deadline = time.monotonic() + EXIT_S
    while pids and time.monotonic() < deadline:
        time.sleep(0.1)
        pids = [pid for (pid,) in _as_superuser(settings, REMAINING, pids)]
    return (
        f"{len(pids)} terminated sessions have not exited; their commits may wait for a standby"
        if pids
        else ""
    )


def pool_follows(settings: Settings, stage: str) -> str:
    """Check that pgpool and PgBouncer have the passwords of this stage of the rotation, and use the right roles."""
    # Import lazily: these modules load slowly, and postgres pods run this file every few seconds.
    from ha.pgpool.agent import RUN
    from ha.pgpool.config import own_passwords
    from ha.pgpool.pgbouncer_process import AUTH_FILE, auth_file

    secrets, user = settings.secrets, twin_logins.user(settings.secrets, "monitor")
    if twin_logins.stage(secrets) != stage:
        return SECRET_NOT_MOUNTED
    if f"health_check_user = '{user}'" not in (RUN / "pgpool.conf").read_text(encoding="utf-8"):
        return f"pgpool does not log in as {user} yet"
    if settings.pooled is not None:
        users = {row["value"] for row in _console(settings, "SHOW CONFIG") if row["key"] == "auth_user"}
        if users != {user} or (RUN / AUTH_FILE).read_text(encoding="utf-8") != auth_file(secrets):
            return "PgBouncer does not have the Secret's login yet"
    answers = (pool_takes(settings, *login, HOME, "monitor") for login in own_passwords(secrets).items())
    return next(filter(None, answers), "")


def pool_takes(settings: Settings, user: str, password: str, database: str, acts_as: str) -> str:
    """Check that pgpool has loaded the password, and then try a login. pgpool would reject an earlier login."""
    from ha.pgpool.agent import RUN
    from ha.pgpool.config import has_password
    from ha.pgpool.process import has_read_its_files

    if not (has_password(RUN, user, password) and has_read_its_files(RUN)):
        return f"pgpool has not loaded the password of {user} yet"
    return pool_lets_in(settings, user, password, database, acts_as)


def pool_lets_in(settings: Settings, user: str, password: str, database: str, acts_as: str) -> str:
    """Check that `user` can log in on the pgpool and PgBouncer ports, and that its current_user is `acts_as`."""
    login = {"host": "127.0.0.1", "user": user, "password": password, "dbname": database}
    for port in (settings.port, *([settings.pooled.port] if settings.pooled else [])):
        [row] = _rows({**login, "port": port}, "SELECT current_user AS who")
        if row["who"] != acts_as:
            return f"{user} does not act as {acts_as} at port {port}"
    return ""


def end_clients(settings: Settings, users: list[str]) -> str:
    """Disconnect these roles' PgBouncer clients, which would otherwise keep working after the password change."""
    # If a client has disconnected meanwhile, KILL_CLIENT fails and the caller repeats the whole request.
    for client in _console(settings, "SHOW CLIENTS"):
        if client["user"] in users:
            _console(settings, f"KILL_CLIENT {client['id']}")
    return ""


def _console(settings: Settings, command: str) -> list[dict[str, Any]]:
    from ha.pgpool.agent import RUN
    from ha.pgpool.pgbouncer_process import CONSOLE

    if settings.pooled is None:
        return []
    return _rows(
        {"host": str(RUN), "port": settings.pooled.port, "dbname": CONSOLE, "user": CONSOLE}, command
    )


def _as_superuser(settings: Settings, statement: str, *values: object) -> list[Any]:
    local = {"host": str(settings.run), "port": settings.port, "user": "postgres", "dbname": HOME}
    return [tuple(row.values()) for row in _rows(local, statement, *values)]


def _rows(login: Mapping[str, Any], statement: str, *values: object) -> list[dict[str, Any]]:
    with closing(psycopg2.connect(**login, connect_timeout=CONNECT_S)) as session:
        session.autocommit = True
        cursor = session.cursor()
        cursor.execute(statement, values or None)
        names = [column.name for column in cursor.description or ()]
        return [dict(zip(names, row, strict=True)) for row in cursor] if names else []


INSTANCE_REQUESTS = server_takes, server_follows, end_sessions
POOLER_REQUESTS = pool_follows, pool_takes, pool_lets_in, end_clients
REQUESTS: Mapping[str, Callable[..., str]] = {
    one.__name__: one for one in (answers, settle, *INSTANCE_REQUESTS, *POOLER_REQUESTS)
}


def main() -> int:
    """Answer the request on standard input. It runs beside the agent, so it does not take the pod's lock."""
    drop_login_variables()
    try:
        request = None if sys.stdin.isatty() else json.load(sys.stdin)
    except ValueError:
        request = None
    if not isinstance(request, dict) or "do" not in request:
        print("ha.commands.rotation: standard input has no request; run `kube-flask rotate`", file=sys.stderr)
        return 2
    try:
        print(answer(Settings.load(), request))
    except SettingsError as refusal:
        print(refusal)
    return 0


if __name__ == "__main__":
    sys.exit(main())
