"""Keep the roles and passwords that pgpool knows in step with the settings, the Secrets and PostgreSQL.

`monitor` is the role with which the pooler itself logs in. Its twin is a second login, used while the password of
`monitor` is being rotated.
"""

from __future__ import annotations

import contextlib
import json
import logging
import time
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg2.extensions

from ha.base import twin_logins
from ha.base.atomic_file import put
from ha.base.credentials import Accepted
from ha.base.process import back_off_s
from ha.base.settings import Member, Settings, SettingsError
from ha.databases.declared import DeclaredSource, Role
from ha.databases.pgbouncer_auth_query import LOOKUP_ROLES
from ha.databases.platform_passwords import fits_verifier
from ha.databases.role_secrets import Problems, RoleSecrets
from ha.databases.scram import ITERATIONS, challenge, verifier_of
from ha.net import tls
from ha.pgpool.config import check
from ha.pgpool.servers import as_pool_agent
from ha.postgres.sessions.platform_sessions import HOME, REFUSED_AFTER_AUTHENTICATION
from ha.postgres.sessions.sql import QueryFailed, ask

__all__ = ["Logins"]

log = logging.getLogger("ha.pool")
FILE = "logins.json"
QUERY_S = 1.0
CHECK_EVERY_S = 5.0
"""The interval between two requests to the Kubernetes API server."""
REFUSED_FOR_S = 60.0
"""The longest wait before a password that the instances refuse is tried again."""
RETRY_S = 2.0
NEW_TRIES, CHANGED_TRIES = 5, 90
"""Refusals before the back-off begins, for a new role and for a changed password.

The primary creates a new role within seconds. It applies a changed password after up to three minutes, and from then on
every login with pgpool's old password fails.
"""
DEFAULT_DATABASE = "postgres"
REFUSED = "password authentication failed"
SPARE, SPARE_EVERY_S, SPARE_HELD_S = 4, 25.0, 0.3
"""Before the password of `monitor` changes, PgBouncer is made to open spare `auth_query` sessions.

These are their number, the interval between openings, and how long a query occupies each session. The opening is
repeated because PgBouncer closes idle sessions after 60 s.
"""


