"""What `kube-flask rotate` (cluster/operations/rotate_passwords.py) asks and does inside a server's or a pool's pod.

A request is JSON on the standard input, as it may hold a password. The answer is a sentence that says what is not so
yet, or nothing.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Mapping
from contextlib import closing
from typing import Any

import psycopg2

from ha.base import twin_logins
from ha.base.atomic_file import put
from ha.base.credentials import SETTLED, TOKENS, fingerprint
from ha.base.settings import Settings, SettingsError
from ha.databases.platform_passwords import ROLES, VERIFIERS, fits_verifier
from ha.databases.twin_roles import due
from ha.postgres.passfile import has_present_passwords
from ha.postgres.platform_sessions import HOME
from ha.postgres.repmgr import USER, configured_user, registered_users

__all__ = ["answer"]

CONNECT_S = 5
NOT_BROUGHT = "its kubelet has not brought the Secret yet"
REPLICATING = f"""
SELECT substring(current_setting('primary_conninfo') FROM '{USER}') WHERE pg_is_in_recovery()
UNION SELECT usename::text FROM pg_stat_activity WHERE application_name = 'repmgr' AND usename ~ '^repmgr'
"""
"""As whom this server's walreceiver logs in, and the repmgrds that have sessions here."""


def answer(settings: Settings, request: dict[str, Any]) -> str:
    """Do what the request names with `do`; its other keys are the arguments."""
    try:
        return REQUESTS[request.pop("do")](settings, **request)
    except (psycopg2.Error, OSError) as error:
        return " ".join(str(error).split())


def answers(settings: Settings) -> str:
    """Nothing: this pod runs, and is of a release that knows the other requests."""
    return ""


def settle(settings: Settings) -> str:
    """Have this pod's agent forget the tokens from before the present ones."""
    put(SETTLED, "\n".join(fingerprint(getattr(settings.secrets, name)) for name in TOKENS))
    return ""


def server_takes(settings: Settings, passwords: Mapping[str, str]) -> str:
    """Whether roles have these passwords; no login is tried, so none is refused."""
    kept = dict(_as_superuser(settings, VERIFIERS))
    old = [role for role, password in passwords.items() if not fits_verifier(password, kept.get(role))]
    return f"{', '.join(old)} has not got the Secret's password yet" if old else ""


def server_follows(settings: Settings, stage: str) -> str:
    """Whether roles and twins are as this stage wants them, and this pod's programs log in as they should."""
    secrets = settings.secrets
    if twin_logins.stage(secrets) != stage:
        return NOT_BROUGHT
    passwords = {role: twin_logins.password(secrets, role) for role in twin_logins.TWINNED}
    if late := [role for role, _ in due(dict(_as_superuser(settings, VERIFIERS)), passwords)]:
        return f"the twin of {', '.join(late)} is not as the Secret says yet"
    if why := server_takes(settings, {role: getattr(secrets, f"{role}_password") for role in ROLES}):
        return why
    if not has_present_passwords(settings):
        return "repmgr has not got the Secret's passwords yet"
    user = twin_logins.user(secrets, "repmgr")
    users = {configured_user(settings), *registered_users(lambda question: _as_superuser(settings, question))}
    users |= {one for (one,) in _as_superuser(settings, REPLICATING) if one}
    return "" if users == {user} else f"repmgr and the replication do not all log in as {user} yet"


def end_sessions(settings: Settings, users: list[str]) -> str:
    """End these roles' sessions with this server."""
    _as_superuser(
        settings, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = ANY (%s)", users
    )
    return ""


def pool_follows(settings: Settings, stage: str) -> str:
    """Whether pgpool and PgBouncer have the passwords of this stage, and log in as they should."""
    # Only here: they make a start slow, and servers are asked every few seconds.
    from ha.pgpool.agent import RUN
    from ha.pgpool.config import own_passwords
    from ha.pgpool.pgbouncer_process import AUTH_FILE, auth_file

    secrets, user = settings.secrets, twin_logins.user(settings.secrets, "monitor")
    if twin_logins.stage(secrets) != stage:
        return NOT_BROUGHT
    if f"health_check_user = '{user}'" not in (RUN / "pgpool.conf").read_text(encoding="utf-8"):
        return f"pgpool does not log in as {user} yet"
    if settings.pooled is not None:
        users = {row["value"] for row in _console(settings, "SHOW CONFIG") if row["key"] == "auth_user"}
        if users != {user} or (RUN / AUTH_FILE).read_text(encoding="utf-8") != auth_file(secrets):
            return "PgBouncer has not got the Secret's login yet"
    answers = (pool_takes(settings, *login, HOME, "monitor") for login in own_passwords(secrets).items())
    return next(filter(None, answers), "")


def pool_takes(settings: Settings, user: str, password: str, database: str, acts_as: str) -> str:
    """As `pool_lets_in`, but not before pgpool has the password: it would refuse that login."""
    from ha.pgpool.agent import RUN
    from ha.pgpool.config import has_password
    from ha.pgpool.process import has_read_its_files

    if not (has_password(RUN, user, password) and has_read_its_files(RUN)):
        return f"it has not learned the password of {user} yet"
    return pool_lets_in(settings, user, password, database, acts_as)


def pool_lets_in(settings: Settings, user: str, password: str, database: str, acts_as: str) -> str:
    """Whether a role gets in at both ports, and is who it should be."""
    login = {"host": "127.0.0.1", "user": user, "password": password, "dbname": database}
    for port in (settings.port, *([settings.pooled.port] if settings.pooled else [])):
        [row] = _rows({**login, "port": port}, "SELECT current_user AS who")
        if row["who"] != acts_as:
            return f"{user} does not act as {acts_as} at port {port}"
    return ""


def end_clients(settings: Settings, users: list[str]) -> str:
    """End these roles' clients of PgBouncer: they would be lent new sessions, whatever their passwords are by then."""
    # One that has left meanwhile is not found, and then all this is asked for again.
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


ASKED_OF_SERVERS = server_takes, server_follows, end_sessions
ASKED_OF_POOLS = pool_follows, pool_takes, pool_lets_in, end_clients
REQUESTS: Mapping[str, Callable[..., str]] = {
    one.__name__: one for one in (answers, settle, *ASKED_OF_SERVERS, *ASKED_OF_POOLS)
}

if __name__ == "__main__":
    try:
        print(answer(Settings.load(), json.load(sys.stdin)))
    except SettingsError as refusal:
        print(refusal)
