"""Take back what the settings gave with a role or database whose entry was deleted. Neither is ever dropped.

Earlier releases took back less, and an application may have come to depend on that. So the agent acts only on an
entry whose deletion it handles itself, and reports the others with the statements that it would run.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from ha.databases.declared import Declared, Role
from ha.databases.pending_statements import (
    REVOKE_CONNECT,
    Catalog,
    Change,
    Item,
    Statement,
    memberships,
    no_login,
    twin,
)
from ha.databases.role_attributes import withdrawals
from ha.postgres.sessions.quoting import quoted

__all__ = ["DECLARED", "DELETED", "deleted_roles", "deletions", "left_behind"]

DECLARED, LISTED = "declared", "listed"
"""The kinds of item: a role was in the settings, until everything was taken back; a database was in the settings."""
DELETED = "deleted"
"""The key in the record of a role whose login ends because its entry was deleted."""
OWNS_NOTHING = {"owner": False}
"""The record of a declared role that owns no declared database."""


def deletions(declared: Declared, adopted: Collection[str], seen: Catalog) -> Iterator[Change]:
    """Yield the records of the declared entries, and the changes for the deleted ones.

    `adopted` has the databases whose settings are applied. In the others, CONNECT is only revoked.
    """
    owners = {one.owner for one in declared.databases.values()}
    marks = {Item(DECLARED, name): {} if name in owners else OWNS_NOTHING for name in declared.roles}
    marks |= {Item(LISTED, name): {} for name in declared.databases}
    for item, spec in marks.items():
        is_applied = seen.before(Item("role" if item.is_of_role else "database", item.name)) is not None
        if is_applied and seen.before(item) != spec:
            yield Change(item, spec)
    for name in deleted_roles(declared, seen):
        item, steps = Item(DECLARED, name), list(_rights(name, declared, seen))
        if seen.before(item) is not None:
            yield from [*_lockout(name, declared, seen), *steps] or [Change(item, None)]
        elif item in seen.applied:
            yield Change(item, None)
        else:
            # Forget what an administrator has revoked, so that declaring the role again grants it.
            yield from (step for step in steps if not step.statements)
            yield from _manual_lockout(name, seen)
    for step in _connects(declared, adopted, seen):
        if not step.statements or _may_revoke(step.item, seen):
            yield step


def left_behind(declared: Declared, adopted: Collection[str], seen: Catalog) -> dict[str, str]:
    """Return a message for each deleted entry that has left rights which the agent does not take back."""
    messages = {}
    for name in deleted_roles(declared, seen):
        steps = [*_rights(name, declared, seen), *_kept_login(name, declared, seen)]
        if Item(DECLARED, name) not in seen.applied and (script := _script(steps)):
            messages[f"deleted role {name}"] = (
                f"role {name}: it is no longer in the settings, but has kept rights that they gave it; declare it "
                f"again, or run as postgres: {script}"
            )
    kept: dict[str, list[Change]] = {}
    for step in _connects(declared, adopted, seen):
        if step.statements and not _may_revoke(step.item, seen):
            kept.setdefault(step.item.name, []).append(step)
    return messages | {
        f"deleted database {name}": f"database {name}: it is no longer in the settings, but roles have kept the right "
        f"to connect that they gave; declare it again, or run as postgres: {_script(steps)}"
        for name, steps in kept.items()
        if name not in declared.databases
    }


def deleted_roles(declared: Declared, seen: Catalog) -> list[str]:
    """Return the roles that were applied and are no longer in the settings."""
    return [item.name for item in seen.applied if item.kind == "role" and item.name not in declared.roles]


def _rights(name: str, declared: Declared, seen: Catalog) -> Iterator[Change]:
    """Yield the changes that take away the role's recorded memberships and attributes."""
    item, there = Item("role", name), seen.roles.get(name)
    if there is None:
        return
    yield from twin(name, Role(), seen)
    yield from memberships(name, Role(), declared, seen)
    yield from withdrawals(name, (), declared, seen)
    if (before := seen.before(item)) and before["replication"]:
        statements = (Statement("ALTER ROLE {} NOREPLICATION", (name,)),) if there.replicates else ()
        yield Change(item, {**before, "replication": False}, statements)


def _lockout(name: str, declared: Declared, seen: Catalog) -> Iterator[Change]:
    """Yield the changes that end the login of a role whose entry has just been deleted."""
    if seen.before(Item(DECLARED, name)) != OWNS_NOTHING and _owns_deleted_database(name, declared, seen):
        return
    if DELETED not in (seen.before(Item("role", name)) or {}):
        # The record comes first and alone. It makes the instances terminate the role's sessions, which could block
        # ALTER ROLE. A role that a move or an administrator has closed must stay closed if its entry returns.
        yield _deletion_record(name, seen, restores_login=seen.roles[name].can_login)
    else:
        yield from no_login(name, seen)


def _kept_login(name: str, declared: Declared, seen: Catalog) -> Iterator[Change]:
    """Yield the change that would end a login which an earlier release has left."""
    before = seen.before(Item("role", name))
    is_open = before is not None and not {DELETED, "login"} & before.keys() and seen.roles[name].can_login
    if is_open and not _owns_deleted_database(name, declared, seen):
        yield from no_login(name, seen)


def _manual_lockout(name: str, seen: Catalog) -> Iterator[Change]:
    """Yield the records for a role whose login an administrator has ended with the reported statement."""
    before, password = seen.before(Item("role", name)), Item("password", name)
    if before is not None and password in seen.applied and not any(no_login(name, seen)):
        yield (
            Change(password, None) if DELETED in before else _deletion_record(name, seen, restores_login=True)
        )


def _deletion_record(name: str, seen: Catalog, *, restores_login: bool) -> Change:
    """With a group role's `login`, a returning entry gives LOGIN back, also under the previous release."""
    item = Item("role", name)
    before = seen.before(item) or {"connections": 0, "replication": False}
    return Change(item, {**before, DELETED: True, **({"login": False} if restores_login else {})})


def _owns_deleted_database(name: str, declared: Declared, seen: Catalog) -> bool:
    """Return whether a deleted entry of a database named this owner, whose application may still use it."""
    return any(
        item.kind == "database"
        and item.name not in declared.databases
        and seen.before(item) == {"owner": name}
        for item in seen.applied
    )


def _connects(declared: Declared, adopted: Collection[str], seen: Catalog) -> Iterator[Change]:
    """Yield the changes that revoke a recorded CONNECT which the settings no longer give."""
    for item in seen.applied:
        if item.kind != "user" or item.name in adopted or seen.before(item) is None:
            continue
        if item.name not in declared.roles.get(item.part, Role()).databases:
            has = item.part in seen.databases[item.name].grantees
            yield Change(item, None, (Statement(REVOKE_CONNECT, (item.name, item.part)),) if has else ())


def _may_revoke(item: Item, seen: Catalog) -> bool:
    return seen.before(Item(LISTED, item.name)) is not None


def _script(steps: Iterable[Change]) -> str:

    return "; ".join(one.text.format(*map(quoted, one.names)) for step in steps for one in step.statements)
