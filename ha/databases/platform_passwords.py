"""Give the platform's roles the passwords of the Secret, and follow the Secret when it changes.

PostgreSQL keeps SCRAM verifiers instead of passwords (RFC 5802, RFC 7677).
"""

from __future__ import annotations

import base64
import hmac
import logging
import re
import time
from collections.abc import Callable
from dataclasses import replace
from functools import lru_cache
from typing import Any

import psycopg2.extensions
from psycopg2 import sql

from ha.base import twin_logins
from ha.base.settings import Member, Secrets, Settings
from ha.databases.scram import ITERATIONS, verifier_of
from ha.postgres.monitoring.status import NodeStatus
from ha.postgres.sessions.passfile import keep_passfile, log_in_with
from ha.quorum.record import Epoch

__all__ = [
    "CLIENTS_S",
    "ITERATIONS",
    "VERIFIERS",
    "Passwords",
    "fits_verifier",
    "new_verifier",
    "set_roles",
    "strengthened",
]

log = logging.getLogger("ha.roles")
VERIFIERS = "SELECT rolname, rolpassword FROM pg_authid WHERE rolcanlogin OR rolpassword IS NOT NULL"
CLIENTS_S = 60.0
"""The grace period for clients to learn a new password. A kubelet updates a pod's files every 60 to 90 s."""


class Passwords:
    """Follows a changed Secret: the primary sets the roles' new passwords, and every instance logs in with them.

    Each pod's files change at a different time, and a pod that has just started knows only the new password, while
    PostgreSQL accepts only one. The instances' own password changes at once. The password that other pods use changes
    after a grace period. It changes at once during `kube-flask rotate`, when those pods log in as temporary "twin"
    roles.

    Only one thread may use this object. Its callbacks are:

    - query: runs a query on the local PostgreSQL.
    - give: sets the passwords, and returns whether all are set. Given True, it keeps those that other pods still use.
    - log_in: opens a session on another instance, to find out which password that instance accepts.
    """

    def __init__(
        self,
        settings: Settings,
        query: Callable[[str], list[tuple[Any, ...]]],
        give: Callable[[bool], bool],
        log_in: Callable[[Member], None],
    ) -> None:
        self._settings = settings
        self._query, self._give, self._log_in = query, give, log_in
        self._wanted: tuple[Epoch, Secrets] | None = None
        self._since, self._given = 0.0, False

    def follow(self, me: NodeStatus) -> None:
        """Read the Secret's files and, on the primary, set the roles' passwords from them. Raises psycopg2.Error."""
        self._settings.secrets.renew()
        if me.role != "primary" or me.primary_in_epoch is None:
            return
        wanted = me.primary_in_epoch, replace(self._settings.secrets)
        if self._wanted != wanted:
            self._wanted, self._since, self._given = wanted, time.monotonic(), False
        # Once all passwords have been set, any other password came from SQL or a dump, and is replaced at once.
        patient = not self._given and time.monotonic() - self._since < CLIENTS_S
        patient = patient and not twin_logins.are_used(self._settings.secrets)
        self._given = self._give(patient) or self._given

    def choose(self, me: NodeStatus) -> None:
        """Choose the known password of `repmgr` that the other instances accept. Raises psycopg2.Error."""
        keep_passfile(self._settings)
        known = self._settings.secrets.known("repmgr_password")
        if len(known) < 2 or me.role not in ("primary", "standby"):
            return
        if me.role == "standby" and me.receiving_from and not me.streaming:
            # A standby that is not streaming may have an outdated pg_authid, so try the primary instead.
            self._log_in(self._settings.member(me.receiving_from))
            return
        [(verifier,)] = self._query("SELECT rolpassword FROM pg_authid WHERE rolname = 'repmgr'")
        valid = (password for password in known if fits_verifier(password, verifier))
        log_in_with(self._settings, next(valid, known[0]))


OPEN = ("LOGIN", "CONNECTION LIMIT -1", "VALID UNTIL 'infinity'")
ROLES = {
    "postgres": ("SUPERUSER", *OPEN),
    "repmgr": ("SUPERUSER", "REPLICATION", *OPEN),
    "monitor": OPEN,
}
"""The platform's own roles and their required attributes, which a restored `pg_dumpall` may have overwritten."""
CLIENTS = ["monitor"]
"""The roles that log in from pods other than the instances."""
QUICK = ("repmgr", "monitor")
"""The roles whose logins must take little CPU time, and whose verifiers therefore have few SCRAM iterations.

`postgres` is not among them, because people use it with any driver, and some drivers refuse such verifiers.
"""
KNOWN = """
SELECT rolname, rolpassword, array_remove(ARRAY[CASE WHEN rolsuper THEN 'SUPERUSER' END,
       CASE WHEN rolreplication THEN 'REPLICATION' END, CASE WHEN rolcanlogin THEN 'LOGIN' END,
       CASE WHEN rolconnlimit < 0 THEN 'CONNECTION LIMIT -1' END,
       CASE WHEN coalesce(rolvaliduntil = 'infinity', true) THEN $$VALID UNTIL 'infinity'$$ END], NULL)
FROM pg_authid WHERE rolname = ANY (%s)
"""
USED = """
SELECT FROM pg_stat_activity WHERE usename = %s AND backend_start > now() - make_interval(secs => %s) LIMIT 1
"""
RECENT_S = 15.0
"""Only a login within this time shows that clients know the present password: older sessions survive a change."""


