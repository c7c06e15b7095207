"""Read the owners and privileges of a database's objects, and give them to a loaded copy.

pg_restore would need the rights of all owners for that, and users' code that runs during the load would have them too.
The statements here evaluate no expression. They name objects as the copy's own catalog does, so that the superuser
runs no text from the source.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import groupby
from typing import Any, NamedTuple

from ha.loader.session import Session, quoted

__all__ = [
    "Grant",
    "Owned",
    "apply_ownership",
    "from_json",
    "ownership_differences",
    "read_ownership",
    "translate",
]

OBJECTS = """
WITH every (catalog, id, sub, owner, acl, keyword, kind) AS (
    SELECT tableoid, oid, 0, relowner, relacl, CASE relkind WHEN 'S' THEN 'SEQUENCE' ELSE 'TABLE' END,
        CASE relkind WHEN 'S' THEN 's' ELSE 'r' END
        FROM pg_class WHERE relkind IN ('r', 'p', 'v', 'm', 'S') AND relpersistence <> 't'
    UNION ALL SELECT c.tableoid, c.oid, attnum, relowner, attacl, 'TABLE', 'c'
        FROM pg_attribute JOIN pg_class c ON c.oid = attrelid
        WHERE (attacl IS NOT NULL OR %(all)s) AND NOT attisdropped AND relkind IN ('r', 'p', 'v', 'm')
    UNION ALL SELECT tableoid, oid, 0, nspowner, nspacl, 'SCHEMA', 'n' FROM pg_namespace WHERE nspname !~ '^pg_'
    UNION ALL SELECT tableoid, oid, 0, proowner, proacl, 'ROUTINE', 'f' FROM pg_proc
    UNION ALL SELECT tableoid, oid, 0, typowner, typacl, 'TYPE', 'T' FROM pg_type
    UNION ALL SELECT 'pg_largeobject'::regclass, oid, 0, lomowner, lomacl, 'LARGE OBJECT', 'L'
        FROM pg_largeobject_metadata WHERE %(schema)s = ''
        AND (%(large)s::oid[] IS NULL OR oid = ANY (%(large)s::oid[]))
    UNION ALL SELECT tableoid, oid, 0, collowner, NULL, 'COLLATION', NULL FROM pg_collation WHERE oid >= 16384
        AND collnamespace <> 'pg_catalog'::regnamespace
    UNION ALL SELECT tableoid, oid, 0, conowner, NULL, 'CONVERSION', NULL FROM pg_conversion
    UNION ALL SELECT tableoid, oid, 0, oprowner, NULL, 'OPERATOR', NULL FROM pg_operator WHERE oprcode <> 0
    UNION ALL SELECT tableoid, oid, 0, stxowner, NULL, 'STATISTICS', NULL FROM pg_statistic_ext
    UNION ALL SELECT tableoid, oid, 0, dictowner, NULL, 'TEXT SEARCH DICTIONARY', NULL FROM pg_ts_dict
    UNION ALL SELECT tableoid, oid, 0, cfgowner, NULL, 'TEXT SEARCH CONFIGURATION', NULL FROM pg_ts_config
), objects AS (
    SELECT *, id < 16384 AND keyword <> 'LARGE OBJECT' AND (keyword, id) <> ('SCHEMA', 2200) AS is_builtin,
        (SELECT min(deptype::text) FROM pg_depend WHERE classid = catalog AND objid = id AND objsubid = 0
            AND (deptype IN ('e', 'i') OR deptype = 'a' AND keyword = 'SEQUENCE')) AS link,
        acl IS DISTINCT FROM (SELECT initprivs FROM pg_init_privs
            WHERE classoid = catalog AND objoid = id AND objsubid = sub) AS is_changed
    FROM every
)
SELECT keyword, identity, coalesce((SELECT attname FROM pg_attribute WHERE attrelid = id AND attnum = sub), ''),
    pg_get_userbyid(owner), (SELECT {grants}
        FROM aclexplode(nullif(coalesce(acl, acldefault(kind::"char", owner)), '{{}}')) WITH ORDINALITY),
    CASE WHEN is_builtin OR link = 'e' THEN 'fixed' WHEN link IS NULL AND sub = 0 THEN 'own' ELSE 'follows' END
