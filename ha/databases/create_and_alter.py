"""Reconcile the primary's databases, roles and passwords with the settings, and report what could not be applied."""

from __future__ import annotations

import json
import logging
import threading
import time
from collections.abc import Callable, Collection, Mapping
from contextlib import closing, suppress
from dataclasses import dataclass, replace

import psycopg2
import psycopg2.errors
import psycopg2.extensions
from psycopg2 import sql

from ha.base.process import back_off_s
from ha.databases.access import GRANTS, access_changes, unrecorded, without_ledger
from ha.databases.access_rules import Private
from ha.databases.access_watch import AccessWatch
from ha.databases.declared import Declared, DeclaredSource
from ha.databases.deleted_entries import DECLARED, deleted_roles, deletions, left_behind
from ha.databases.extensions import create_extension
from ha.databases.object_grants import ObjectGrants, Wanted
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
    renames,
    unfinished,
)
from ha.databases.platform_passwords import CLIENTS_S, new_verifier
from ha.databases.platform_tables import APPLIED
from ha.databases.progress import Progress, obstacles
from ha.databases.reserved_names import BY_CREATOR
from ha.databases.role_attributes import ADOPT, adoptable, attribute_changes, leftovers
from ha.databases.role_secrets import Problems, RoleSecrets
from ha.databases.secret_copies import SecretCopies, copy_records, former_copies
from ha.postgres.monitoring.status import NodeStatus
from ha.quorum.record import Epoch
from ha.status.model import Pending

__all__ = ["Databases"]

log = logging.getLogger("ha.databases")
CHECK_EVERY_S = 5.0
ROUNDS = 6
"""The most passes over the catalog in one run, because some changes become possible only after others.

The passes cover the roles, three levels of objects that depend on them, and a check that nothing is left.
"""
RESTORED_S = 60.0
"""How long the agent waits before it recreates a dropped role or database.

`pg_restore --clean --create` may have dropped the object, and may be about to create it again.
"""
AGAIN_S, RARELY_S = 5.0, 300.0
GRANTS_AGAIN_S = 20.0
"""The longest back-off for grants: one locked table must not keep the others from their privileges for long."""
LIMITS = "SET statement_timeout = '60s'; SET lock_timeout = '5s'"
"""Some extensions take long to create. The lock timeout is short, because a waiting statement blocks others."""
CATALOG_QUERY = f"""
SELECT (SELECT json_object_agg(rolname, json_build_array(oid::bigint, rolpassword, rolcanlogin,
            ARRAY(SELECT g.rolname FROM pg_auth_members JOIN pg_authid g ON g.oid = roleid WHERE member = r.oid),
            array_remove(ARRAY[CASE WHEN rolsuper THEN 'SUPERUSER' END, CASE WHEN rolcreatedb THEN 'CREATEDB' END,
                CASE WHEN rolcreaterole THEN 'CREATEROLE' END], NULL),
            (SELECT min(pg_get_userbyid(member)::text) FROM pg_auth_members m WHERE roleid = r.oid AND {BY_CREATOR}),
            EXISTS (SELECT FROM pg_db_role_setting WHERE (setdatabase, setrole) = (0, r.oid)
                AND '{ADOPT}=' || rolname = ANY (setconfig)), rolreplication,
            (SELECT substr(one, length('role=') + 1) FROM pg_db_role_setting, unnest(setconfig) one
                WHERE (setdatabase, setrole) = (0, r.oid) AND starts_with(one, 'role='))))
        FROM pg_authid r),
       (SELECT json_object_agg(datname, json_build_array(oid::bigint, pg_get_userbyid(datdba),
            coalesce(to_jsonb(d) ->> 'datlocale', datcollate), d.xmin::text,
            ARRAY(SELECT pg_get_userbyid(grantee) FROM aclexplode(datacl)
                WHERE privilege_type = 'CONNECT' AND grantee NOT IN (0, datdba)),
            NOT datallowconn AND datconnlimit = 0))
        FROM pg_database d),
       (SELECT json_agg(json_build_array(kind, name, part, object::bigint, said)) FROM kube_flask.applied)
"""
RECORD = """
INSERT INTO kube_flask.applied VALUES (%(kind)s, %(name)s, %(part)s,
    CASE WHEN %(is_of_role)s THEN (SELECT oid FROM pg_authid WHERE rolname = %(name)s)
         ELSE (SELECT oid FROM pg_database WHERE datname = %(name)s) END, %(said)s)
ON CONFLICT (kind, name, part) DO UPDATE SET object = excluded.object, said = excluded.said
"""
FORGET_ROLES = """
DELETE FROM kube_flask.applied a WHERE name = ANY (%(names)s) AND (kind = 'password'
    OR kind = 'role' AND NOT EXISTS (SELECT FROM pg_authid WHERE (oid, rolname) = (a.object, a.name)));
UPDATE kube_flask.applied SET said = 'null' WHERE kind IN ('role', 'attribute') AND name = ANY (%(names)s)
"""
"""A role that the dump has only altered keeps its record, which shows that no ordinary role has created it."""
FORGET = "DELETE FROM kube_flask.applied WHERE kind = %(kind)s AND name = %(name)s AND part = %(part)s"
MOVE = "SELECT state ->> 'phase', state -> 'databases' FROM kube_flask.move"
UNFINISHED = """
SELECT jsonb_object_keys(state -> 'databases'), state ->> 'phase' FROM kube_flask.move
WHERE state ->> 'phase' NOT IN ('switched', 'stopped')
"""
ABANDONED = (
    "database {}: `move` was removed before its switch, so this copy is incomplete and its roles cannot log in. Do not"
    " give them LOGIN; restore `move` and the source, then switch or run `kube-flask move stop`"
)
REOPENED = (
    "database {}: `kube-flask move reopen` has returned it to its source, "
    "so this copy is outdated and its roles cannot log in."
    " Remove it from the settings, or restore `move` and run `kube-flask move start`"
)
UNREADABLE = (
    "the agents' ConfigMap cannot be read, so databases and roles stay as they are; apply the manifests again"
)
UNCONFIRMED = (
    "this primary's settings lack a role and may be outdated, so databases and roles stay as they are until it has"
    " read the agents' ConfigMap from the API server"
)
Session = psycopg2.extensions.connection


