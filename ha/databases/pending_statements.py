"""Compute the SQL statements that reconcile the databases and roles with the settings.

Only what has changed in the settings since it was last applied is altered, so manual changes made with SQL stay.
Nothing is dropped, and objects that the settings do not name are left alone. A right that a role has before the
settings give it is not recorded as the agent's, and so is never revoked, unless a rename has brought it along.

`todo` is the example application's database. Older releases created it before databases could be declared.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any, NamedTuple

from ha.databases.declared import Database, Declared, Role
from ha.databases.platform_passwords import fits_verifier, strengthened

__all__ = [
    "BY_CODE_POINT",
    "CLOSE",
    "REVOKE_CONNECT",
    "Catalog",
    "Change",
    "DatabaseFacts",
    "Item",
    "RoleFacts",
    "Statement",
    "due",
    "lost",
    "memberships",
    "no_login",
    "refused",
    "renames",
    "twin",
    "unfinished",
]

LOCALE = "en_US.UTF-8"
"""The locale of a database for which the settings name none."""
CREATE_DATABASE = "CREATE DATABASE {} OWNER {} TEMPLATE template0 "
WITH_LOCALE = CREATE_DATABASE + "LOCALE_PROVIDER libc LOCALE {}"
BY_CODE_POINT = CREATE_DATABASE + "LOCALE_PROVIDER builtin BUILTIN_LOCALE 'C.UTF-8'"
"""Sorts by code point, like a cluster's initial databases, so that no upgrade of the C library changes the order."""
IMPORT = "SELECT pg_import_system_collations('pg_catalog')"
"""Imports the system's collations, which the template databases may not have yet."""
CLOSE = "REVOKE CONNECT ON DATABASE {} FROM PUBLIC"
SEALED = " ALLOW_CONNECTIONS false CONNECTION LIMIT 0"
"""A database is created like this, because PUBLIC may connect to a new one, and CREATE DATABASE commits by itself.

One of the options would do. Both together tell a creation that was interrupted from a database that a user has closed.
"""
UNSEAL = "ALTER DATABASE {} ALLOW_CONNECTIONS true CONNECTION LIMIT -1"
REVOKE_CONNECT = "REVOKE CONNECT ON DATABASE {} FROM {}"
TODO = "todo"
RENAMED = {"role": "renamed role", "database": "renamed database"}
"""The kinds of item for an object that was applied under another name."""
OF_ROLE = ("role", "password", "member", "twin", "attribute", "declared", RENAMED["role"])
NEEDED = (
    "role",
    "password",
    "member",
    "twin",
    "attribute",
    "database",
    "user",
    "extension",
    "access",
    "grants",
)
fits = lru_cache(maxsize=1024)(fits_verifier)
"""`fits_verifier` with a cache. The same passwords are checked every few seconds, and a check takes milliseconds."""


class Item(NamedTuple):
    """One unit that is applied and then recorded in kube_flask.applied.

    The kinds for a role are `role`, `password`, `member` (of the group `part`) and `twin` (its sessions act as another
    role). The kinds for a database are `database`, `closed` (to PUBLIC), `user` (the role `part` may connect) and
    `extension` (named `part`); access.py, role_attributes.py, deleted_entries.py and secret_copies.py have more.
    """

    kind: str
    name: str
    part: str = ""

    @property
    def is_of_role(self) -> bool:
        """Whether the item belongs to a role; else it belongs to a database."""
        return self.kind in OF_ROLE

    def __str__(self) -> str:
        whole = "role" if self.is_of_role else "database"
        return f"{whole} {self.name}" + (f", {self.kind} {self.part}" if self.part else "")


@dataclass(frozen=True)
class RoleFacts:
    """A role as it is in the catalog.

    `creator` is the ordinary role that has created it. `is_approved`: a superuser has allowed adopting it.
    `acts_as` is the role that its sessions start as.
    """

    oid: int
    verifier: str | None = field(default=None, repr=False)
    can_login: bool = True
    member_of: Collection[str] = ()
    attributes: Collection[str] = ()
    creator: str | None = None
    is_approved: bool = False
    replicates: bool = False
    acts_as: str | None = None