def set_roles(
    connection: psycopg2.extensions.connection, secrets: Secrets, *, spare_clients: bool = False
) -> bool:
    """Create the platform's roles, or repair their attributes and passwords. Raises psycopg2.Error.

    With `spare_clients`, a role in CLIENTS keeps a password that its clients may still use, and the result is False.
    """
    done = True
    with connection.cursor() as cursor:
        cursor.execute(KNOWN, (list(ROLES),))
        known = {name: (verifier, able) for name, verifier, able in cursor.fetchall()}
        for name, attributes in ROLES.items():
            password = getattr(secrets, f"{name}_password")
            verifier, able = known.get(name, (None, []))
            is_able, is_right = set(attributes) <= set(able), _is_right(name, password, verifier)
            is_spared = (
                spare_clients
                and name in CLIENTS
                and verifier is not None
                and not fits_verifier(password, verifier)
                and (_is_former(secrets, name, verifier) or _is_used(connection, name))
            )
            done = done and not is_spared
            if is_able and (is_right or is_spared):
                continue
            verb = sql.SQL("ALTER ROLE" if name in known else "CREATE ROLE")
            statement = sql.SQL("{} {} " + " ".join(attributes)).format(verb, sql.Identifier(name))
            if not is_right and not is_spared:
                secret = new_verifier(connection, name, password, quick=name in QUICK)
                statement += sql.SQL(" PASSWORD {}").format(sql.Literal(secret))
                log.info("the role %s now has the password of its Secret", name)
            if not is_able and name in known:
                log.warning("restored the attributes of the role %s: %s", name, ", ".join(attributes))
            cursor.execute(statement)
    return done


def _is_former(secrets: Secrets, role: str, verifier: str) -> bool:
    """Return whether the verifier belongs to a password that the Secret has had, which clients may thus still use.

    Open sessions would not show that use reliably, because the poolers close their sessions to a slow server.
    """
    return any(fits_verifier(password, verifier) for password in secrets.known(f"{role}_password"))


def _is_used(connection: psycopg2.extensions.connection, role: str) -> bool:
    """Return whether a client has recently logged in with the role's present password."""
    with connection.cursor() as cursor:
        cursor.execute(USED, (role, RECENT_S))
        return cursor.rowcount > 0


QUICK_ITERATIONS = 1
"""The SCRAM iterations for the roles in QUICK.

The usual number would cost each login 10 to 30 ms of CPU. Iterations protect weak passwords that people choose, whereas
these roles' passwords are 48 random characters.
"""
VERIFIER = re.compile(r"SCRAM-SHA-256\$(\d+):([^$]+)\$.+")


def fits_verifier(password: str, verifier: str | None, least: int = 1) -> bool:
    """Return whether `verifier` matches the password and has at least `least` iterations."""
    match = VERIFIER.fullmatch(verifier or "")
    if match is None or int(match[1]) < least:
        return False
    return hmac.compare_digest(verifier_of(password, base64.b64decode(match[2]), int(match[1])), match[0])


def strengthened(password: str, verifier: str | None) -> str:
    """If `verifier` has this password with too few iterations, return one with enough and the same salt; else ""."""
    match = VERIFIER.fullmatch(verifier or "")
    if match is None or int(match[1]) >= ITERATIONS or not fits_verifier(password, verifier):
        return ""
    return verifier_of(password, base64.b64decode(match[2]), ITERATIONS)


@lru_cache(maxsize=16)
def _is_right(name: str, password: str, verifier: str | None) -> bool:
    if name not in QUICK:
        return fits_verifier(password, verifier, ITERATIONS)
    is_quick = (verifier or "").startswith(f"SCRAM-SHA-256${QUICK_ITERATIONS}:")
    return is_quick and fits_verifier(password, verifier)


def new_verifier(
    connection: psycopg2.extensions.connection, user: str, password: str, *, quick: bool = False
) -> str:
    """Return a new verifier, so that the password itself is in no statement and no log. Raises psycopg2.Error."""
    least, most = (QUICK_ITERATIONS, QUICK_ITERATIONS) if quick else (ITERATIONS, None)
    with connection.cursor() as cursor:
        # libpq takes the iterations from this session's setting. The user may have configured more than the minimum.
        cursor.execute(
            "SELECT set_config(name, least(greatest(reset_val::int, %s), %s)::text, false)"
            " FROM pg_settings WHERE name = 'scram_iterations'",
            (least, most),
        )
    return psycopg2.extensions.encrypt_password(password, user, connection, "scram-sha-256")