@dataclass(frozen=True)
class Failure:
    """A failed item: the error, the number of consecutive failures, and the time of the next attempt."""

    why: str
    times: int
    again_at: float


class Databases:
    """Applies the declared databases and roles on the primary. A promotion never waits for this.

    `refresh` and `follow` run in separate threads, so that a slow API server does not delay the SQL statements.
    `connect` opens a local superuser session in the named database.
    """

    def __init__(
        self,
        source: DeclaredSource,
        secrets: RoleSecrets,
        connect: Callable[[str], psycopg2.extensions.connection],
    ) -> None:
        self._source, self._secrets, self._connect = source, secrets, connect
        self.copies, self._grants = SecretCopies(secrets.api), ObjectGrants()
        self._watch = AccessWatch(self._session)
        self._leads: Epoch | None = None
        self._leads_since = 0.0
        self._wanted: tuple[Declared, Mapping[str, str]] | None = None
        self._refreshed_in: Epoch | None = None
        self._settled: tuple[Declared, Mapping[str, str], Catalog, set[str]] | None = None
        """The settings, passwords, catalog and moving databases of the last run that found nothing to do."""
        self._seen = Catalog({}, {})
        self._due_at = 0.0
        self._home: Session | None = None
        """The session in the platform's database. It stays open while this instance is primary."""
        self._lost: dict[Item, float] = {}
        self._changed: dict[str, tuple[str, float]] = {}
        self._failed: dict[Item, Failure] = {}
        self._problems, self._abandoned = Problems(), Problems()
        self._dumped: set[str] = set()
        self._progress = Progress()
        self.own_trouble = ""
        """The reason why the platform's own roles may lack a privilege or a password, or "" if there is none."""
        self.begins = threading.Event()
        """Set when this instance becomes primary, so that the settings are read again at once."""

    @property
    def problems(self) -> tuple[str, ...]:
        """One message for each declared item that this primary could not apply."""
        if self._leads is None:
            return ()
        of_secrets = *self._secrets.problems.lines, *self.copies.problems.lines
        return (*filter(None, [self.own_trouble]), *self._abandoned.lines, *of_secrets, *self._problems.lines)

    @property
    def pending(self) -> Pending:
        """What this primary has yet to do. It names no settings until a run has ended."""
        return self._progress.pending

    def passwords(self) -> dict[str, str]:
        """Return the known passwords of the declared roles."""
        return self._secrets.passwords(self._source.now.roles)

    def adopted(self) -> Declared:
        """Return the settings without the roles and databases that an ordinary role has created first."""
        return adoptable(self._source.now, {}, self._seen)[0]

    def take_back(self, roles: Collection[str]) -> None:
        """Apply the settings and Secrets to these roles again at once, because a restored dump has changed them."""
        self._dumped |= set(roles)
        self._due_at = 0.0

    def refresh(self) -> bool:
        """Read the settings and, on the primary, read and copy the roles' Secrets. Return whether any changed."""
        before = self._source.now, self._secrets.passwords(self._source.now.roles)
        declared = self._source.refresh()
        leads = self._leads
        if leads != self._refreshed_in:
            # The primary has changed. Reread all Secrets, so that no password cached before then is applied again.
            self._secrets.hurry(declared.roles)
            self.copies.forget()
            self._refreshed_in = leads
        if leads is not None:
            self._secrets.refresh(declared.roles, update_keys=True)
            self.copies.refresh(declared.roles, self._secrets.values, former_copies(declared, self._seen))
        return (declared, self._secrets.passwords(declared.roles)) != before

    def follow(self, me: NodeStatus) -> None:
        """On the primary, apply what is pending: at once if the settings changed, else periodically. Never raises."""
        leads = me.primary_in_epoch if me.role == "primary" else None
        if leads != self._leads:
            self._leads, self._wanted, self._lost = leads, None, {}
            self._leads_since, self._watch = time.monotonic(), AccessWatch(self._session)
            self._settled, self._progress = None, Progress()
            self.close()
            self.begins.set()
        if leads is None:
            return
        is_current, declared = self._source.current_at >= self._leads_since, self._source.now
        wanted = declared, self._secrets.passwords(declared.roles)
        if wanted == self._wanted and time.monotonic() < self._due_at:
            return
        if wanted != self._wanted:
            self._failed = {}
        self._wanted, self._due_at = wanted, time.monotonic() + CHECK_EVERY_S
        try:
            self._home = self._home or self._session("repmgr")
            self._forget_dumped(self._home, wanted[1])
            self._reconcile(self._home, *wanted, is_current=is_current)
            self._abandoned.now(_abandoned(self._home, declared))
        except psycopg2.Error as error:
            self.close()
            log.warning("checking databases and roles again in %g s: %s", CHECK_EVERY_S, _brief(error))
            self._progress.stall(declared, _brief(error))

    def close(self) -> None:
        """Close the session; `follow` opens another when it needs one."""
        if self._home is not None:
            self._home.close()
        self._home = None

    def _forget_dumped(self, session: Session, passwords: Mapping[str, str]) -> None:
        if self._dumped:
            with session.cursor() as cursor:
                cursor.execute(FORGET_ROLES, {"names": list(self._dumped)})
            # No client uses a password that came with a dump, so replace it without the usual grace period.
            self._changed |= {name: (passwords.get(name, ""), float("-inf")) for name in self._dumped}
            self._dumped = set()

    def _reconcile(
        self, session: Session, declared: Declared, passwords: Mapping[str, str], *, is_current: bool
    ) -> None:
        moving = _moving(session, declared)
        for number in range(ROUNDS):
            self._seen = seen = read_catalog(session)
            deleted = deleted_roles(declared, seen)
            # The former primary may have had newer settings, and a role that they added must not be locked out.
            may_be_outdated = not is_current and any(Item(DECLARED, name) in seen.applied for name in deleted)
            if may_be_outdated or (declared.is_default and deleted):
                why = UNREADABLE if declared.is_default else UNCONFIRMED
                self._problems.now({"settings": why})
                self._settled, self._progress = None, Progress()
                self._progress.stall(declared, why)
                return
            if number == 0:
                self._watch.check(session, seen, declared.databases, moving)
            if (declared, passwords, seen, moving) == self._settled and not self._watch.stale:
                self._progress.end(declared)
                return
            restoring = self._restoring(lost(seen))
            ours, our_passwords, foreign = adoptable(declared, passwords, seen)
            steps = [*due(ours, our_passwords, seen, restoring), *attribute_changes(ours, seen)]
            steps += [*deletions(declared, ours.databases, seen), *copy_records(declared, seen)]
            access = access_changes(ours, seen, moving, self._watch.stale)
            steps += [step for step in access if _may_run(step, restoring)]
            steps = renames(seen) or steps
            self._settled = None if steps or restoring else (declared, passwords, seen, moving)
            self._progress.begin(unfinished(steps, seen) - self._failed.keys())
            if not [step for step in steps if self._is_done(session, step, seen)]:
                break
        left = {step.item for step in steps}
        self._failed = {item: failure for item, failure in self._failed.items() if item in left}
        failures = {str(item): f"{item}: {failure.why}" for item, failure in self._failed.items()}
        left_out = {
            f"{name}: {note}": f"database {name}: {note}"
            for name, notes in self._grants.notes.items()
            for note in notes
            if Item(GRANTS, name) in seen.applied
        }
        kept = leftovers(ours, seen) | left_behind(declared, ours.databases, seen)
        self._problems.now(refused(ours, seen) | foreign | kept | left_out | failures)
        errors = {item: failure.why for item, failure in self._failed.items()}
        self._progress.obstacles = obstacles(ours, passwords, errors)
        self._progress.end(declared, unfinished(steps, seen) - self._failed.keys())

    def _restoring(self, missing: Collection[Item]) -> set[Item]:
        now = time.monotonic()
        self._lost = {item: self._lost.get(item, now) for item in missing}
        return {item for item, since in self._lost.items() if now - since < RESTORED_S}

    def _is_done(self, session: Session, step: Change, seen: Catalog) -> bool:
        """Apply a change, unless it is in its back-off or grace period. Return whether it was applied."""
        failed = self._failed.get(step.item)
        if (failed and time.monotonic() < failed.again_at) or self._is_in_grace_period(session, step, seen):
            return False
        try:
            if step.item.kind == GRANTS and not self._grant(step, seen):
                self._failed.pop(step.item, None)
                return False
            self._do(session, step)
        except psycopg2.Error as error:
            times = failed.times + 1 if failed else 1
            longest_s = GRANTS_AGAIN_S if step.item.kind == GRANTS else RARELY_S
            again_at = time.monotonic() + back_off_s(times, AGAIN_S, longest_s)
            self._failed[step.item] = Failure(_why(step, error), times, again_at)
            return False
        self._failed.pop(step.item, None)
        self._progress.advance(step.item)
        return True

    def _is_in_grace_period(self, session: Session, step: Change, seen: Catalog) -> bool:
        """Return whether a new password must wait.

        If the role has sessions, its clients get a grace period of one minute to read the new password from the Secret.
        """
        name, password = step.item.name, step.password
        if not password or step.verifier or seen.roles[name].verifier is None:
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

    def _grant(self, step: Change, seen: Catalog) -> bool:
        """Apply the groups' privileges in a database, and return whether that is complete."""
        name = step.item.name
        wanted = Wanted(unrecorded=unrecorded(name, seen))
        if step.said:
            rules = step.said["rules"]
            before = (seen.before(step.item) or {}).get("rules", rules)
            wanted = replace(
                wanted,
                levels=tuple(step.said["groups"]),
                owner=rules["owner"],
                private=Private(rules["schemas"], rules["tables"]),
                private_before=Private(before["schemas"], before["tables"]),
                without_ledger=without_ledger(name, seen),
            )
        if name in seen.databases:
            with closing(self._session(name)) as there:
                if not self._grants.apply(there, wanted):
                    return False
        self._watch.stale.discard(name)
        return True

    def _do(self, session: Session, step: Change) -> None:
        name, spec = step.item.name, step.said
        if step.password:
            verifier = step.verifier or new_verifier(session, name, step.password)
            _run(session, Statement("ALTER ROLE {} PASSWORD {}", (name,), (verifier,)))
            log.info("the role %s now has the password of its Secret", name)
            spec = {"verifier": verifier}
        # One query is one transaction. A right that outlived a crash without its record would never be revoked.
        together = step.statements
        if any(statement.database for statement in step.statements):
            self._run_each(session, step)
            together = ()
        values = {**step.item._asdict(), "is_of_role": step.item.is_of_role, "said": json.dumps(spec)}
        with session.cursor() as cursor:
            record = cursor.mogrify(FORGET if spec is None else RECORD, values)
            cursor.execute(b"; ".join([*(cursor.mogrify(_composed(one)) for one in together), record]))
        for one in step.statements:
            log.info("%s, by the settings: %s", step.item, one.text.format(*one.names, *one.texts))

    def _run_each(self, session: Session, step: Change) -> None:
        for statement in step.statements:
            if not statement.database:
                _run(session, statement)
                continue
            with closing(self._session(statement.database)) as there:
                if step.item.kind == "extension":
                    create_extension(there, step.item.part)
                else:
                    _run(there, statement)

    def _session(self, database: str) -> Session:
        session = self._connect(database)
        with session.cursor() as cursor:
            cursor.execute(LIMITS)
        return session