class Logins:
    """Tracks the passwords that pgpool uses. pgpool keeps an old password until PostgreSQL accepts the new one.

    The primary's agent changes a role's password up to a minute after its Secret changes. pgpool uses one password both
    to check clients and to log in to the instances, so it must not switch earlier. Only one thread calls `refresh`. The
    passwords in use are saved in the run directory, for a restart without the API server.

    PostgreSQL itself authenticates the roles that pgpool does not know (fork/patches/12-backend-authentication.patch):
    those that were created with SQL, or whose password was changed with SQL.
    """

    def __init__(self, settings: Settings, run: Path, declared: DeclaredSource) -> None:
        self._settings, self._file, self._declared = settings, run / FILE, declared
        self._mounted = settings.secrets.copy()
        saved = self._load_saved()
        self._secrets = RoleSecrets(declared.api, self._mounted, saved)
        known = self._secrets.passwords(declared.now.roles)
        self.passwords: Mapping[str, str] = {user: saved.get(user, new) for user, new in known.items()}
        """The password in use for each role, except `monitor`, whose password is in `settings.secrets`."""
        self.verifiers: Mapping[tuple[str, str], str] = {}
        """The instances' SCRAM verifiers by (role, password). Any thread may read this."""
        self._unusable = Problems()
        self._refused_by_pgpool = set[str]()
        self._refused: dict[str, tuple[str, float]] = {}
        """By role whose password was changed with SQL: the Secret's outdated password, and when to try it again."""
        self._tried: dict[str, tuple[str, int, float]] = {}
        """By role: a password that no instance has accepted yet, how often it was refused, and when to try it again."""
        self._check_at = self._spare_at = 0.0
        self._last_responder: Member | None = None
        self._twin = ("", False)
        """As last written to pgpool's files: the password of `monitor`'s twin role, and whether the twin is in use."""
        self.reads = Accepted(self._mounted, "read_token")
        """The read-only API tokens that this agent's /status and /metrics accept."""

    @property
    def _is_pending(self) -> bool:
        """Whether the password of `monitor` is about to change, so that the one in use will soon be refused."""
        new = self._mounted.monitor_password
        if new == self._settings.secrets.monitor_password or twin_logins.are_used(self._mounted):
            return False
        return _problem("monitor-password", new) is None

    def report_refusal(self, user: str) -> None:
        """Record that pgpool has refused this role's password. Any thread may call this."""
        self._refused_by_pgpool.add(user)

    def refresh(self, write: Callable[[], None]) -> bool:
        """Switch to the new passwords that PostgreSQL accepts by now. Return whether pgpool must reload its files.

        write: writes the passwords in use to those files.
        """
        self._mounted.renew()
        # A client that pgpool refused may already have a newer password, so read its role's Secret again now.
        self._secrets.hurry(self._refused_by_pgpool.copy())
        if time.monotonic() >= self._check_at:
            self._secrets.refresh(self._declared.refresh().roles)
            self._check_at = time.monotonic() + CHECK_EVERY_S
        used = {"monitor": self._settings.secrets.monitor_password, **self.passwords}
        verifiers = self.verifiers
        found = self._next(used)
        if self._is_pending and found["monitor"] == used["monitor"]:
            self._open_spare_sessions()
        twin = twin_logins.password(self._mounted, "monitor"), twin_logins.are_used(self._mounted)
        if found == used and self.verifiers == verifiers and twin == self._twin:
            return False
        self._use(found)
        try:
            write()
        except (SettingsError, OSError):
            self._use(used)
            self.verifiers = verifiers
            raise
        self._twin = twin
        put(self._file, json.dumps(self.passwords))
        for user, password in found.items():
            if used.get(user) != password:
                log.info("pgpool now uses the new password of %s", user)
        if gone := used.keys() - found.keys():
            log.info(
                "PostgreSQL now authenticates these roles instead of pgpool: %s", ", ".join(sorted(gone))
            )
        return True

    def _open_spare_sessions(self) -> None:
        """Make PgBouncer open its `auth_query` sessions while its password still works.

        The instances change the password of `monitor` some seconds before a pooler learns of it. If PgBouncer needed
        another session in that window, it would refuse every client that waits for it.
        """
        pooled = self._settings.pooled
        if pooled is None or time.monotonic() < self._spare_at:
            return
        self._spare_at = time.monotonic() + SPARE_EVERY_S

        def occupy(_: int) -> None:
            with contextlib.suppress(QueryFailed):
                ask(
                    f"SELECT pg_sleep({SPARE_HELD_S})",
                    within_s=QUERY_S,
                    host="127.0.0.1",
                    port=pooled.port,
                    dbname=HOME,
                    user=LOOKUP_ROLES["monitor"],
                    password=self._settings.secrets.monitor_password,
                )

        with ThreadPoolExecutor(SPARE) as threads:
            list(threads.map(occupy, range(SPARE)))

    def _use(self, passwords: Mapping[str, str]) -> None:
        self._settings.secrets.monitor_password = passwords["monitor"]
        self.passwords = {user: password for user, password in passwords.items() if user != "monitor"}

    def _next(self, used: Mapping[str, str]) -> dict[str, str]:
        """Return the passwords to use from now on."""
        roles = self._declared.now.roles
        wanted = {"monitor": self._mounted.monitor_password, **self._secrets.passwords(roles)}
        problems = {user: _problem(f"{user}-password", password) for user, password in wanted.items()}
        self._unusable.now(
            {user: f"{why}; pgpool keeps the previous password" for user, why in problems.items() if why}
        )
        found = {user: used[user] for user in ("monitor", *roles) if user in used}
        for user, password in wanted.items():
            if problems[user] is not None:
                continue
            is_known = used.get(user) == password and (user, password) in self.verifiers
            if user in roles and self._was_changed(user, roles[user], password):
                found.pop(user, None)
            elif not is_known and self._is_accepted(user, roles.get(user), password):
                found[user] = password
        return found

    def _is_accepted(self, user: str, role: Role | None, password: str) -> bool:
        """Return whether an instance accepts this password. Back off after refusals, each of which PostgreSQL logs."""
        tried, refusals, retry_at = self._tried.get(user, ("", 0, 0.0))
        if tried != password:
            refusals = 0
        elif time.monotonic() < retry_at and user not in self._refused_by_pgpool:
            return False
        self._refused_by_pgpool.discard(user)
        is_valid = self._is_valid(user, role, password)
        if is_valid:
            self._tried.pop(user, None)
        # Never back off for `monitor`, because the agent's own sessions depend on it.
        elif is_valid is False and role is not None:
            free = NEW_TRIES if self.passwords.get(user, password) == password else CHANGED_TRIES
            pause_s = back_off_s(refusals + 1 - free, RETRY_S, REFUSED_FOR_S)
            self._tried[user] = password, refusals + 1, time.monotonic() + pause_s
        return bool(is_valid)

    def _was_changed(self, user: str, role: Role, password: str) -> bool:
        """Return whether the role's password was changed with SQL, so that the instances refuse the Secret's."""
        refused, retry_at = self._refused.get(user, ("", 0.0))
        is_known = refused == password
        if is_known and time.monotonic() < retry_at:
            return True
        if not is_known and (user not in self._refused_by_pgpool or self.passwords.get(user) != password):
            return False
        self._refused_by_pgpool.discard(user)
        if self._is_valid(user, role, password) is not False:
            self._refused.pop(user, None)
            return False
        self._refused[user] = password, time.monotonic() + REFUSED_FOR_S
        return True

    def _is_valid(self, user: str, role: Role | None, password: str) -> bool | None:
        """Return whether any instance accepts this password, or None if no instance gave an answer."""
        database = role.databases[0] if role and role.databases else DEFAULT_DATABASE
        result = None
        # Start with the instance that answered last, because a dead one costs a second for each role.
        for member in sorted(self._settings.members, key=lambda member: member != self._last_responder):
            accepts = self._accepts(member, user, password, database)
            if accepts:
                self._last_responder = member
                self._fetch_verifier(member, user, password)
                return True
            result = result if accepts is None else accepts
        return result

    def _fetch_verifier(self, member: Member, user: str, password: str) -> None:
        """Derive the role's verifier from this instance's salt. If that fails, the next check tries again."""
        with contextlib.suppress(OSError):
            context = tls.client_context(tls.ca_file(self._settings).read_bytes())
            salt, iterations = challenge(member.host, self._settings.port, user, QUERY_S, context)
            # The platform's own roles use fewer iterations, which some drivers refuse.
            verifier = verifier_of(password, salt, max(iterations, ITERATIONS))
            self.verifiers = {**self.verifiers, (user, password): verifier}

    def _accepts(self, member: Member, user: str, password: str, database: str) -> bool | None:
        """Return whether this instance, primary or standby, accepts the password, or None if it gives no answer."""
        saved = None
        try:
            # Compare with the verifier first, to avoid a failed login in PostgreSQL's log.
            if (saved := self._verifier(member, user)) and not fits_verifier(password, saved):
                return False
            ask(
                "SELECT 1",
                within_s=QUERY_S,
                host=member.host,
                port=self._settings.port,
                dbname=database,
                user=user,
                password=password,
                application_name="pool-agent",
                **tls.keywords(self._settings),
            )
        except QueryFailed as silence:
            # `postgres.pg_hba` may keep this role from the poolers. The verifier has confirmed the password.
            if saved and "pg_hba.conf rejects" in str(silence):
                return True
            # A move closes its roles. PostgreSQL checks LOGIN only after it has accepted the password.
            if self._settings.move and "is not permitted to log in" in str(silence):
                return True
            return (
                True
                if REFUSED_AFTER_AUTHENTICATION.search(str(silence))
                else False
                if REFUSED in str(silence)
                else None
            )
        return True

    def _verifier(self, member: Member, user: str) -> str | None:
        """Return the role's verifier on this instance, or None if it is not disclosed. Raises QueryFailed."""
        name = psycopg2.extensions.QuotedString(user.encode()).getquoted().decode()
        query = f"SELECT passwd FROM kube_flask.pool_login({name})"
        try:
            return str(ask(query, within_s=QUERY_S, host=member.host, **as_pool_agent(self._settings))[0])
        except QueryFailed as silence:
            if silence.answered:
                return None
            raise

    def _load_saved(self) -> dict[str, str]:
        try:
            return dict(json.loads(self._file.read_text(encoding="utf-8")))
        except FileNotFoundError:
            return {}
        except (OSError, ValueError) as error:
            log.warning("%s cannot be read: %s", self._file, error)
            return {}


def _problem(key: str, password: str) -> str | None:
    try:
        check(key, password)
    except SettingsError as error:
        return str(error)
    return None
