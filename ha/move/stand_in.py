"""Let the source's probes log in after the switch, although they use the application's role and password.

The closed role is renamed, and a stand-in gets its name and password but no privileges. What PUBLIC may do would still
let it write, for example through a SECURITY DEFINER function. So PUBLIC first loses the use of every schema, which
closes all that is in it. A group keeps those privileges, so that the source itself records what has to be undone.
"""

from __future__ import annotations

import logging
from collections.abc import Collection, Iterator
from contextlib import suppress

import psycopg2.errors
from psycopg2.sql import Literal

from ha.move import source_fence
from ha.move.scope import MoveError, Scope, Session, quoted
from ha.move.source import Source

__all__ = ["install", "obstacles", "open_roles", "remove"]

log = logging.getLogger("ha.move")
GROUP = "kube_flask_move_public"
MAX_NAME = 63
ROLE = "SELECT FROM pg_roles WHERE rolname = %s"
IS_HARMLESS = """
SELECT FROM pg_roles stand_in, pg_roles original
WHERE stand_in.rolname = %s AND original.rolname = %s AND NOT pg_has_role(stand_in.oid, original.oid, 'MEMBER')
"""
PRIVILEGES = """
SELECT format('%%s ON %%s', privilege_type, object), nullif(grantor, owner)::regrole::text FROM (
    SELECT format('SCHEMA %%I', nspname), nspowner, nspacl FROM pg_namespace
        WHERE nspname !~ '^(pg_|information_schema$)'
    UNION ALL SELECT format('DATABASE %%I', datname), datdba, datacl FROM pg_database WHERE datname = current_database()
    UNION ALL SELECT format('FUNCTION %%s', oid::regprocedure), proowner, coalesce(proacl, acldefault('f', proowner))
        FROM pg_proc WHERE oid < 16384 AND proname ~ '^(lo_creat|lo_from_bytea|lo_put|lowrite|lo_truncate)'
) objects (object, owner, acl), aclexplode(acl)
WHERE grantee = coalesce((SELECT oid FROM pg_roles WHERE rolname = %s), 0)
AND privilege_type NOT IN ('CONNECT', 'TEMPORARY')
"""
"""The privileges of a role, or of PUBLIC for NULL, that lead to a write, with their grantor unless that is the owner.

Large objects are in no schema.
"""
DEPENDING = """
SELECT DISTINCT datname FROM pg_shdepend JOIN pg_database d ON d.oid = dbid JOIN pg_roles r ON r.oid = refobjid
WHERE refclassid = 'pg_authid'::regclass AND rolname = %s
"""
CONNECTABLE = (
    "SELECT datname FROM pg_database WHERE has_database_privilege(%s, oid, 'CONNECT') AND datallowconn"
)
TERMINATE = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = %s"
KEEPING_PASSWORD = """
DECLARE verifier text := (SELECT rolpassword FROM pg_authid WHERE rolname = {name});
BEGIN {statements}; EXECUTE format('ALTER ROLE %I PASSWORD %L', {name}, verifier); END
"""
"""Renaming a role clears an MD5 password, whose salt is the name. In a block, the verifier reaches no log."""


def original_name(role: str) -> str:
    """Return the name that the closed role has while its stand-in exists."""
    return f"kube_flask_move_old_{role}"[:MAX_NAME]


def open_roles(admin: Session, closed: Collection[str], probe_role: str) -> list[str]:
    """Return the closed roles that can log in again. A stand-in counts once it is a member of the original role."""
    is_harmless = bool(admin.rows(IS_HARMLESS, (probe_role, original_name(probe_role))))
    return [one for one in source_fence.login_roles(admin, closed) if not (is_harmless and one == probe_role)]


def obstacles(scope: Scope, source: Source, databases: Collection[str]) -> Iterator[str]:
    """Yield what would make `install` fail, and so the source's probes. Only its grantor can revoke a privilege."""
    for database in databases if source.probe_role not in ("", source.user) else ():
        for privilege, grantor in source.admin(scope, database).rows(PRIVILEGES, (None,)):
            if grantor:
                yield (
                    f"the stand-in for {source.probe_role} would keep a privilege of PUBLIC. Grant it as the owner"
                    f" instead, and run in {database} on the source: SET ROLE {grantor}; REVOKE {privilege} FROM PUBLIC"
                )


