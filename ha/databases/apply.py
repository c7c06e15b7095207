"""Bring the primary's databases, roles and passwords to what the settings say, and report what could not be done."""

from __future__ import annotations

import json
import logging
import threading
import time
from collections.abc import Callable, Collection, Mapping
from contextlib import closing
from dataclasses import dataclass

import psycopg2
import psycopg2.errors
import psycopg2.extensions
from psycopg2 import sql

from ha.base.process import back_off_s
from ha.databases.declared import Declared, DeclaredSource
from ha.databases.extensions import create_extension
from ha.databases.pending_statements import (
    Catalog,
    Change,
    DatabaseFacts,
    Item,
    RoleFacts,
    Statement,
    due,
    lost,
    refused,
)
from ha.databases.platform_passwords import CLIENTS_S, new_verifier
from ha.databases.platform_tables import APPLIED
from ha.databases.role_secrets import Problems, RoleSecrets
from ha.postgres.status import NodeStatus
from ha.quorum.record import Epoch

__all__ = ["Databases"]

log = logging.getLogger("ha.databases")
VISIT_EVERY_S = 5.0
ROUNDS = 5
"""The rounds of one visit: roles, then what needs them, then what needs that; and one more to see that nothing is
left."""
RESTORED_S = 60.0
"""How long a dropped role or database is left alone: `pg_restore --clean --create` creates it again a moment later."""
AGAIN_S, RARELY_S = 5.0, 300.0
LIMITS = "SET statement_timeout = '60s'; SET lock_timeout = '5s'"
"""Some extensions are large, and nobody who waits for a lock may hold up those behind."""
LOOK = """
SELECT (SELECT json_object_agg(rolname, json_build_array(oid::bigint, rolpassword, rolcanlogin,
            ARRAY(SELECT g.rolname FROM pg_auth_members JOIN pg_authid g ON g.oid = roleid WHERE member = r.oid)))
        FROM pg_authid r),
       (SELECT json_object_agg(datname, json_build_array(oid::bigint, pg_get_userbyid(datdba),
            coalesce(to_jsonb(d) ->> 'datlocale', datcollate)))
        FROM pg_database d),
       (SELECT json_agg(json_build_array(kind, name, part, object::bigint, said)) FROM kube_flask.applied)
"""
NOTE = """
INSERT INTO kube_flask.applied VALUES (%(kind)s, %(name)s, %(part)s,
    CASE WHEN %(is_of_role)s THEN (SELECT oid FROM pg_authid WHERE rolname = %(name)s)
         ELSE (SELECT oid FROM pg_database WHERE datname = %(name)s) END, %(said)s)
ON CONFLICT (kind, name, part) DO UPDATE SET object = excluded.object, said = excluded.said
"""
FORGET_ROLES = "DELETE FROM kube_flask.applied WHERE kind IN ('role', 'password') AND name = ANY (%s)"
FORGET = "DELETE FROM kube_flask.applied WHERE kind = %(kind)s AND name = %(name)s AND part = %(part)s"
Session = psycopg2.extensions.connection


@dataclass(frozen=True)
class Failure:
    """The failure of one item: why, how often in a row, and when it is tried again."""

    why: str
    times: int
    again_at: float


