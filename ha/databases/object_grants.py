"""Give a database's group roles their privileges on its schemas, tables and sequences, or take them away.

Default privileges cover future objects where that is safe. Present objects are changed one by one, each in a short
transaction that waits for no lock. The session reads only the catalog.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, field, replace

import psycopg2
import psycopg2.errors
import psycopg2.extensions
from psycopg2 import sql

from ha.databases.access import LEVELS, group_name, ledger_name
from ha.databases.access_catalog import read_defaults, read_objects
from ha.databases.access_rules import (
    MARKS,
    PRIVILEGES,
    Private,
    Target,
    Withheld,
    has_defaults,
    notes,
    privileges,
    withheld,
)

__all__ = ["Incomplete", "ObjectGrants", "Wanted"]

BUDGET_S = 2.0
"""How long one run grants before it lets the agent's other tasks go on. The next run continues."""
SESSION = "SET lock_timeout = '10ms'; SET synchronous_commit = off; SET jit = off"
"""The record that the grants are complete is committed later, and so reaches the standbys after them."""
UNSAFE_GROUP = """
SELECT name FROM unnest(%(groups)s::text[]) name LEFT JOIN pg_roles g ON rolname = name
WHERE (g.oid IS NULL OR rolcanlogin OR EXISTS (
    SELECT FROM pg_auth_members JOIN pg_roles m ON m.oid = member
    WHERE roleid = g.oid AND admin_option AND NOT m.rolsuper))
"""
"""Finds a group that a user with CREATEROLE has created first, or has dropped to create it after this check."""
IS_CHANGED = "SELECT FROM pg_class WHERE oid = %s AND xmin = pg_current_xact_id()::xid"
CONCURRENT = (
    *(psycopg2.errors.LockNotAvailable, psycopg2.errors.InternalError_, psycopg2.errors.UniqueViolation),
    *(psycopg2.errors.UndefinedTable, psycopg2.errors.UndefinedObject, psycopg2.errors.InvalidSchemaName),
)
"""The errors of an object that another transaction is changing, or has dropped."""
Cursor = psycopg2.extensions.cursor


class Incomplete(psycopg2.Error):
    """Some privileges could not be granted. The message says why."""


@dataclass(frozen=True)
class Wanted:
    """The access to one database.

    - levels: those in use. The groups of the others lose their privileges.
    - owner: the declared owner.
    - without_ledger: the levels that release 0.14.0 has granted, which kept no ledger.
    - private_before: the exclusions that were applied last.
    - unrecorded: the levels whose ledger is void if the group has no privilege left.
    """

    levels: Collection[str] = ()
    owner: str = ""
    private: Private = field(default_factory=Private)
    without_ledger: Collection[str] = ()
    private_before: Private | None = None
    unrecorded: Collection[str] = ()


class ObjectGrants:
    """Applies the privileges, over several runs if necessary."""

    def __init__(self) -> None:
        self.notes: dict[str, list[str]] = {}
        """Messages about what the access to each database leaves out."""

    def apply(self, session: psycopg2.extensions.connection, wanted: Wanted) -> bool:
        """Give the wanted levels' groups their privileges, and all other groups none. Return whether that is complete.

        Raises psycopg2.Error, also for objects that another transaction is changing, after doing all others.
        """
        database = session.info.dbname
        with session.cursor() as cursor:
            cursor.execute(SESSION)
            roles = [name(database, level) for level in wanted.levels for name in (group_name, ledger_name)]
            cursor.execute(UNSAFE_GROUP, {"groups": roles})
            if found := cursor.fetchone():
                raise Incomplete(f"an ordinary role controls the role {found[0]}; drop that role")
            objects, creators = read_objects(cursor, wanted.owner), read_defaults(cursor, wanted.owner)
            if not has_defaults(objects, wanted.private):
                creators = [replace(one, limit=()) for one in creators]
            objects_and_creators = [one for one in (*objects, *creators) if not one.is_restored]
            # A void ledger is emptied first. The next run then grants its level.
            void, levels = _void_ledgers(objects_and_creators, database, wanted), set(wanted.levels)
            wanted = replace(wanted, levels=sorted(levels - void), unrecorded=void)
            defaults = _changes(cursor, creators, wanted, Withheld())
            busy = [target.name for target, change in defaults if not _change(cursor, target, change)]
            hidden = withheld(objects, wanted.private, wanted.private_before)
            self.notes[database] = list(notes(objects, wanted.private, hidden)) if wanted.levels else []
            changes = _changes(cursor, (one for one in objects if not one.is_restored), wanted, hidden)
            until, has_changed = time.monotonic() + BUDGET_S, False
            for target, change in changes:
                if _change(cursor, target, change):
                    has_changed = True
                else:
                    busy.append(target.name)
                if time.monotonic() > until:
                    if has_changed:
                        return False
                    break
        if busy:
            more = f" and {len(busy) - 1} more" if busy[1:] else ""
            raise Incomplete(f"the declared access waits for a transaction that is changing {busy[0]}{more}")
        return not levels & void


