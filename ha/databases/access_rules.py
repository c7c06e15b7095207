"""Decide which privileges the groups of `roles.NAME.access` get on each object of a database.

A group gets nothing that the database's owner or its members lack, nothing that is declared private, and nothing that
shows a table's rows without its row-level security.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field

__all__ = [
    "MARKS",
    "PRIVILEGES",
    "Private",
    "Target",
    "Withheld",
    "has_defaults",
    "notes",
    "privileges",
    "withheld",
]

PRIVILEGES = {
    "read": {"SCHEMA": {"USAGE"}, "TABLE": {"SELECT"}, "SEQUENCE": {"SELECT"}},
    "write": {
        "SCHEMA": {"USAGE"},
        "TABLE": {"SELECT", "INSERT", "UPDATE", "DELETE"},
        "SEQUENCE": {"SELECT", "USAGE", "UPDATE"},
    },
}
MARKS = WAS_PRIVATE, WAS_SECURED = "REFERENCES", "TRIGGER"
"""The ledger holds these privileges on a private table, and on a partition of a table with row-level security.

Such a table is then still recognized after it was renamed, moved or detached.
"""


@dataclass(frozen=True)
class Private:
    """A database's excluded schemas, and its excluded tables as `schema.table`."""

    schemas: Collection[str] = ()
    tables: Collection[str] = ()


@dataclass(frozen=True)
class Target:
    """A schema or relation, or without `oid` the future objects of the role `name`.

    - name: quoted for SQL. `schema` and `relation` are not quoted.
    - kind: the `relkind` of a relation.
    - limit: the most that a group may get. These are the privileges of the object's owner if that is a member of the
      database's owner, and else those of the database's owner. It is empty if that role cannot use the schema.
    - held: pairs of group and privilege.
    - is_internal: it belongs to PostgreSQL, an extension or the platform.
    - is_restored: it is, or is in, the schema of a restored table, and keeps the privileges that it has.
    - is_owners_with_acl: the database's owner owns it, and it has seen a GRANT or REVOKE.
    - parents: the tables that it is a partition or child of, or the table that owns a sequence.
    - sources: the relations in a view's query.
    - is_invokers: a view with `security_invoker`.
    - binds_every_role: its row-level security is forced, and all its policies are for PUBLIC.
    """

    keyword: str
    name: str
    limit: Collection[str] = ()
    held: Collection[Sequence[str]] = ()
    oid: int = 0
    kind: str = ""
    schema: str = ""
    relation: str = ""
    is_internal: bool = False
    is_restored: bool = False
    is_superusers: bool = False
    is_owners_with_acl: bool = False
    database_owner_reads: bool = True
    parents: Collection[int] = ()
    sources: Collection[int] = ()
    is_invokers: bool = False
    owner_bypasses_policies: bool = False
    has_row_security: bool = False
    binds_every_role: bool = False


@dataclass(frozen=True)
class Withheld:
    """The OIDs of the relations on which the groups get nothing, by reason.

    `marked` has the tables that get each of the MARKS. No exclusion covers the private `renamed` ones any more.
    """

    private: Collection[int] = ()
    unsecured: Collection[int] = ()
    beyond_owner: Collection[int] = ()
    private_schemas: Collection[str] = ()
    marked: Mapping[str, Collection[int]] = field(default_factory=dict)
    renamed: Collection[int] = ()

    def __contains__(self, target: Target) -> bool:
        if target.keyword == "SCHEMA":
            return target.schema in self.private_schemas
        return any(target.oid in oids for oids in (self.private, self.unsecured, self.beyond_owner))


def privileges(target: Target, level: str, hidden: Withheld) -> set[str]:
    """Return what a level's group should hold.

    A superuser's objects are only readable, because a superuser's code may trust their rows.
    """
    if target.is_internal or target in hidden:
        return set()
    return PRIVILEGES["read" if target.is_superusers else level][target.keyword] & set(target.limit)


def has_defaults(objects: Iterable[Target], private: Private) -> bool:
    """Return whether default privileges are safe. They would also cover a new partition or view that is withheld."""
    is_secured = any(one.has_row_security and not one.is_internal for one in objects)
    return not (is_secured or private.schemas or private.tables)


def withheld(objects: Iterable[Target], private: Private, before: Private | None = None) -> Withheld:
    """Return the objects that are excluded, or that would show rows which the groups must not see.

    `before` has the exclusions that were applied last. Only a change of those ends an exclusion, and no DDL does.
    """
    relations = [one for one in objects if one.keyword != "SCHEMA"]
    tables, views = [one for one in relations if one.kind != "S"], [one for one in relations if one.sources]
    excluded = _with_relatives(_named(relations, private), tables)
    renamed = {
        one.oid for one in tables if _has_mark(one, WAS_PRIVATE) and (private.schemas or private.tables)
    }
    renamed -= excluded | _with_relatives(_named(relations, before or private), tables)
    marked = excluded | _with_descendants(renamed, tables)
    sequences = {one.oid for one in relations if one.kind == "S" and marked.intersection(one.parents)}
    secured = {one.oid for one in tables if one.has_row_security}
    detached = {one.oid for one in tables if _has_mark(one, WAS_SECURED) and not one.parents}
    partitions = _with_descendants(secured | detached, tables) - secured
    unreadable = {one.oid for one in relations if "SELECT" not in one.limit}
    unusable = {one.oid for one in relations if not one.limit}
    # A view has its owner's privileges, and a member of the database's owner may have more than that owner.
    of_members = [one for one in views if not one.database_owner_reads]
    return Withheld(
        private=_with_views(marked | sequences, views),
        unsecured=_unsecured(secured, partitions, tables, views),
        beyond_owner=unusable | (_reachable(unreadable, _readers(of_members)) - unreadable),
        private_schemas=private.schemas,
        marked={WAS_PRIVATE: marked, WAS_SECURED: partitions},
        renamed=renamed,
    )