@dataclass(frozen=True)
class DatabaseFacts:
    """A database as it is in the catalog.

    `version` changes with each ALTER DATABASE, GRANT and REVOKE on it. `grantees` have CONNECT, and do not own it.
    `is_sealed`: it has the options of SEALED.
    """

    oid: int
    owner: str
    locale: str = LOCALE
    version: str = ""
    grantees: Collection[str] = ()
    is_sealed: bool = False


Spec = Mapping[str, Any]


@dataclass(frozen=True)
class Catalog:
    """The existing roles and databases, and for each applied item its object's OID and its settings at that time."""

    roles: Mapping[str, RoleFacts]
    databases: Mapping[str, DatabaseFacts]
    applied: Mapping[Item, tuple[int, Spec]] = field(default_factory=dict)

    def oid(self, item: Item) -> int | None:
        """Return the OID of the role or database that an item belongs to."""
        there = self.roles.get(item.name) if item.is_of_role else self.databases.get(item.name)
        return there.oid if there else None

    def before(self, item: Item) -> Spec | None:
        """Return the settings with which the item was applied, or None if it never was or its object was replaced."""
        oid, spec = self.applied.get(item, (None, None))
        return spec if oid == self.oid(item) else None

    def is_renamed(self, kind: str, name: str) -> bool:
        """Return whether a role or database was applied under another name, so that its rights may be the agent's."""
        return self.before(Item(RENAMED[kind], name)) is not None


@dataclass(frozen=True)
class Statement:
    """An SQL template with {} for each identifier and then for each literal, and the database to run it in."""

    text: str
    names: tuple[str, ...] = ()
    texts: tuple[str, ...] = ()
    database: str = ""


@dataclass(frozen=True)
class Change:
    """The statements that apply one item.

    `said` is the value to record afterwards, and None deletes the record. If `password` is set, the role gets it and
    its verifier is recorded. That is `verifier` if it is set, and otherwise a new one.
    """

    item: Item
    said: Spec | None
    statements: tuple[Statement, ...] = ()
    password: str = field(default="", repr=False)
    verifier: str = field(default="", repr=False)


def lost(seen: Catalog) -> set[Item]:
    """Return the applied roles and databases that are now missing or replaced, possibly by a running restore."""
    return {
        item
        for item, (oid, _) in seen.applied.items()
        if item.kind in ("role", "database") and seen.oid(item) != oid
    }


def renames(seen: Catalog) -> list[Change]:
    """Return the records for the roles and databases that were renamed with SQL. They come before any other change."""
    missing = {(item.kind, seen.applied[item][0]) for item in lost(seen)}
    return [
        Change(Item(RENAMED[kind], name), {})
        for kind, present in (("role", seen.roles), ("database", seen.databases))
        for name in present
        if (kind, seen.oid(Item(kind, name))) in missing and not seen.is_renamed(kind, name)
    ]


def due(
    declared: Declared, passwords: Mapping[str, str], seen: Catalog, restoring: Collection[Item] = ()
) -> list[Change]:
    """Return the changes that can be applied now, except for the items in `restoring`.

    Applying them may make further changes possible, so the caller calls this again.
    """
    steps: list[Change] = []
    for name, role in declared.roles.items():
        if Item("role", name) not in restoring:
            steps += _role(name, role, seen)
            steps += _password(name, passwords.get(name, ""), seen) if role.login else no_login(name, seen)
            steps += memberships(name, role, declared, seen)
            steps += twin(name, role, seen)
    for name, database in declared.databases.items():
        if Item("database", name) not in restoring and database.owner in seen.roles:
            users = [user for user, role in declared.roles.items() if name in role.databases]
            steps += _database(name, database, users, seen)
            steps += _users(name, users, seen)
            steps += _extensions(name, database, seen)
    return steps


def unfinished(steps: Iterable[Change], seen: Catalog) -> set[Item]:
    """Return the items among these changes without which a declared role cannot use its databases.

    A new password does not count, because the former one works until then. Nor do privileges on new tables.
    """
    return {
        step.item
        for step in steps
        if step.said is not None
        and step.item.kind in NEEDED
        and (step.item.kind != "password" or seen.roles[step.item.name].verifier is None)
        and (step.item.kind != "grants" or seen.before(step.item) is None)
    }


