"""Decide which owners and privileges the copy gets, and compare the result with that decision."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence

from ha.loader.ownership import Grant, Owned, read_ownership, translate
from ha.move.scope import Session, quoted

__all__ = [
    "copy_database_privileges",
    "differences",
    "listed",
    "notes",
    "read",
    "restrictions",
    "used_roles",
    "wanted",
]

DATABASE = """
SELECT CASE grantee WHEN 0 THEN '' ELSE pg_get_userbyid(grantee) END, privilege_type, is_grantable
FROM pg_database, aclexplode(nullif(coalesce(datacl, acldefault('d', datdba)), '{}'))
WHERE datname = current_database() AND privilege_type <> 'CONNECT'
AND (grantee = 0 OR pg_get_userbyid(grantee) = ANY (%s))
"""
"""CONNECT is left out, because the settings decide who may connect."""
OPEN = {
    "ROUTINE": ("EXECUTE", "SELECT has_function_privilege('public', to_regprocedure(%s), %s)"),
    "TABLE": ("SELECT", "SELECT has_table_privilege('public', to_regclass(%s), %s)"),
}
SHOWN = 5
LARGE_OBJECTS = """
SELECT oid FROM pg_largeobject_metadata WHERE lomacl IS NOT NULL
UNION SELECT min(oid) FROM pg_largeobject_metadata GROUP BY lomowner
"""
"""The large objects with privileges, and one of each owner. The copy creates the others with their owners."""


def read(session: Session, *, builtin: bool = False) -> list[Owned]:
    """Return a database's owners and privileges, without the move's own objects."""
    found = read_ownership(session, builtin=builtin, large_objects=session.column(LARGE_OBJECTS))
    return [one for one in found if not one.identity.startswith("kube_flask_move")]


def _is_builtin(one: Owned) -> bool:
    return one.kind == "fixed" and one.identity.startswith("pg_catalog.")


def used_roles(source: Iterable[Owned]) -> set[str]:
    """Return the roles that own something or have a privilege, except on built-in objects."""
    objects = [one for one in source if not _is_builtin(one)]
    grantees = {grant.grantee for one in objects for grant in one.grants if grant.grantee != one.owner}
    roles = grantees | {one.owner for one in objects if one.kind != "fixed"}
    return {role for role in roles if role and not role.startswith(("kube_flask_move_", "kube_flask."))}


def restrictions(source: Iterable[Owned], here: Session) -> list[Owned]:
    """Return the users' objects, and those built-in ones that PUBLIC may use here but not on the source.

    Other privileges on built-in objects, such as EXECUTE on pg_read_file, could give a role this server's files.
    """
    found = []
    for one in source:
        if not _is_builtin(one):
            found.append(one)
        elif one.keyword in OPEN and not one.column and all(grant.grantee for grant in one.grants):
            privilege, query = OPEN[one.keyword]
            if here.column(query, (one.identity, privilege))[0]:
                grants = [
                    grant
                    for grant in one.grants
                    if grant.grantee == one.owner or grant.privilege == privilege
                ]
                found.append(one._replace(grants=tuple(grants)))
    return found


def wanted(source: Iterable[Owned], roles: Collection[str], heir: str, *, adds_maintain: bool) -> list[Owned]:
    """Return what the target should have. What none of `roles` owns goes to `heir`.

    `adds_maintain` is for a source before PostgreSQL 17, where an owner needed no privilege for VACUUM or REFRESH.
    """
    result = []
    for one in source:
        if one.kind == "default" and one.owner not in (*roles, "postgres"):
            continue
        known = {
            *roles,
            "postgres",
            *(grant.grantee for grant in one.grants if grant.grantee.startswith("pg_")),
        }
        new = translate(one, heir if _changes_owner(one, roles) else one.owner, known)
        is_table = (one.keyword, one.column) == ("TABLE", "") or one[:2] == ("DEFAULT TABLES", "")
        result.append(_with_maintain(new) if adds_maintain and is_table else new)
    return result


def _changes_owner(one: Owned, roles: Collection[str]) -> bool:
    stays = one.owner in roles or (one.keyword, one.owner) == ("SCHEMA", "pg_database_owner")
    return one.kind in ("own", "follows") and not stays


def _with_maintain(one: Owned) -> Owned:
    own = [grant for grant in one.grants if grant.grantee == one.owner]
    others = [grant for grant in one.grants if grant.grantee != one.owner]
    return one._replace(grants=(*own, Grant(one.owner, one.owner, "MAINTAIN", False), *others))


def notes(source: Sequence[Owned], roles: Collection[str], heir: str) -> Iterator[str]:
    """Yield a note for each kind of intended difference. `source` includes the built-in objects."""
    builtin = [one for one in source if _is_builtin(one)]
    others = [one for one in source if not _is_builtin(one)]
    if moved := [_name(one) for one in others if one.kind == "own" and _changes_owner(one, roles)]:
        yield (
            f"{heir} becomes the owner of {listed(moved)}. Views and SECURITY DEFINER functions among them then use"
            " its privileges"
        )
    if lost := [
        _name(one) for one in others if one.kind == "default" and one.owner not in (*roles, "postgres")
    ]:
        yield f"these are not copied: {listed(lost)}"
    grantees = {grant.grantee for one in others for grant in one.grants if grant.grantee != one.owner}
    if unknown := [
        one for one in grantees - {"", "postgres", *roles} if not one.startswith(("pg_", "kube_flask_move_"))
    ]:
        yield f"the privileges of these undeclared roles are not copied: {listed(unknown)}"
    if builtin:
        names = listed(map(_name, builtin))
        yield f"privileges on built-in objects are copied only where they restrict those of PUBLIC: {names}"


def listed(names: Iterable[str]) -> str:
    """Return the first few names, and the number of the others."""
    unique = sorted(set(names))
    return ", ".join(unique[:SHOWN]) + (f" and {len(unique) - SHOWN} more" if len(unique) > SHOWN else "")


def differences(expected: Iterable[Owned], present: Iterable[Owned]) -> list[str]:
    """Return a line for each object whose owner or privileges are not as expected."""
    there, here = ({_name(one): one for one in side} for side in (expected, present))
    lines = []
    for name, one in sorted({**here, **there}.items()):
        is_on_both = name in there and name in here
        if is_on_both and one.kind == "own" and one.owner != here[name].owner:
            lines.append(f"the owner of {name} differs")
        elif _held(one) != _held(here[name]) if is_on_both else _matters_alone(one):
            lines.append(f"the privileges on {name} differ")
    return lines


def _matters_alone(one: Owned) -> bool:
    """Return whether it is a difference that only one side lists this.

    Columns and default privileges are listed only if they have privileges. A missing object is found by schema_dump.py,
    or belongs to an extension, whose version may differ.
    """
    if one.kind != "default":
        return bool(one.column and one.grants) and one.kind != "fixed"
    initial = {one.owner, *([""] if one.keyword in ("DEFAULT FUNCTIONS", "DEFAULT TYPES") else [])}
    return {grant.grantee for grant in one.grants} != (set() if one.identity else initial)


def _held(one: Owned) -> set[tuple[str, str, bool]]:
    """Return who holds what. The owner of an extension's object differs between servers, and is left out."""
    grants = [
        grant
        for grant in one.grants
        if not grant.grantee.startswith("kube_flask")
        and not (one.kind == "fixed" and grant.grantee in (one.owner, "postgres"))
    ]
    return {
        (grant.grantee, grant.privilege, option) for grant in grants for option in {False, grant.is_grantable}
    }


def _name(one: Owned) -> str:
    if one.kind == "default":
        return f"{one.owner}'s {one.keyword.lower().replace('default', 'default privileges on')}" + (
            f" in {one.identity}" if one.identity else ""
        )
    return f"{one.keyword.lower()} {one.identity}" + (f" ({one.column})" if one.column else "")


def copy_database_privileges(there: Session, here: Session, database: str, roles: Collection[str]) -> None:
    """Give PUBLIC and these roles the CREATE and TEMPORARY that they have on the source."""
    here.run("REVOKE TEMPORARY ON DATABASE {} FROM PUBLIC", database)
    for grantee, privilege, is_grantable in there.rows(DATABASE, (list(roles),)):
        what = "CREATE" if privilege == "CREATE" else "TEMPORARY"
        option = " WITH GRANT OPTION" if is_grantable else ""
        here.rows(
            f"GRANT {what} ON DATABASE {quoted(database)} TO {quoted(grantee) if grantee else 'PUBLIC'}{option}"
        )
