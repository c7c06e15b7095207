"""Create the temporary twin roles of a password rotation while the Secret has their passwords, then drop them.

A twin is a second login role that acts as the usual role. Programs log in as the twin while the usual role's password
is changed.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator, Mapping

import psycopg2.extensions

from ha.base import twin_logins
from ha.base.settings import Secrets
from ha.databases.platform_passwords import ROLES, fits_verifier, new_verifier

__all__ = ["due", "keep_twins"]

log = logging.getLogger("ha.roles")


def due(verifiers: Mapping[str, str | None], passwords: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """Yield each role whose twin must change, with the twin's password, or "" to drop the twin.

    `verifiers` covers the roles that may log in or have a password.
    """
    for role, password in passwords.items():
        twin = twin_logins.twin(role)
        if not password and twin in verifiers:
            yield role, ""
        elif password and role in verifiers and not fits_verifier(password, verifiers.get(twin)):
            yield role, password


def keep_twins(
    session: psycopg2.extensions.connection,
    secrets: Secrets,
    verifiers: Mapping[str, str | None],
    defaults: Callable[[str, str], Iterator[str]],
) -> bool:
    """Create and drop twins as needed, and return whether any has changed. Raises psycopg2.Error.

    `defaults` yields a twin's ALTER ROLE statements.
    """
    passwords = {role: twin_logins.password(secrets, role) for role in twin_logins.TWINNED}
    changes = list(due(verifiers, passwords))
    for role, password in changes:
        twin = f'"{twin_logins.twin(role)}"'
        with session.cursor() as cursor:
            if not password:
                # Disable the twin first, so that it cannot log in if DROP ROLE fails because it was granted something.
                cursor.execute(f"ALTER ROLE {twin} NOLOGIN NOSUPERUSER PASSWORD NULL")
                cursor.execute(f"DROP ROLE {twin}")
                log.info("the role %s is dropped", twin)
                continue
            statements = [
                # Never reuse an existing role: the user who created it would gain these privileges.
                f"DROP ROLE IF EXISTS {twin}",
                f"CREATE ROLE {twin} {' '.join(ROLES.get(role, ('LOGIN',)))} IN ROLE {role} PASSWORD %s",
                f"ALTER ROLE {twin} SET role = {role}",
                *(defaults(twin, role) if role in ROLES else ()),
            ]
            # One transaction, so that no login succeeds before the twin is complete.
            cursor.execute(
                "; ".join(statements), (new_verifier(session, twin, password, quick=role in ROLES),)
            )
            log.info("the role %s stands in for %s", twin, role)
    return bool(changes)