def read_catalog(session: Session) -> Catalog:
    """Read the catalog in one query, and create kube_flask.applied if it is missing. Raises psycopg2.Error."""
    with session.cursor() as cursor:
        try:
            cursor.execute(CATALOG_QUERY)
        except psycopg2.errors.UndefinedTable:
            cursor.execute(APPLIED)
            cursor.execute(CATALOG_QUERY)
        [(roles, databases, applied)] = cursor.fetchall()
    return Catalog(
        {name: RoleFacts(*facts) for name, facts in roles.items()},
        {name: DatabaseFacts(*facts) for name, facts in databases.items()},
        {Item(kind, name, part): (oid, spec) for kind, name, part, oid, spec in applied or ()},
    )


def _may_run(step: Change, restoring: Collection[Item]) -> bool:
    """Return false for the grants in a database that `pg_restore` may be filling."""
    return step.item.kind != GRANTS or Item("database", step.item.name) not in restoring


def _moving(session: Session, declared: Declared) -> set[str]:
    """Return the databases whose move has not been switched or stopped yet.

    The settings also list a database that was declared after the copy began, but that one does not move.
    """
    listed, phase, begun = set(declared.moving), "checking", set[str]()
    if listed:
        with session.cursor() as cursor, suppress(psycopg2.errors.UndefinedTable):
            cursor.execute(MOVE)
            if row := cursor.fetchone():
                phase, begun = row[0], set(row[1])
    if phase in ("copying", "following", "switching", "reopening", "reopened"):
        return listed & begun
    if phase == "switched":
        return set() if listed & begun else listed
    return listed - begun if phase == "stopped" else listed


def _abandoned(session: Session, declared: Declared) -> dict[str, str]:
    """Return a message for each declared database of an unfinished move that the settings no longer have."""
    if declared.moving:
        return {}
    with session.cursor() as cursor:
        cursor.execute("SELECT WHERE to_regclass('kube_flask.move') IS NOT NULL")
        if cursor.rowcount:
            cursor.execute(UNFINISHED)
        return {
            name: (REOPENED if phase == "reopened" else ABANDONED).format(name)
            for name, phase in cursor.fetchall()
            if name in declared.databases
        }


def _run(session: Session, statement: Statement) -> None:
    with session.cursor() as cursor:
        cursor.execute(_composed(statement))


def _composed(statement: Statement) -> sql.Composed:
    parts = *map(sql.Identifier, statement.names), *map(sql.Literal, statement.texts)
    return sql.SQL(statement.text).format(*parts)


def _why(step: Change, error: psycopg2.Error) -> str:
    if step.item.kind == "extension" and isinstance(error, psycopg2.errors.FeatureNotSupported):
        return "is not in the image; name its Debian package in postgres.packages"
    return _brief(error)


def _brief(error: psycopg2.Error) -> str:
    return error.diag.message_primary or " ".join(str(error).split())
