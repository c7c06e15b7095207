"""Compute the changes for `roles.NAME.access`.

Each database and level has a group role that holds the privileges (object_grants.py), and a declared role is only its
member. Removing the setting therefore takes effect at once, and cannot touch a privilege that a user has granted.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterator

from ha.databases.declared import Declared
from ha.databases.pending_statements import Catalog, Change, Item, Statement

__all__ = ["GRANTS", "LEVELS", "access_changes", "group_name"]

LEVELS = ("read", "write")
ACCESS, GRANTS = "access", "grants"
"""The kinds of item: the role `part` is a member of a database's group; the groups have their privileges."""
MAX_NAME = 63


def group_name(database: str, level: str) -> str:
    """Return the name of a group role. No declared role has a dot, and a long name is shortened with a hash."""
    name = f"kube_flask.{level}.{database}"
    if len(name) <= MAX_NAME:
        return name
    return f"{name[: MAX_NAME - 13]}.{hashlib.sha256(database.encode()).hexdigest()[:12]}"


def access_changes(declared: Declared, seen: Catalog, moving: Collection[str] = ()) -> list[Change]:
    """Return the changes that can be applied now. The `moving` databases must keep the privileges of their source."""
    wanted = {
        Item(ACCESS, database, name): level
        for name, role in declared.roles.items()
        for database, level in role.access.items()
    }
    recorded = [item for item in seen.applied if item.kind in (ACCESS, GRANTS)]
    steps = [
        Change(Item("group", database, level), None, (Statement("CREATE ROLE {}", (group,)),))
        for database, level in dict.fromkeys((item.name, level) for item, level in wanted.items())
        if (group := group_name(database, level)) not in seen.roles
    ]
    steps += [step for item, level in wanted.items() for step in _membership(item, level, seen)]
    for item in recorded:
        if item.kind == ACCESS and item not in wanted:
            steps.append(Change(item, None, _revokes(item, seen)))
    for database in dict.fromkeys(item.name for item in (*wanted, *recorded)):
        steps += _grants(database, seen, is_moving=database in moving)
    return steps


def _membership(item: Item, level: str, seen: Catalog) -> Iterator[Change]:
    role, group = seen.roles.get(item.part), group_name(item.name, level)
    if role is None or group not in seen.roles or item.name not in seen.databases:
        return
    spec = {"of": role.oid, "group": seen.roles[group].oid}
    if seen.before(item) != spec:
        grant = () if group in role.member_of else (Statement("GRANT {} TO {}", (group, item.part)),)
        yield Change(item, spec, (*_revokes(item, seen, but=group), *grant))


def _revokes(item: Item, seen: Catalog, but: str = "") -> tuple[Statement, ...]:
    """Return the statement that revokes the membership which the record names, if the role still has it."""
    _, spec = seen.applied.get(item, (0, {}))
    role = seen.roles.get(item.part)
    if role is None or spec.get("of") != role.oid:
        return ()
    return tuple(
        Statement("REVOKE {} FROM {}", (group, item.part))
        for group in role.member_of
        if group != but and seen.roles[group].oid == spec["group"]
    )


def _grants(database: str, seen: Catalog, *, is_moving: bool) -> Iterator[Change]:
    """Yield a change if the groups in use, or the objects and creators that they must cover, may have changed."""
    item, there = Item(GRANTS, database), seen.databases.get(database)
    used = {group for role in seen.roles.values() for group in role.member_of}
    groups = {
        level: seen.roles[name].oid for level in LEVELS if (name := group_name(database, level)) in used
    }
    if there is None or is_moving or not groups:
        if item in seen.applied:
            yield Change(item, None)
        return
    # The version changes with the owner and with each GRANT on the database, as for a new role or a restored table.
    extensions = sorted(one.part for one in seen.applied if one[:2] == ("extension", database))
    spec = {"groups": groups, "version": there.version, "extensions": extensions}
    if seen.before(item) != spec:
        yield Change(item, spec)
