"""Log in with exactly the rights of an existing role, without its password.

A superuser's SET ROLE ends with RESET ROLE, which any function can run. A temporary login whose only right is its
membership in the role has nothing to return to.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from dataclasses import replace

import psycopg2

from ha.loader.login import Loader
from ha.loader.session import Session
from ha.postgres.sessions.platform_sessions import HOME

__all__ = ["PREFIX", "Admin", "member_of", "remove_member"]

Admin = Callable[[str], AbstractContextManager[Session]]
"""Opens a superuser's session in a database."""
PREFIX = "kube_flask.loader.as."
LIFETIME_S = 24 * 3600
ABANDONED = """
SELECT rolname FROM pg_roles r WHERE rolname ^@ %s AND rolvaliduntil < now()
AND NOT EXISTS (SELECT FROM pg_stat_activity WHERE usesysid = r.oid)
"""
GROUP = "SELECT pg_get_userbyid(roleid) FROM pg_auth_members WHERE pg_get_userbyid(member) = %s ORDER BY oid"
USED_IN = """
SELECT DISTINCT coalesce(datname, current_database()) FROM pg_shdepend LEFT JOIN pg_database d ON d.oid = dbid
WHERE refclassid = 'pg_authid'::regclass AND pg_get_userbyid(refobjid) = %s
"""


@contextmanager
def member_of(admin: Admin, loader: Loader, role: str) -> Iterator[None]:
    """Create the temporary login as a member of `role`, and remove it afterwards. Raises psycopg2.Error."""
    with admin(HOME) as home:
        for name in home.column(ABANDONED, (PREFIX,)):
            with suppress(psycopg2.Error, TimeoutError):
                remove_member(admin, replace(loader, role=name))
        home.rows("BEGIN")
        loader.create(home, LIFETIME_S)
        home.run("GRANT {} TO {}; COMMIT", role, loader.role)
    try:
        yield
    finally:
        # After a switchover this instance cannot. The login then expires, and the next one removes it.
        with suppress(psycopg2.Error, TimeoutError):
            remove_member(admin, loader)


def remove_member(admin: Admin, loader: Loader) -> None:
    """Terminate the login's sessions and drop it. What it has created under its own name goes to its role.

    Raises psycopg2.Error and TimeoutError.
    """
    with admin(HOME) as home:
        # The program that has created the login and its command may both clean up at once.
        home.rows("SELECT pg_advisory_lock(hashtext(%s))", (loader.role,))
        loader.lock_out(home)
        heir = next(iter(home.column(GROUP, (loader.role,))), "")
        for database in home.column(USED_IN, (loader.role,)):
            with admin(database) as inside:
                loader.release(inside, heir)
        loader.drop(home)
