"""Compute the changes for `roles.NAME.access`.

Each database and level has a group role that holds the privileges (object_grants.py), and a declared role is only its
member. Removing the setting therefore takes effect at once, and cannot touch a privilege that a user has granted.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterator

from ha.databases.declared import Declared
from ha.databases.pending_statements import Catalog, Change, Item, Statement

__all__ = [
    "GRANTS",
    "LEVELS",
    "access_changes",
    "group_name",
    "ledger_name",
    "unrecorded",
    "without_ledger",
]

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


def ledger_name(database: str, level: str) -> str:
    """Return the name of the role without members that gets every privilege together with a level's group.

    A privilege that only this role holds was revoked from the group by a user, and is not granted again. Unlike a
    table of the agent's, this ledger follows default privileges, renames and dumps.
    """
    return group_name(database, f"{level}-granted")


def without_ledger(database: str, seen: Catalog) -> list[str]:
    """Return the levels that were last applied by a release that kept no ledger."""
    before = seen.before(Item(GRANTS, database))
    if not before or "ledgers" in before:
        return []
    return [level for level in before["groups"] if not _is_dropped(database, level, seen)]


def unrecorded(database: str, seen: Catalog) -> list[str]:
    """Return the levels whose group may have lost all privileges to DROP OWNED, or to a release without a ledger."""
    before = seen.before(Item(GRANTS, database)) or {}
    return [level for level in LEVELS if "ledgers" not in before or _is_dropped(database, level, seen)]


def _is_dropped(database: str, level: str, seen: Catalog) -> bool:
    """Return whether the role that was last granted to is no longer the level's group."""
    oid = seen.oid(Item("role", group_name(database, level)))
    return bool((seen.before(Item(GRANTS, database)) or {})["groups"].get(level, oid) != oid)


def access_changes(
    declared: Declared, seen: Catalog, moving: Collection[str] = (), stale: Collection[str] = ()
) -> list[Change]:
    """Return the changes that can be applied now.

    The `moving` databases must keep the privileges of their source. The objects of the `stale` ones have changed.
    """
    wanted = {
        Item(ACCESS, database, name): level
        for name, role in declared.roles.items()
        for database, level in role.access.items()
    }
    recorded = [item for item in seen.applied if item.kind in (ACCESS, GRANTS)]
    steps = [
        _creation(database, group)
        for database, level in dict.fromkeys((item.name, level) for item, level in wanted.items())
        if (group := group_name(database, level)) not in seen.roles
    ]
    steps += [step for item, level in wanted.items() for step in _membership(item, level, seen)]
    for item in recorded:
        if item.kind == ACCESS and item not in wanted:
            steps.append(Change(item, None, _revokes(item, seen)))
    for database in dict.fromkeys([*(item.name for item in (*wanted, *recorded)), *sorted(stale)]):
        steps += _grants(database, declared, seen, is_moving=database in moving, is_stale=database in stale)
    return steps


def _creation(database: str, role: str) -> Change:
    return Change(Item("group", database, role), None, (Statement("CREATE ROLE {}", (role,)),))


def _membership(item: Item, level: str, seen: Catalog) -> Iterator[Change]:
    role, group = seen.roles.get(item.part), group_name(item.name, level)
    if role is None or group not in seen.roles or item.name not in seen.databases:
        return
    spec = {"of": role.oid, "group": seen.roles[group].oid}
    if seen.before(item) == spec:
        return
    revokes = _revokes(item, seen, but=group)
    if group not in role.member_of:
        yield Change(item, spec, (*revokes, Statement("GRANT {} TO {}", (group, item.part))))
    elif item in seen.applied or seen.is_renamed("role", item.part):
        # Without a record, or with one of the other level, the membership is an administrator's.
        yield Change(item, None if revokes else spec, revokes)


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


def _grants(
    database: str, declared: Declared, seen: Catalog, *, is_moving: bool, is_stale: bool
) -> Iterator[Change]:
    """Yield a change if the groups in use, or the objects and creators that they must cover, may have changed."""
    item, there = Item(GRANTS, database), seen.databases.get(database)
    used = {group for role in seen.roles.values() for group in role.member_of}
    groups = {
        level: seen.roles[name].oid for level in LEVELS if (name := group_name(database, level)) in used
    }
    # The record outlasts the last group, because it vouches for the manual revokes in the ledger.
    if there is None or is_moving or not (groups or item in seen.applied):
        if item in seen.applied or (is_stale and not is_moving):
            yield Change(item, None)
        return
    ledgers = [ledger_name(database, level) for level in groups]
    if missing := [name for name in ledgers if name not in seen.roles]:
        yield from (_creation(database, name) for name in missing)
        return
    before = seen.before(item) or {}
    # A database that is no longer declared keeps its exclusions for as long as a role has access to it.
    rules = before.get("rules", {"owner": "", "schemas": [], "tables": []})
    if one := declared.databases.get(database):
        rules = {"owner": one.owner, "schemas": list(one.private_schemas), "tables": list(one.private_tables)}
    # The version changes with the owner and with each GRANT on the database, as for a new role or a restored table.
    spec = {
        "groups": groups,
        "ledgers": [seen.roles[name].oid for name in ledgers],
        "version": there.version if groups else "",
        "rules": rules,
    }
    if before != spec or is_stale:
        yield Change(item, spec)