def refused(declared: Declared, seen: Catalog) -> dict[str, str]:
    """Return a message for each setting that PostgreSQL cannot apply, keyed by subject."""
    return {
        f"locale of {name}": f"database {name}: its locale stays {seen.databases[name].locale}, which PostgreSQL "
        f"cannot change to {database.locale}; make another database and copy the data"
        for name, database in declared.databases.items()
        if name in seen.databases
        and database.locale
        and _plain(database.locale) != _plain(seen.databases[name].locale)
    }


def _plain(locale: str) -> str:
    return locale.lower().replace("-", "")


def _role(name: str, role: Role, seen: Catalog) -> Iterator[Change]:
    item, there = Item("role", name), seen.roles.get(name)
    before = seen.before(item)
    was = before or {"connections": 0, "replication": False}
    is_restored = (before is None and item in seen.applied) or seen.is_renamed("role", name)
    is_manual = there is not None and there.replicates and not (was["replication"] or is_restored)
    spec = {"connections": role.connections, "replication": role.replication and not is_manual}
    spec |= {} if role.login else {"login": False}
    if spec == before:
        return
    if before and "login" in spec.keys() - before.keys():
        # This record makes the instances terminate the role's sessions, which could block ALTER ROLE.
        yield Change(item, {**before, "login": False})
        return
    lacks_login = there is None or ((before is None or "login" in before) and not there.can_login)
    options = ["LOGIN" if role.login else "NOLOGIN"] if lacks_login else []
    if role.connections != was["connections"]:
        options.append(f"CONNECTION LIMIT {int(role.connections) or -1}")
    if spec["replication"] != was["replication"]:
        options.append("REPLICATION" if role.replication else "NOREPLICATION")
    statement = Statement(f"{'ALTER' if there else 'CREATE'} ROLE {{}} {' '.join(options)}", (name,))
    yield Change(item, spec, (statement,) if options else ())


def no_login(name: str, seen: Catalog) -> Iterator[Change]:
    """Yield the change that takes a role's login and password, also those that a dump or a move has given it."""
    if (there := seen.roles.get(name)) and (there.can_login or there.verifier):
        statement = Statement("ALTER ROLE {} NOLOGIN PASSWORD NULL", (name,))
        yield Change(Item("password", name), None, (statement,))


def _password(name: str, password: str, seen: Catalog) -> Iterator[Change]:
    """Yield a change if the Secret has changed. A password that was set with SQL stays until then."""
    item, there = Item("password", name), seen.roles.get(name)
    if not password or there is None:
        return
    before = seen.before(item)
    # Java's drivers refuse the few iterations that an older release writes, also after a rollback. The salt stays,
    # because the poolers have derived their own verifier from it.
    if verifier := strengthened(password, there.verifier):
        yield Change(item, {}, password=password, verifier=verifier)
    elif before and fits(password, before["verifier"]):
        return
    elif fits(password, there.verifier):
        yield Change(item, {"verifier": there.verifier})
    else:
        yield Change(item, {}, password=password)


def memberships(name: str, role: Role, declared: Declared, seen: Catalog) -> Iterator[Change]:
    """Yield the grants and revokes of memberships. A membership that was granted manually is never revoked."""
    there = seen.roles.get(name)
    if there is None:
        return
    for group in role.member_of:
        item, oid = Item("member", name, group), seen.oid(Item("role", group))
        if (before := seen.before(item)) and before["of"] == oid:
            continue
        if oid is None and group in declared.roles:
            # The group has to be created first.
            continue
        has = group in there.member_of
        grant = Statement("GRANT {} TO {}", (group, name))
        # A dump that recreates a role also restores the memberships that the agent has granted.
        was_granted = item in seen.applied and seen.applied[item][1]["granted"]
        was_granted = was_granted or seen.is_renamed("role", name) or seen.is_renamed("role", group)
        yield Change(item, {"of": oid, "granted": was_granted or not has}, () if has else (grant,))
    for item in _left("member", name, role.member_of, seen):
        before = seen.before(item)
        is_ours = before is not None and before["granted"] and item.part in there.member_of
        yield Change(item, None, (Statement("REVOKE {} FROM {}", (item.part, name)),) if is_ours else ())


