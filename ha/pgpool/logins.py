"""Who logs in through pgpool, and with what: it follows the settings and the Secrets, and is kept in the run folder."""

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
from ha.databases.platform_passwords import fits_verifier
from ha.databases.role_secrets import Problems, RoleSecrets
from ha.databases.scram import ITERATIONS, challenge, verifier_of
from ha.pgpool.config import check
from ha.pgpool.servers import as_pool_agent
from ha.postgres.platform_sessions import HOME, LET_IN
from ha.postgres.sql import Silence, ask

__all__ = ["Logins"]

log = logging.getLogger("ha.pool")
FILE = "logins.json"
ASK_S = 1.0
LOOK_EVERY_S = 5.0
"""Between two questions to the API server."""
REFUSED_FOR_S = 60.0
"""Before a password that the servers refuse is tried again, at most."""
AGAIN_S = 2.0
NEW_TRIES, CHANGED_TRIES = 5, 90
"""Refusals before the back-off begins. The primary makes a new role within seconds. It takes a changed password after
up to three minutes, and from then on nobody logs in with the one that pgpool has."""
ANYWHERE = "postgres"
REFUSED = "password authentication failed"
SPARE, SPARE_EVERY_S, SPARE_HELD_S = 4, 25.0, 0.3
"""Sessions of `monitor` that PgBouncer gets before that password changes, and how often: it closes idle ones after
60 s."""


