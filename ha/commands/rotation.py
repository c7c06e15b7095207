"""What `kube-flask rotate` (cluster/rotate.py) asks and does inside a server's or a pool's pod.

A request is JSON on the standard input, as it may hold a password. The answer is a sentence that says what is not so
yet, or nothing.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Mapping
from contextlib import closing
from dataclasses import fields
from typing import Any

import psycopg2

from ha.atomic_file import put
from ha.credentials import SETTLED, TOKENS, fingerprint
from ha.databases.passwords import ROLES, fits_verifier
from ha.postgres.own_sessions import HOME
from ha.settings import Settings, SettingsError

__all__ = ["answer"]

CONNECT_S = 5


def answer(settings: Settings, request: dict[str, Any]) -> str:
    """Do what the request names with `do`; its other keys are the arguments."""
    try:
        return REQUESTS[request.pop("do")](settings, **request)
    except (psycopg2.Error, OSError) as error:
        return " ".join(str(error).split())


def has_files(settings: Settings, fingerprints: Mapping[str, str]) -> str:
    """Whether the kubelet has brought these values, as far as this pod gets them."""
    mounted = {
        one.name.replace("_", "-"): getattr(settings.secrets, one.name) for one in fields(settings.secrets)
    }
    old = [
        key for key, wanted in fingerprints.items() if mounted[key] and fingerprint(mounted[key]) != wanted
    ]
    return "its kubelet has not brought the Secret yet" if old else ""


def settle(settings: Settings) -> str:
    """Have this pod's agent forget the tokens from before the present ones."""
    put(SETTLED, "\n".join(fingerprint(getattr(settings.secrets, name)) for name in TOKENS))
    return ""


def server_takes(settings: Settings, passwords: Mapping[str, str] | None = None) -> str:
    """Whether roles have these passwords, or the platform's own theirs; no login is tried, so none is refused."""
    passwords = passwords or {role: getattr(settings.secrets, f"{role}_password") for role in ROLES}
    kept = dict(_as_superuser(settings, "SELECT rolname, rolpassword FROM pg_authid"))
    old = [role for role, password in passwords.items() if not fits_verifier(password, kept.get(role))]
    return f"{', '.join(old)} has not got the Secret's password yet" if old else ""


def end_sessions(settings: Settings, user: str) -> str:
    """End a role's sessions with this server."""
    _as_superuser(settings, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = %s", user)
    return ""


def pool_takes_own(settings: Settings) -> str:
    """Whether pgpool and PgBouncer have the password of `monitor`."""
    return _logs_in(settings, "monitor", settings.secrets.monitor_password, HOME, "monitor")


def pool_takes(settings: Settings, user: str, password: str, database: str, acts_as: str) -> str:
    """Whether an application gets in at both ports, and is who it should be."""
    # Only here: they make a start slow, and servers are asked every few seconds.
    from ha.pgpool.agent import RUN
    from ha.pgpool.logins import FILE

    # Before that a login may succeed as a stranger's, and fail a moment later while pgpool changes its files.
    if json.loads((RUN / FILE).read_text(encoding="utf-8")).get(user) != password:
        return f"it has not learned the password of {user} yet"
    return _logs_in(settings, user, password, database, acts_as)


def end_clients(settings: Settings, user: str) -> str:
    """End a role's clients of PgBouncer: they would be lent new sessions, whatever its password is by then."""
    from ha.pgpool.agent import RUN
    from ha.pgpool.pgbouncer import CONSOLE

    if settings.pooled is None:
        return ""
    console = {"host": str(RUN), "port": settings.pooled.port, "dbname": CONSOLE, "user": CONSOLE}
    # One that has left meanwhile is not found, and then all this is asked for again.
    for client in _rows(console, "SHOW CLIENTS"):
        if client["user"] == user:
            _rows(console, f"KILL_CLIENT {client['id']}")
    return ""


def _logs_in(settings: Settings, user: str, password: str, database: str, acts_as: str) -> str:
    login = {"host": "127.0.0.1", "user": user, "password": password, "dbname": database}
    for port in (settings.port, *([settings.pooled.port] if settings.pooled else [])):
        [row] = _rows({**login, "port": port}, "SELECT current_user AS who")
        if row["who"] != acts_as:
            return f"{user} does not act as {acts_as} at port {port}"
    return ""


def _as_superuser(settings: Settings, statement: str, *values: str) -> list[Any]:
    local = {"host": str(settings.run), "port": settings.port, "user": "postgres", "dbname": HOME}
    return [tuple(row.values()) for row in _rows(local, statement, *values)]


def _rows(login: Mapping[str, Any], statement: str, *values: str) -> list[dict[str, Any]]:
    with closing(psycopg2.connect(**login, connect_timeout=CONNECT_S)) as session:
        session.autocommit = True
        cursor = session.cursor()
        cursor.execute(statement, values or None)
        names = [column.name for column in cursor.description or ()]
        return [dict(zip(names, row, strict=True)) for row in cursor] if names else []


REQUESTS: Mapping[str, Callable[..., str]] = {
    one.__name__: one
    for one in (has_files, settle, server_takes, end_sessions, pool_takes_own, pool_takes, end_clients)
}

if __name__ == "__main__":
    try:
        print(answer(Settings.load(), json.load(sys.stdin)))
    except SettingsError as refusal:
        print(refusal)