def install(scope: Scope, source: Source, databases: Collection[str], closed: Collection[str]) -> None:
    """Replace the closed probe role with its stand-in, unless that is done. Raises MoveError."""
    admins = [source.admin(scope, one) for one in databases]
    admin, role, original = admins[0], source.probe_role, original_name(source.probe_role)
    if admin.rows(ROLE, (original,)):
        return
    if not admin.rows(ROLE, (GROUP,)):
        admin.rows(f"CREATE ROLE {GROUP}")
    # The comparison at the switch is still reading, and an operator may give the closed roles LOGIN by hand.
    for member in (*closed, source.name):
        if admin.rows(ROLE, (member,)):
            admin.run("GRANT {} TO {}", GROUP, member)
    for one in admins:
        _transfer(one, None, GROUP)
        if left := one.column(PRIVILEGES, (None,)):
            raise MoveError(
                f"the source's probes cannot log in as {role} while another role than the owner has granted"
                f" {left[0]} to PUBLIC there; revoke that"
            )
    statements = [
        f"ALTER ROLE {quoted(role)} RENAME TO {quoted(original)}",
        f"CREATE ROLE {quoted(role)} LOGIN",
        *(
            f"GRANT CONNECT ON DATABASE {quoted(one)} TO {quoted(role)}"
            for one in _closed_to_public(admin, role)
        ),
    ]
    _run_keeping_password(admin, role, statements)
    log.info("move: on the source, %s is now a role without privileges, for the probes", role)


def remove(scope: Scope, source: Source, databases: Collection[str]) -> None:
    """Undo `install` as far as it was done. The original role stays closed. Raises MoveError."""
    admins = [source.admin(scope, one) for one in databases]
    admin, role, original = admins[0], source.probe_role, original_name(source.probe_role)
    if admin.rows(ROLE, (original,)):
        admin.run("ALTER ROLE {} NOLOGIN", role)
        source_fence.await_logins(scope, admin)
        if not scope.wait(lambda: not admin.rows(TERMINATE, (role,)), source_fence.WAIT_S):
            raise MoveError(f"a session of {role} does not exit on the source")
        for database in sorted({*databases, *admin.column(DEPENDING, (role,))}):
            # The stand-in may have created tables: in another database, or after the source was opened by hand.
            source.admin(scope, database).run(
                "REASSIGN OWNED BY {0} TO {1}; DROP OWNED BY {0}", role, original
            )
        rename = f"ALTER ROLE {quoted(original)} RENAME TO {quoted(role)}"
        _run_keeping_password(admin, role, [f"DROP ROLE {quoted(role)}", rename])
    if admin.rows(ROLE, (GROUP,)):
        for one in admins:
            _transfer(one, GROUP, None)
        # A move of the source's other databases may still need the group.
        with suppress(psycopg2.errors.DependentObjectsStillExist):
            admin.rows(f"DROP ROLE {GROUP}")


def _closed_to_public(admin: Session, role: str) -> list[str]:
    return sorted(set(admin.column(CONNECTABLE, (role,))) - set(admin.column(CONNECTABLE, ("public",))))


def _transfer(admin: Session, giver: str | None, taker: str | None) -> None:
    """Move the privileges that lead to a write from one role to another, in one transaction. None means PUBLIC."""
    statements = [
        f"GRANT {one} TO {taker or 'PUBLIC'}; REVOKE {one} FROM {giver or 'PUBLIC'}"
        for one in admin.column(PRIVILEGES, (giver,))
    ]
    if statements:
        admin.rows("; ".join(statements))


def _run_keeping_password(admin: Session, role: str, statements: Collection[str]) -> None:
    name = Literal(role).as_string(admin.connection)
    admin.rows("DO %s", (KEEPING_PASSWORD.format(name=name, statements="; ".join(statements)),))