class Logins:
    """Passwords that change: pgpool goes on with the former one until PostgreSQL takes the new one.

    The primary's agent changes those of clients up to a minute after the Secret. What a client may log in with is what
    pgpool's files say, and with the same password pgpool logs in to the servers. So what is used changes when its time
    has come; one thread calls `adopt`. What was used last is in the run folder, for a start without an API server.

    Who is not in those files logs in to the server itself (patches/08-strangers.patch): roles that were made with SQL,
    and those whose password was changed with it.
    """

    def __init__(self, settings: Settings, run: Path, declared: DeclaredSource) -> None:
        self._settings, self._file, self._declared = settings, run / FILE, declared
        self._mounted = settings.secrets.copy()
        kept = self._kept()
        self._secrets = RoleSecrets(declared.api, self._mounted, kept)
        known = self._secrets.passwords(declared.now.roles)
        self.passwords: Mapping[str, str] = {user: kept.get(user, new) for user, new in known.items()}
        """Of every role that logs in, but `monitor`, whose is among the settings' secrets."""
        self.verifiers: Mapping[tuple[str, str], str] = {}
        """What the servers keep, by role and password (config.py). Any thread may read it."""
        self._unusable = Problems()
        self._doubted = set[str]()
        self._refused: dict[str, tuple[str, float]] = {}
        """By role: what the Secret says and the servers do not take, and when to ask them again."""
        self._tried: dict[str, tuple[str, int, float]] = {}
        """By role: a password that no server has taken yet, how often it was refused, and when to try it again."""
        self._look_at = self._spare_at = 0.0
        self._answers: Member | None = None
        self._twin = ("", False)
        """The password of the twin of `monitor`, and whether it is used, as they were written last."""
        self.reads = Accepted(self._mounted, "read_token")
        """Which read tokens this agent's status and metrics take."""

    @property
    def _is_pending(self) -> bool:
        """Whether pgpool logs in for itself with a password that will soon be refused."""
        new = self._mounted.monitor_password
        if new == self._settings.secrets.monitor_password or twin_logins.are_used(self._mounted):
            return False
        return _problem("monitor-password", new) is None

    def doubt(self, user: str) -> None:
        """pgpool has refused this one's password; any thread may say so."""
        self._doubted.add(user)

    def adopt(self, write: Callable[[], None]) -> bool:
        """Use what is new and valid by now; True when pgpool is to read its files again.

        write: puts what is used into those files.
        """
        self._mounted.renew()
        # The client may know a newer Secret.
        self._secrets.hurry(self._doubted.copy())
        if time.monotonic() >= self._look_at:
            self._secrets.look(self._declared.look().roles)
            self._look_at = time.monotonic() + LOOK_EVERY_S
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
                log.info("pgpool has the new password of %s now", user)
        if gone := used.keys() - found.keys():
            log.info("log in to the servers themselves from now on: %s", ", ".join(sorted(gone)))
        return True

    def _open_spare_sessions(self) -> None:
        """Have PgBouncer open the sessions in which it looks up clients' verifiers while it still can.

        The servers change the password of `monitor` some seconds before a pool hears of it. If PgBouncer needed one
        more session then, it would refuse every client that waits for it.
        """
        pooled = self._settings.pooled
        if pooled is None or time.monotonic() < self._spare_at:
            return
        self._spare_at = time.monotonic() + SPARE_EVERY_S

        def occupy(_: int) -> None:
            with contextlib.suppress(Silence):
                ask(
                    f"SELECT pg_sleep({SPARE_HELD_S})",
                    within_s=ASK_S,
                    host="127.0.0.1",
                    port=pooled.port,
                    dbname=HOME,
                    user="monitor",
                    password=self._settings.secrets.monitor_password,
                )

        with ThreadPoolExecutor(SPARE) as threads:
            list(threads.map(occupy, range(SPARE)))

    def _use(self, passwords: Mapping[str, str]) -> None:
        self._settings.secrets.monitor_password = passwords["monitor"]
        self.passwords = {user: password for user, password in passwords.items() if user != "monitor"}

    def _next(self, used: Mapping[str, str]) -> dict[str, str]:
        """What is to be used from now on."""
        roles = self._declared.now.roles
        wanted = {"monitor": self._mounted.monitor_password, **self._secrets.passwords(roles)}
        problems = {user: _problem(f"{user}-password", password) for user, password in wanted.items()}
        self._unusable.now(
            {user: f"{why}; pgpool goes on with the former one" for user, why in problems.items() if why}
        )
        found = {user: used[user] for user in ("monitor", *roles) if user in used}
        for user, password in wanted.items():
            if problems[user] is not None:
                continue
            is_known = used.get(user) == password and (user, password) in self.verifiers
            if user in roles and self._was_changed(user, roles[user], password):
                found.pop(user, None)
            elif not is_known and self._is_taken(user, roles.get(user), password):
                found[user] = password
        return found

    def _is_taken(self, user: str, role: Role | None, password: str) -> bool:
        """Try a password, ever more rarely while the servers refuse it: each refusal is a line in their logs."""
        tried, refusals, again_at = self._tried.get(user, ("", 0, 0.0))
        if tried != password:
            refusals = 0
        elif time.monotonic() < again_at and user not in self._doubted:
            return False
        self._doubted.discard(user)
        is_valid = self._is_valid(user, role, password)
        if is_valid:
            self._tried.pop(user, None)
        # Never for `monitor`: the agent's own sessions depend on it.
        elif is_valid is False and role is not None:
            free = NEW_TRIES if self.passwords.get(user, password) == password else CHANGED_TRIES
            pause_s = back_off_s(refusals + 1 - free, AGAIN_S, REFUSED_FOR_S)
            self._tried[user] = password, refusals + 1, time.monotonic() + pause_s
        return bool(is_valid)

    def _was_changed(self, user: str, role: Role, password: str) -> bool:
        """Whether the servers refuse what the Secret says and pgpool uses: somebody has changed it with SQL."""
        refused, again_at = self._refused.get(user, ("", 0.0))
        is_known = refused == password
        if is_known and time.monotonic() < again_at:
            return True
        if not is_known and (user not in self._doubted or self.passwords.get(user) != password):
            return False
        self._doubted.discard(user)
        if self._is_valid(user, role, password) is not False:
            self._refused.pop(user, None)
            return False
        self._refused[user] = password, time.monotonic() + REFUSED_FOR_S
        return True

    def _is_valid(self, user: str, role: Role | None, password: str) -> bool | None:
        """Whether any server takes it; None: none has said."""
        database = role.databases[0] if role and role.databases else ANYWHERE
        said = None
        # First whoever answered last: a dead one costs a second for each role.
        for member in sorted(self._settings.members, key=lambda member: member != self._answers):
            takes = self._takes(member, user, password, database)
            if takes:
                self._answers = member
                self._learn(member, user, password)
                return True
            said = said if takes is None else takes
        return said

    def _learn(self, member: Member, user: str, password: str) -> None:
        """Use what this server keeps of it; where it does not say, the next look asks again."""
        with contextlib.suppress(OSError):
            salt, iterations = challenge(member.host, self._settings.port, user, ASK_S)
            # The platform's own roles have fewer, which some drivers refuse.
            verifier = verifier_of(password, salt, max(iterations, ITERATIONS))
            self.verifiers = {**self.verifiers, (user, password): verifier}

    def _takes(self, member: Member, user: str, password: str, database: str) -> bool | None:
        """Whether this server, a standby as well as the primary, lets the user in with it; None: it does not say."""
        try:
            # So that no login is refused for asking.
            if (kept := self._verifier(member, user)) and not fits_verifier(password, kept):
                return False
            ask(
                "SELECT 1",
                within_s=ASK_S,
                host=member.host,
                port=self._settings.port,
                dbname=database,
                user=user,
                password=password,
                application_name="pool-agent",
            )
        except Silence as silence:
            return True if LET_IN.search(str(silence)) else False if REFUSED in str(silence) else None
        return True

    def _verifier(self, member: Member, user: str) -> str | None:
        """What this server keeps of a role's password; None where it will not tell. Raises Silence."""
        name = psycopg2.extensions.QuotedString(user.encode()).getquoted().decode()
        question = f"SELECT passwd FROM kube_flask.pool_login({name})"
        try:
            return str(ask(question, within_s=ASK_S, host=member.host, **as_pool_agent(self._settings))[0])
        except Silence as silence:
            if silence.answered:
                return None
            raise

    def _kept(self) -> dict[str, str]:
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
