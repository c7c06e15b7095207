"""Take back what the settings gave with a role or database whose entry was deleted. Neither is ever dropped.

Releases up to 0.15 took nothing back, and an application may have come to depend on that. So the agent acts only on an
entry that it has itself seen in the settings, and reports the others with the statements that it would run.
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
    twin,
)
from ha.databases.role_attributes import withdrawals

__all__ = ["deleted_roles", "deletions", "left_behind"]

DECLARED, LISTED = "declared", "listed"
"""The kinds of item: a role was in the settings, until everything was taken back; a database was in the settings."""


def deletions(declared: Declared, adopted: Collection[str], seen: Catalog) -> Iterator[Change]:
    """Yield the records of the declared entries, and the changes for the deleted ones.

    `adopted` has the databases whose settings are applied. In the others, CONNECT is only revoked.
    """
    for kind, mark, names in (("role", DECLARED, declared.roles), ("database", LISTED, declared.databases)):
        for name in names:
            if seen.before(Item(kind, name)) is not None and seen.before(Item(mark, name)) is None:
                yield Change(Item(mark, name), {})
    for name in deleted_roles(declared, seen):
        item, steps = Item(DECLARED, name), list(_rights(name, declared, seen))
        if seen.before(item) is not None:
            yield from steps or [Change(item, None)]
        elif item in seen.applied:
            yield Change(item, None)
        else:
            # Forget what an administrator has revoked, so that declaring the role again grants it.
            yield from (step for step in steps if not step.statements)
    for step in _connects(declared, adopted, seen):
        if not step.statements or _may_revoke(step.item, declared, seen):
            yield step


def left_behind(declared: Declared, adopted: Collection[str], seen: Catalog) -> dict[str, str]:
    """Return a message for each deleted entry that has left rights which the agent does not take back."""
    messages = {}
    for name in deleted_roles(declared, seen):
        if Item(DECLARED, name) not in seen.applied and (script := _script(_rights(name, declared, seen))):
            messages[f"deleted role {name}"] = (
                f"role {name}: it is no longer in the settings, but has kept rights that they gave it; declare it "
                f"again, or run as postgres: {script}"
            )
    kept: dict[str, list[Change]] = {}
    for step in _connects(declared, adopted, seen):
        if step.statements and not _may_revoke(step.item, declared, seen):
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


def _connects(declared: Declared, adopted: Collection[str], seen: Catalog) -> Iterator[Change]:
    """Yield the changes that revoke a recorded CONNECT which the settings no longer give."""
    for item in seen.applied:
        if item.kind != "user" or item.name in adopted or seen.before(item) is None:
            continue
        if item.name not in declared.roles.get(item.part, Role()).databases:
            has = item.part in seen.databases[item.name].grantees
            yield Change(item, None, (Statement(REVOKE_CONNECT, (item.name, item.part)),) if has else ())


def _may_revoke(item: Item, declared: Declared, seen: Catalog) -> bool:
    """A role that names no database keeps a deleted one, because nothing in its own entry takes that away."""
    is_default = declared.roles.get(item.part, Role()).names_no_database
    return seen.before(Item(LISTED, item.name)) is not None and not is_default


def _script(steps: Iterable[Change]) -> str:
    def quoted(name: str) -> str:
        return '"' + name.replace('"', '""') + '"'

    return "; ".join(one.text.format(*map(quoted, one.names)) for step in steps for one in step.statements)