FROM objects, pg_identify_object(catalog, id, 0)
WHERE (%(schema)s = '' OR schema IN (%(schema)s, quote_ident(%(schema)s)))
AND coalesce(schema, '') !~ '^pg_(temp|toast)'
AND CASE WHEN is_builtin THEN %(builtin)s AND schema = 'pg_catalog' AND (is_changed OR %(all)s)
    WHEN link = 'e' THEN is_changed OR %(all)s
    WHEN link = 'i' AND keyword <> 'SEQUENCE' THEN acl IS NOT NULL OR %(all)s ELSE true END
ORDER BY keyword <> 'SCHEMA', keyword, identity, sub
"""
"""OIDs below 16384 are initdb's, and 2200 is the schema `public`. Built-in objects and those of extensions count only
if their privileges were changed."""
DEFAULTS = """
SELECT 'DEFAULT ' || CASE defaclobjtype WHEN 'r' THEN 'TABLES' WHEN 'S' THEN 'SEQUENCES' WHEN 'f' THEN 'FUNCTIONS'
        WHEN 'T' THEN 'TYPES' WHEN 'n' THEN 'SCHEMAS' ELSE 'LARGE OBJECTS' END,
    coalesce((SELECT nspname FROM pg_namespace WHERE oid = defaclnamespace), ''), '', pg_get_userbyid(defaclrole),
    (SELECT {grants} FROM aclexplode(nullif(defaclacl, '{{}}')) WITH ORDINALITY), 'default'
FROM pg_default_acl ORDER BY 1, 2, 4
"""
GRANTS = """coalesce(json_agg(json_build_array(pg_get_userbyid(grantor),
    CASE grantee WHEN 0 THEN '' ELSE pg_get_userbyid(grantee) END, privilege_type, is_grantable)
    ORDER BY ordinality), '[]')