def notes(objects: Sequence[Target], private: Private, hidden: Withheld) -> Iterator[str]:
    """Yield a message for each exclusion that matches nothing, and for what is left out without being excluded."""
    relations = [one for one in objects if one.keyword != "SCHEMA"]
    for setting, names, present in (
        ("private_schemas", private.schemas, {one.schema for one in objects}),
        ("private_tables", private.tables, set(map(_dotted, relations))),
    ):
        if absent := [name for name in names if name not in present]:
            yield f"{setting} names {_some(absent)}, which the database does not have; check the spelling"
    if names := [one.name for one in relations if one.oid in hidden.renamed and not one.is_internal]:
        yield (
            f"access leaves out {_some(names)}, which was private before it was renamed, moved or detached; "
            "list it in private_tables, or grant it to the group"
        )
    # A partition is read through its parent, and a sequence goes with its table.
    shown = [one for one in relations if not (one.is_internal or one.parents or one.oid in hidden.private)]
    if names := [one.name for one in shown if one.oid in hidden.unsecured]:
        yield (
            f"access leaves out {_some(names)}, which would bypass row-level security; "
            "set security_invoker on a view, enable row-level security on a table, or list it in private_tables"
        )
    if names := [one.name for one in shown if one.oid in hidden.beyond_owner]:
        yield (
            f"access leaves out {_some(names)}, which the database's owner may not read; "
            "grant it to the owner, or list it in private_tables or private_schemas"
        )


def _some(names: Collection[str]) -> str:
    return min(names) + (f" and {len(names) - 1} more" if len(names) > 1 else "")


def _dotted(relation: Target) -> str:
    return f"{relation.schema}.{relation.relation}"


def _named(relations: Iterable[Target], private: Private) -> set[int]:
    names = set(private.tables)
    return {one.oid for one in relations if one.schema in private.schemas or _dotted(one) in names}


def _has_mark(table: Target, mark: str) -> bool:
    """Return whether a ledger has the mark, and no user has granted the table to a group since."""
    only_ledgers = all(role.split(".")[1].endswith("-granted") for role, _ in table.held)
    return only_ledgers and any(privilege == mark for _, privilege in table.held)


def _unsecured(
    secured: set[int], partitions: set[int], tables: Sequence[Target], views: Sequence[Target]
) -> set[int]:
    """Return the relations that show rows of the `secured` tables without applying the reader's policies."""
    binding = {one.oid for one in tables if one.binds_every_role}
    # A view gets the policies of its owner, which are the reader's only if they bind every role alike.
    bypassing = {
        view.oid
        for view in views
        for source in secured.intersection(view.sources)
        if not view.is_invokers and (view.owner_bypasses_policies or source not in binding)
    }
    relatives = _with_relatives(secured | partitions, tables) - secured
    return _with_views(relatives | bypassing | _copies(secured, views), views)


def _with_relatives(oids: set[int], tables: Sequence[Target]) -> set[int]:
    """Add the tables that have some of the same rows: all descendants, and the ancestors of all those."""
    return _reachable(_with_descendants(oids, tables), {one.oid: one.parents for one in tables})


def _with_descendants(oids: set[int], tables: Sequence[Target]) -> set[int]:
    children = defaultdict(list)
    for table in tables:
        for parent in table.parents:
            children[parent].append(table.oid)
    return _reachable(oids, children)


def _with_views(oids: set[int], views: Sequence[Target]) -> set[int]:
    """Add the views that show these relations to a role without privileges on them."""
    return _reachable(oids | _copies(oids, views), _readers(one for one in views if not one.is_invokers))


def _copies(oids: set[int], views: Sequence[Target]) -> set[int]:
    """Return the materialized views of these relations. Their owner fills them, also through an invoker's view."""
    return _reachable(oids, _readers(views)) & {one.oid for one in views if one.kind == "m"}


def _readers(views: Iterable[Target]) -> dict[int, list[int]]:
    readers = defaultdict(list)
    for view in views:
        for source in view.sources:
            readers[source].append(view.oid)
    return readers


def _reachable(start: set[int], edges: Mapping[int, Collection[int]]) -> set[int]:
    found, new = set(start), start
    while new := {other for one in new for other in edges.get(one, ())} - found:
        found |= new
    return found
