"""Apply `createdb` and `createrole`, and keep what such a role creates apart from what the settings declare.

The creator of a role can become that role, or leave behind a session or a function that changes its password. The
owner of a database controls all data in it. So a name that such a role may have taken first is not adopted.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace

from ha.databases.access import group_name
from ha.databases.declared import Declared
from ha.databases.pending_statements import CLOSE, Catalog, Change, Item, Statement

__all__ = ["ADOPT", "CREATED", "adoptable", "attribute_changes", "leftovers", "withdrawals"]

ATTRIBUTE, CREATED = "attribute", "created"
"""The kinds of item: a role has or had the attribute `part`; a database that it created is closed to PUBLIC."""
CREATEDB, CREATEROLE = ATTRIBUTES = "CREATEDB", "CREATEROLE"
ADOPT = "kube_flask.adopt"
"""The parameter with which a superuser approves an existing role. No ordinary role may store an unknown parameter."""
ON, OFF = {"on": True}, {"on": False}


def adoptable(
    declared: Declared, passwords: Mapping[str, str], seen: Catalog
) -> tuple[Declared, dict[str, str], dict[str, str]]:
    """Return the settings and passwords without what another role may control, and a message for each such name."""
    roles, databases = _foreign_roles(declared, seen), _foreign_databases(declared, seen)
    messages = {
        f"foreign role {name}": f"role {name}: it exists already, and a role with createrole may control it, so its "
        f"settings are not applied; drop it, or review it and run as postgres: "
        f"ALTER ROLE \"{name}\" SET {ADOPT} = '{name}'"
        for name in roles
    } | {
        f"foreign database {name}": f"database {name}: it belongs to {seen.databases[name].owner}, which may have "
        "created it, so its settings are not applied; review it, and run as postgres: "
        f'ALTER DATABASE "{name}" OWNER TO "{declared.databases[name].owner}"'
        for name in databases
    }
    if not messages:
        return declared, dict(passwords), {}
    waiting = databases | {name for name, one in declared.databases.items() if one.owner in roles}
    allowed = replace(
        declared,
        databases={name: one for name, one in declared.databases.items() if name not in waiting},
        roles={
            name: replace(
                role,
                member_of=tuple(group for group in role.member_of if group not in roles),
                access={
                    database: level
                    for database, level in role.access.items()
                    if database not in databases or _has_access(name, database, level, seen)
                },
            )
            for name, role in declared.roles.items()
            if name not in roles
        },
    )
    # With its password, a new application would store its data in the other role's database.
    misled = {name for name, role in declared.roles.items() if databases.intersection(role.databases[:1])}
    return allowed, {name: one for name, one in passwords.items() if name not in misled}, messages


def _has_access(role: str, database: str, level: str, seen: Catalog) -> bool:
    """A role keeps the access that it has, because an administrator may have given the database to another owner."""
    return role in seen.roles and group_name(database, level) in seen.roles[role].member_of


def _foreign_roles(declared: Declared, seen: Catalog) -> set[str]:
    return {
        name
        for name in (declared.roles if _records(CREATEROLE, seen) else ())
        if (there := seen.roles.get(name))
        and not (there.is_approved or "SUPERUSER" in there.attributes)
        and seen.applied.get(Item("role", name), (None,))[0] != there.oid
    }


def _foreign_databases(declared: Declared, seen: Catalog) -> set[str]:
    """The owner decides, and not the recorded OID, which CREATE DATABASE lets its caller choose."""
    return {
        name
        for name, database in (declared.databases.items() if _records(CREATEDB, seen) else ())
        if (there := seen.databases.get(name))
        and there.owner not in (database.owner, (seen.before(Item("database", name)) or {}).get("owner"))
        and "SUPERUSER" not in seen.roles[there.owner].attributes
    }


def _records(attribute: str, seen: Catalog) -> list[Item]:
    """Return the records of an attribute. They are never deleted, because what a role has created stays."""
    return [item for item in seen.applied if (item.kind, item.part) == (ATTRIBUTE, attribute)]


def attribute_changes(declared: Declared, seen: Catalog) -> Iterator[Change]:
    """Yield the changes that give and take the attributes, and that close the databases created with CREATEDB."""
    for name, role in declared.roles.items():
        for attribute in ATTRIBUTES if name in seen.roles else ():
            item = Item(ATTRIBUTE, name, attribute)
            before, is_wanted = seen.before(item), attribute in role.attributes
            is_manual = before == OFF and attribute in seen.roles[name].attributes
            if is_wanted and item not in seen.applied:
                # The record comes first, because it is what keeps the role's creations from being adopted.
                yield Change(item, OFF)
            elif is_wanted and before != ON and (not is_manual or seen.is_renamed("role", name)):
                yield Change(item, ON, (Statement(f"ALTER ROLE {{}} {attribute}", (name,)),))
        yield from withdrawals(name, role.attributes, declared, seen)
    creators = _with_created(_entitled(CREATEDB, declared), seen)
    for name, there in seen.databases.items():
        item = Item(CREATED, name)
        is_closed = seen.before(item) is not None or seen.before(Item("closed", name)) is not None
        if there.owner in creators and name not in declared.databases and not is_closed:
            yield Change(item, {}, (Statement(CLOSE, (name,)),))
    for item in seen.applied:
        if item.kind == CREATED and item.name not in seen.databases:
            yield Change(item, None)


def withdrawals(name: str, wanted: Collection[str], declared: Declared, seen: Catalog) -> Iterator[Change]:
    """Yield the changes that take the attributes which are no longer wanted from a role, and from those it created."""
    for attribute in ATTRIBUTES:
        item = Item(ATTRIBUTE, name, attribute)
        if attribute not in wanted and seen.before(item) == ON:
            holders = _holders(attribute, seen) & _with_created({name}, seen) - _entitled(attribute, declared)
            statements = (Statement(f"ALTER ROLE {{}} NO{attribute}", (one,)) for one in sorted(holders))
            yield Change(item, OFF, tuple(statements))


def leftovers(declared: Declared, seen: Catalog) -> dict[str, str]:
    """Return a message for the roles that may have kept an attribute by dropping the role that created them."""
    messages = {}
    for attribute in ATTRIBUTES:
        if any(seen.before(item) == OFF for item in _records(attribute, seen)):
            known = _with_created(_entitled(attribute, declared), seen)
            if others := sorted(_holders(attribute, seen) - known):
                messages[f"others with {attribute}"] = (
                    f"role {others[0]}: it has {attribute}, which the settings have taken from a role that may have "
                    f"created it; declare it with {attribute.lower()}, or run ALTER ROLE with NO{attribute}"
                )
    return messages


def _entitled(attribute: str, declared: Declared) -> set[str]:
    return {name for name, role in declared.roles.items() if attribute in role.attributes}


def _holders(attribute: str, seen: Catalog) -> set[str]:
    roles = seen.roles.items()
    return {name for name, one in roles if attribute in one.attributes and "SUPERUSER" not in one.attributes}


def _with_created(names: Collection[str], seen: Catalog) -> set[str]:
    """Add the roles that these have created, directly or through others."""
    found = new = set(names)
    while new := {name for name, one in seen.roles.items() if one.creator in new} - found:
        found = found | new
    return found
