"""Take back what the settings gave to a role whose entry was deleted. The role itself is never dropped.

Releases up to 0.15 took nothing back, and an application may have come to depend on that. So the agent acts only on a
role that it has itself seen in the settings, and reports the others with the statements that it would run.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from ha.databases.declared import Declared, Role
from ha.databases.pending_statements import Catalog, Change, Item, Statement, memberships, twin
from ha.databases.role_attributes import withdrawals

__all__ = ["deleted_role_changes", "left_behind"]

DECLARED = "declared"
"""The kind of item for a role that was in the settings, until everything was taken back."""


def deleted_role_changes(declared: Declared, seen: Catalog) -> Iterator[Change]:
    """Yield the records of the declared roles, and the changes for the deleted ones."""
    for name in declared.roles:
        item = Item(DECLARED, name)
        if seen.before(Item("role", name)) is not None and seen.before(item) is None:
            yield Change(item, {})
    for item in seen.applied:
        if item.kind == DECLARED and item.name not in declared.roles:
            is_same_role = seen.before(item) is not None
            steps = (
                [*_rights(item.name, declared, seen), *twin(item.name, Role(), seen)] if is_same_role else []
            )
            yield from steps or [Change(item, None)]


def left_behind(declared: Declared, seen: Catalog) -> dict[str, str]:
    """Return a message for each role that was deleted under an earlier release, and has kept some of its rights."""
    messages = {}
    for name in (item.name for item in seen.applied if item.kind == "role"):
        if name in declared.roles or Item(DECLARED, name) in seen.applied:
            continue
        if statements := [one for step in _rights(name, declared, seen) for one in step.statements]:
            messages[f"deleted role {name}"] = (
                f"role {name}: it is no longer in the settings, but has kept rights that they gave it; declare it "
                f"again, or run as postgres: {_script(statements)}"
            )
    return messages


def _rights(name: str, declared: Declared, seen: Catalog) -> Iterator[Change]:
    """Yield the changes that take away the role's recorded memberships and attributes."""
    item, there = Item("role", name), seen.roles.get(name)
    if there is None:
        return
    yield from memberships(name, Role(), declared, seen)
    yield from withdrawals(name, (), declared, seen)
    if (before := seen.before(item)) and before["replication"]:
        statements = (Statement("ALTER ROLE {} NOREPLICATION", (name,)),) if there.replicates else ()
        yield Change(item, {**before, "replication": False}, statements)


def _script(statements: Collection[Statement]) -> str:
    def quoted(name: str) -> str:
        return '"' + name.replace('"', '""') + '"'

    return "; ".join(one.text.format(*map(quoted, one.names)) for one in statements)