def _void_ledgers(targets: Iterable[Target], database: str, wanted: Wanted) -> set[str]:
    """Return the levels whose ledger has privileges that the group has lost without a manual revoke."""
    holders = {role for target in targets for role, privilege in target.held if privilege not in MARKS}
    return {
        level
        for level in wanted.unrecorded
        if ledger_name(database, level) in holders and group_name(database, level) not in holders
    }


def _changes(
    cursor: Cursor, targets: Iterable[Target], wanted: Wanted, hidden: Withheld
) -> list[tuple[Target, str]]:
    """Return each target whose privileges must change, with the statements for that. Revokes come first."""
    database, revoking, granting = cursor.connection.info.dbname, [], []
    for target in targets:
        prefix = "" if target.oid else f"ALTER DEFAULT PRIVILEGES FOR ROLE {target.name} "
        what = f"{target.keyword} {target.name}" if target.oid else f"{target.keyword}S"
        revokes, grants = [], []
        for role, missing, extra in _differences(target, database, wanted, hidden):
            name = sql.Identifier(role).as_string(cursor)
            if extra:
                revokes.append(f"{prefix}REVOKE {', '.join(sorted(extra))} ON {what} FROM {name} CASCADE")
            if missing:
                grants.append(f"{prefix}GRANT {', '.join(sorted(missing))} ON {what} TO {name}")
        if revokes:
            revoking.append((target, "; ".join(revokes + grants)))
        elif grants:
            granting.append((target, "; ".join(grants)))
    return revoking + granting


def _differences(
    target: Target, database: str, wanted: Wanted, hidden: Withheld
) -> Iterator[tuple[str, set[str], set[str]]]:
    """Yield each role whose privileges on the target are wrong, with those to grant and those to revoke."""
    held: dict[str, set[str]] = {}
    for role, privilege in target.held:
        held.setdefault(role, set()).add(privilege)
    can_mark = target.keyword == "TABLE" and not target.is_internal
    marks = {mark for mark, oids in hidden.marked.items() if can_mark and target.oid in oids}
    for level in LEVELS:
        group, ledger = group_name(database, level), ledger_name(database, level)
        due = privileges(target, level, hidden) if level in wanted.levels else set()
        recorded = due | marks if level in wanted.levels else set()
        of_group, of_ledger = held.pop(group, set()), held.pop(ledger, set())
        # The ledger keeps a manual revoke also while the privilege is not due.
        revoked = set() if level in wanted.unrecorded else of_ledger - of_group - set(MARKS)
        granted = _granted_before(target, level, wanted, of_group, of_ledger)
        for role, missing, extra in (
            (group, due - of_group - granted, of_group - due),
            (ledger, recorded - of_ledger, of_ledger - recorded - revoked),
        ):
            if missing or extra:
                yield role, missing, extra
    for role, extra in held.items():
        yield role, set(), extra


def _granted_before(
    target: Target, level: str, wanted: Wanted, of_group: set[str], of_ledger: set[str]
) -> set[str]:
    """Return the privileges that the group has had. If it lacks one of them, a user has revoked that."""
    if level in wanted.without_ledger and target.is_owners_with_acl and not of_ledger:
        # The owner's objects got all privileges, except those that came read-only from a superuser.
        is_read_only = of_group == PRIVILEGES["read"][target.keyword]
        return of_group if is_read_only else PRIVILEGES[level][target.keyword]
    return of_ledger


def _change(cursor: Cursor, target: Target, statements: str) -> bool:
    """Run the statements in a transaction, and return whether they have changed the target."""
    # GRANT takes no lock, so a concurrent ALTER TABLE would fail with "tuple concurrently updated". This lock makes it
    # wait instead, and conflicts with neither queries, writes nor VACUUM.
    lock = (
        f"LOCK TABLE ONLY {target.name} IN ROW EXCLUSIVE MODE NOWAIT; " if target.kind in ("r", "p") else ""
    )
    try:
        cursor.execute(f"BEGIN; {lock}{statements}")
        is_done = True
        if target.oid and target.keyword != "SCHEMA":
            # A user may have given the name to another table since the catalog was read.
            cursor.execute(IS_CHANGED, (target.oid,))
            is_done = cursor.rowcount > 0
    except CONCURRENT:
        is_done = False
    cursor.execute("COMMIT" if is_done else "ROLLBACK")
    return is_done