class Databases:
    """Applies the declared databases and roles on the primary; no promotion waits for it.

    `ask` may wait long for the API server, and never holds up the statements of `follow`. connect: opens a local
    superuser session in the database of that name.
    """

    def __init__(
        self,
        source: DeclaredSource,
        secrets: RoleSecrets,
        connect: Callable[[str], psycopg2.extensions.connection],
    ) -> None:
        self._source, self._secrets, self._connect = source, secrets, connect
        self._leads: Epoch | None = None
        self._wanted: tuple[Declared, Mapping[str, str]] | None = None
        self._asked_in: Epoch | None = None
        self._settled: tuple[Declared, Mapping[str, str], Catalog] | None = None
        """What was wanted and seen when nothing was due."""
        self._due_at = 0.0
        self._home: Session | None = None
        """The session in the platform's database. It stays open while this instance is primary."""
        self._lost: dict[Item, float] = {}
        self._changed: dict[str, tuple[str, float]] = {}
        self._failed: dict[Item, Failure] = {}
        self._problems = Problems()
        self._dumped: set[str] = set()
        self.own_trouble = ""
        """Why the platform's own roles are not as they must be (ha/databases/platform_roles.py)."""
        self.begins = threading.Event()
        """Set when this instance begins to lead: what the settings say now is wanted at once."""

    @property
    def problems(self) -> tuple[str, ...]:
        """What the settings say and this primary could not do, one sentence each."""
        if self._leads is None:
            return ()
        return (*filter(None, [self.own_trouble]), *self._secrets.problems.lines, *self._problems.lines)

    def take_back(self, roles: Collection[str]) -> None:
        """Apply the settings and Secrets to these roles again at once: a dump of another server has changed them."""
        self._dumped |= set(roles)
        self._due_at = 0.0

    def ask(self) -> None:
        """Read the settings from the API server, which has them right after an apply; on a primary the Secrets, too."""
        declared = self._source.look()
        leads = self._leads
        if leads != self._asked_in:
            # What it read in an earlier epoch may be outdated, and would be given to the roles again.
            self._secrets.hurry(declared.roles)
            self._asked_in = leads
        if leads is not None:
            self._secrets.look(declared.roles, mend=True)

    def follow(self, me: NodeStatus) -> None:
        """As the primary, do what is due: at once after a change, and every few seconds. Raises nothing."""
        leads = me.leads if me.role == "primary" else None
        if leads != self._leads:
            self._leads, self._wanted, self._lost = leads, None, {}
            self.close()
            self.begins.set()
        if leads is None:
            return
        declared = self._source.now
        wanted = declared, self._secrets.passwords(declared.roles)
        if wanted == self._wanted and time.monotonic() < self._due_at:
            return
        if wanted != self._wanted:
            self._failed = {}
        self._wanted, self._due_at = wanted, time.monotonic() + VISIT_EVERY_S
        try:
            self._home = self._home or self._session("repmgr")
            self._forget_dumped(self._home, wanted[1])
            self._visit(self._home, *wanted)
        except psycopg2.Error as error:
            self.close()
            log.warning("databases and roles are looked at again in %g s: %s", VISIT_EVERY_S, _brief(error))

    def close(self) -> None:
        """Close the session; `follow` opens another when it needs one."""
        if self._home is not None:
            self._home.close()
        self._home = None

    def _forget_dumped(self, session: Session, passwords: Mapping[str, str]) -> None:
        if self._dumped:
            with session.cursor() as cursor:
                cursor.execute(FORGET_ROLES, (list(self._dumped),))
            # No client knows theirs: there is nobody to wait for.
            self._changed |= {name: (passwords.get(name, ""), float("-inf")) for name in self._dumped}
            self._dumped = set()

    def _visit(self, session: Session, declared: Declared, passwords: Mapping[str, str]) -> None:
        for _ in range(ROUNDS):
            seen = look(session)
            if (declared, passwords, seen) == self._settled:
                return
            restoring = self._restoring(lost(seen))
            steps = due(declared, passwords, seen, restoring)
            self._settled = None if steps or restoring else (declared, passwords, seen)
            if not [step for step in steps if self._is_done(session, step, seen)]:
                break
        left = {step.item for step in steps}
        self._failed = {item: failure for item, failure in self._failed.items() if item in left}
        failures = {str(item): f"{item}: {failure.why}" for item, failure in self._failed.items()}
        self._problems.now(refused(declared, seen) | failures)

    def _restoring(self, missing: Collection[Item]) -> set[Item]:
        now = time.monotonic()
        self._lost = {item: self._lost.get(item, now) for item in missing}
        return {item for item, since in self._lost.items() if now - since < RESTORED_S}

    def _is_done(self, session: Session, step: Change, seen: Catalog) -> bool:
        """Apply a change, unless it has just failed or clients need time; return whether it is done."""
        failed = self._failed.get(step.item)
        if (failed and time.monotonic() < failed.again_at) or self._is_spared(session, step, seen):
            return False
        try:
            self._do(session, step)
        except psycopg2.Error as error:
            times = failed.times + 1 if failed else 1
            again_at = time.monotonic() + back_off_s(times, AGAIN_S, RARELY_S)
            self._failed[step.item] = Failure(_why(step, error), times, again_at)
            return False
        self._failed.pop(step.item, None)
        return True

    def _is_spared(self, session: Session, step: Change, seen: Catalog) -> bool:
        """Return whether a new password must wait: logged-in clients have a minute to learn it, as in passwords.py."""
        name, password = step.item.name, step.password
        if not password or seen.roles[name].verifier is None:
            return False
        known, since = self._changed.get(name, ("", 0.0))
        if known != password:
            since = time.monotonic()
            self._changed[name] = password, since
        if time.monotonic() - since >= CLIENTS_S:
            return False
        with session.cursor() as cursor:
            cursor.execute("SELECT FROM pg_stat_activity WHERE usename = %s LIMIT 1", (name,))
            return cursor.rowcount > 0

    def _do(self, session: Session, step: Change) -> None:
        name, spec = step.item.name, step.said
        if step.password:
            verifier = new_verifier(session, name, step.password)
            _run(session, Statement("ALTER ROLE {} PASSWORD {}", (name,), (verifier,)))
            log.info("the role %s has the password of the Secret now", name)
            spec = {"verifier": verifier}
        for statement in step.statements:
            if statement.database:
                with closing(self._session(statement.database)) as there:
                    if step.item.kind == "extension":
                        create_extension(there, step.item.part)
                    else:
                        _run(there, statement)
            else:
                _run(session, statement)
            log.info(
                "%s, by the settings: %s",
                step.item,
                statement.text.format(*statement.names, *statement.texts),
            )
        values = {**step.item._asdict(), "is_of_role": step.item.is_of_role, "said": json.dumps(spec)}
        with session.cursor() as cursor:
            cursor.execute(FORGET if spec is None else NOTE, values)

    def _session(self, database: str) -> Session:
        session = self._connect(database)
        with session.cursor() as cursor:
            cursor.execute(LIMITS)
        return session


def look(session: Session) -> Catalog:
    """Read the catalogue in one query, creating kube_flask.applied where it is missing. Raises psycopg2.Error."""
    with session.cursor() as cursor:
        try:
            cursor.execute(LOOK)
        except psycopg2.errors.UndefinedTable:
            cursor.execute(APPLIED)
            cursor.execute(LOOK)
        [(roles, databases, applied)] = cursor.fetchall()
    return Catalog(
        {name: RoleFacts(*facts) for name, facts in roles.items()},
        {name: DatabaseFacts(*facts) for name, facts in databases.items()},
        {Item(kind, name, part): (oid, spec) for kind, name, part, oid, spec in applied or ()},
    )


def _run(session: Session, statement: Statement) -> None:
    with session.cursor() as cursor:
        parts = *map(sql.Identifier, statement.names), *map(sql.Literal, statement.texts)
        cursor.execute(sql.SQL(statement.text).format(*parts))


def _why(step: Change, error: psycopg2.Error) -> str:
    if step.item.kind == "extension" and isinstance(error, psycopg2.errors.FeatureNotSupported):
        return "is not in the image; name its Debian package in postgres.packages"
    return _brief(error)


def _brief(error: psycopg2.Error) -> str:
    return error.diag.message_primary or " ".join(str(error).split())