def twin(name: str, role: Role, seen: Catalog) -> Iterator[Change]:
    """Yield the change that makes a role's sessions act as another role, which then owns what they create."""
    item, there = Item("twin", name), seen.roles.get(name)
    before, spec = seen.before(item), {"of": role.twin_of} if role.twin_of else None
    if there is None or spec == before:
        return
    if spec is None:
        is_ours = before == {"of": there.acts_as}
        yield Change(item, None, (Statement("ALTER ROLE {} RESET role", (name,)),) if is_ours else ())
    elif role.twin_of in there.member_of:
        yield Change(item, spec, (Statement("ALTER ROLE {} SET role = {}", (name,), (role.twin_of,)),))


def _database(name: str, database: Database, users: Collection[str], seen: Catalog) -> Iterator[Change]:
    """Yield the creation of a database or a change of its owner. An older release's `todo` keeps its owner."""
    item, there = Item("database", name), seen.databases.get(name)
    before, spec = seen.before(item), {"owner": database.owner}
    if there is None:
        yield Change(item, spec, (_creation(name, database), *_opening(name)))
    elif there.is_sealed and before is None:
        # The record has the present owner, so that the next pass applies one that has changed since.
        yield Change(item, {"owner": there.owner}, _opening(name))
    elif spec != before:
        statements = []
        if there.owner != database.owner and not (name == TODO and before is None):
            statements.append(Statement("ALTER DATABASE {} OWNER TO {}", (name, database.owner)))
            # PostgreSQL transfers the old owner's privileges to the new one, so grant CONNECT again.
            recorded = (user for user in users if Item("user", name, user) in seen.applied)
            statements += [_grant_connect(name, user) for user in recorded if user in seen.roles]
        yield Change(item, spec, tuple(statements))


def _creation(name: str, database: Database) -> Statement:
    if name == TODO and not database.locale:
        return Statement(BY_CODE_POINT + SEALED, (name, database.owner))
    return Statement(WITH_LOCALE + SEALED, (name, database.owner), (database.locale or LOCALE,))


def _opening(name: str) -> tuple[Statement, ...]:
    return Statement(CLOSE, (name,)), Statement(UNSEAL, (name,)), Statement(IMPORT, database=name)


def _users(name: str, users: Collection[str], seen: Catalog) -> Iterator[Change]:
    """Yield the changes that let only these roles connect. An older release's `todo` keeps its privileges."""
    if name not in seen.databases:
        return
    for user in users:
        item, oid = Item("user", name, user), seen.oid(Item("role", user))
        is_renamed = seen.is_renamed("role", user) or seen.is_renamed("database", name)
        is_manual = item not in seen.applied and user in seen.databases[name].grantees and not is_renamed
        if oid is not None and not is_manual and seen.before(item) != {"of": oid}:
            yield Change(item, {"of": oid}, (_grant_connect(name, user),))
    for item in _left("user", name, users, seen):
        takes = item.part in seen.roles and item.part != seen.databases[name].owner
        yield Change(item, None, (Statement(REVOKE_CONNECT, (name, item.part)),) if takes else ())
    closed = Item("closed", name)
    if name != TODO and seen.before(closed) is None:
        yield Change(closed, {}, (Statement(CLOSE, (name,)),))


def _grant_connect(name: str, user: str) -> Statement:
    return Statement("GRANT CONNECT ON DATABASE {} TO {}", (name, user))


def _extensions(name: str, database: Database, seen: Catalog) -> Iterator[Change]:
    for extension in database.extensions if name in seen.databases else ():
        item = Item("extension", name, extension)
        if seen.before(item) is None:
            text = "CREATE EXTENSION IF NOT EXISTS {} CASCADE"
            yield Change(item, {}, (Statement(text, (extension,), database=name),))


def _left(kind: str, name: str, present: Collection[str], seen: Catalog) -> list[Item]:
    """Return the items that were applied earlier and are no longer in the settings."""
    return [item for item in seen.applied if item[:2] == (kind, name) and item.part not in present]