"""
CLOSED_SCHEMAS = """
SELECT nspname FROM pg_namespace WHERE nspname !~ '^pg_' AND %(schema)s IN ('', nspname)
AND NOT has_schema_privilege(%(role)s, oid, 'USAGE')
"""
KEYWORDS = re.compile(r"[A-Z]+( [A-Z]+)*")
FIRST_ARGUMENT = re.compile(r'^(?:[^"(]|"[^"]*")*\((?!\))')
BATCH = 100
"""The objects per transaction. One transaction for all could exceed max_locks_per_transaction."""


class Grant(NamedTuple):
    """One privilege. The grantee "" is PUBLIC."""

    grantor: str
    grantee: str
    privilege: str
    is_grantable: bool


class Owned(NamedTuple):
    """An object, one of its columns, or a role's default privileges, for which `identity` is a schema's name or "".

    `kind` says how it gets its owner: "own" by ALTER, "follows" with another object, "fixed" never, because it is
    built in or belongs to an extension. Default privileges have the kind "default".
    """

    keyword: str
    identity: str
    column: str
    owner: str
    grants: tuple[Grant, ...]
    kind: str


def from_json(rows: Iterable[Sequence[Any]]) -> list[Owned]:
    """Rebuild the result of `read_ownership` from its JSON form."""
    return [
        Owned(keyword, identity, column, owner, tuple(Grant(*one) for one in grants), kind)
        for keyword, identity, column, owner, grants, kind in rows
    ]


def read_ownership(
    session: Session, schema: str = "", *, builtin: bool = False, large_objects: list[int] | None = None
) -> list[Owned]:
    """Return the objects in one schema, or those of the whole database with its default privileges.

    `builtin` adds changed privileges in pg_catalog. The session needs no privileges, and an empty search path.
    `large_objects` limits those to some numbers, because a database may have millions.
    """
    found = _read(session, schema, large_objects, builtin=builtin, everything=False)
    return found if schema else found + from_json(session.rows(DEFAULTS.format(grants=GRANTS)))


def translate(one: Owned, owner: str, roles: Collection[str]) -> Owned:
    """Return the object with another owner, and without the privileges of roles that are not in `roles`."""
    grants = [
        grant._replace(
            grantor=grant.grantor if grant.grantor != one.owner and grant.grantor in roles else owner,
            grantee=owner if grant.grantee == one.owner else grant.grantee,
        )
        for grant in one.grants
        if grant.grantee in ("", one.owner) or grant.grantee in roles
    ]
    return one._replace(owner=owner, grants=tuple(dict.fromkeys(grants)))


def apply_ownership(
    inside: Session, wanted: Sequence[Owned], roles: Collection[str], heir: str, schema: str = ""
) -> None:
    """Set the owners and privileges, as a superuser. Objects that the copy lacks are skipped. Raises psycopg2.Error.

    What a role outside `roles` owned goes to `heir`, and such a role's privileges and default privileges are left out.
    Predefined roles always count. `schema` is that of `read_ownership`.
    """
    roles = {*roles, *inside.column("SELECT rolname FROM pg_roles WHERE rolname ^@ 'pg_'")}
    changes = [
        f"ALTER {_name(here)} OWNER TO {quoted(owner)}"
        for one, here in _pairs(inside, wanted, schema)
        if here.kind == "own" and (owner := one.owner if one.owner in roles else heir) != here.owner
    ]
    _run(inside, changes)
    # A change of the owner rewrites the privileges, so they are read again.
    pairs = [(translate(one, here.owner, roles), here) for one, here in _pairs(inside, wanted, schema)]
    # Revoking a table's privileges also revokes those on its columns.
    pairs = [(one, here) for one, here in pairs if one.column or one.grants != here.grants]
    _run(inside, [_privileges(one, here) for one, here in pairs if one.keyword == "SCHEMA"])
    # A grantor has to look the object up, even if it may no longer enter the schema.
    lent = [
        (f"USAGE ON SCHEMA {quoted(name)}", quoted(role))
        for role in {grant.grantor for one, _ in pairs for grant in one.grants if grant.grantor != one.owner}
        for name in inside.column(CLOSED_SCHEMAS, {"schema": schema, "role": role})
    ]
    _run(inside, [f"GRANT {what} TO {role}" for what, role in lent])
    _run(inside, [_privileges(one, here) for one, here in pairs if one.keyword != "SCHEMA"])
    _run(inside, [f"REVOKE {what} FROM {role}" for what, role in lent])
    schemas = {"", *inside.column("SELECT nspname FROM pg_namespace")}
    defaults = [
        one for one in wanted if one.kind == "default" and one.owner in roles and one.identity in schemas
    ]
    _run(inside, [_default_privileges(translate(one, one.owner, roles)) for one in defaults])


def ownership_differences(inside: Session, wanted: Sequence[Owned], schema: str = "") -> list[str]:
    """Return the objects of the copy that have another owner or other privileges than `wanted` says."""
    found = []
    for one, here in _pairs(inside, wanted, schema):
        everyone = {role for grant in one.grants for role in (grant.grantor, grant.grantee)}
        expected = translate(one, here.owner if here.kind == "fixed" else one.owner, everyone)
        if (expected.owner, set(expected.grants)) != (here.owner, set(here.grants)):
            found.append(f"{here.keyword.lower()} {here.identity}")
    return list(dict.fromkeys(found))


def _read(
    session: Session, schema: str, large: list[int] | None, *, builtin: bool, everything: bool
) -> list[Owned]:
    values = {"schema": schema, "large": large, "builtin": builtin, "all": everything}
    return from_json(session.rows(OBJECTS.format(grants=GRANTS), values))


def _pairs(inside: Session, wanted: Sequence[Owned], schema: str) -> list[tuple[Owned, Owned]]:
    """Return each wanted object that the copy has, with its present state."""
    builtin = any(one.identity.startswith("pg_catalog.") for one in wanted)
    large = [int(one.identity) for one in wanted if one.keyword == "LARGE OBJECT"]
    present = {one[:3]: one for one in _read(inside, schema, large, builtin=builtin, everything=True)}
    return [(one, present[one[:3]]) for one in wanted if one[:3] in present]


def _name(here: Owned) -> str:
    """Return the object as a statement names it."""
    # Without a mode on any argument, PostgreSQL also matches procedures by their OUT arguments.
    identity = FIRST_ARGUMENT.sub(r"\g<0>IN ", here.identity) if here.keyword == "ROUTINE" else here.identity
    return f"{here.keyword} {identity}"


def _privileges(one: Owned, here: Owned) -> str:
    """Return the statements that replace an object's present privileges."""
    column = f" ({quoted(here.column)})" if here.column else ""
    target = f"{column} ON {_name(here)}"
    holders = dict.fromkeys(_grantee(grant.grantee) for grant in here.grants)
    statements = [f"REVOKE ALL{target} FROM {', '.join(holders)} CASCADE"] if holders else []
    for grantor, statement in _grants(_grantors_first(one), column, _name(here)):
        is_owner = grantor == here.owner
        statements.append(statement if is_owner else f"SET ROLE {quoted(grantor)}; {statement}; RESET ROLE")
    return "; ".join(statements)


def _default_privileges(one: Owned) -> str:
    objects = _keywords(one.keyword.removeprefix("DEFAULT "))
    alter = f"ALTER DEFAULT PRIVILEGES FOR ROLE {quoted(one.owner)}"
    alter += f" IN SCHEMA {quoted(one.identity)}" if one.identity else ""
    statements = [f"REVOKE ALL ON {objects} FROM PUBLIC, {quoted(one.owner)}"]
    statements += [statement for _, statement in _grants(one.grants, "", objects)]
    return "; ".join(f"{alter} {statement}" for statement in statements)


def _grantors_first(one: Owned) -> list[Grant]:
    """Return the grants in their order, except that a role gets a grant option before it uses it."""
    ordered: list[Grant] = []
    waiting = list(one.grants)
    while waiting:
        options = {(grant.grantee, grant.privilege) for grant in waiting if grant.is_grantable}
        held = {(grant.grantee, grant.privilege) for grant in ordered if grant.is_grantable}
        ready = (
            grant
            for grant in waiting
            if grant.grantor == one.owner or (grant.grantor, grant.privilege) not in options - held
        )
        ordered.append(next(ready, waiting[0]))
        waiting.remove(ordered[-1])
    return ordered


def _grants(grants: Iterable[Grant], column: str, target: str) -> Iterator[tuple[str, str]]:
    """Yield GRANT statements, each with its grantor."""
    for (grantor, grantee, is_grantable), group in groupby(
        grants, lambda grant: (grant.grantor, grant.grantee, grant.is_grantable)
    ):
        privileges = ", ".join(_keywords(grant.privilege) + column for grant in group)
        option = " WITH GRANT OPTION" if is_grantable else ""
        yield grantor, f"GRANT {privileges} ON {target} TO {_grantee(grantee)}{option}"


def _grantee(role: str) -> str:
    return quoted(role) if role else "PUBLIC"


def _keywords(text: str) -> str:
    if not KEYWORDS.fullmatch(text):
        raise ValueError(f"{text!r} is not a privilege or a kind of object")
    return text


def _run(inside: Session, statements: Sequence[str]) -> None:
    statements = [statement for statement in statements if statement]
    for start in range(0, len(statements), BATCH):
        inside.rows("; ".join(statements[start : start + BATCH]))
