"""Fill materialized views with their owners' rights, never with a superuser's.

REFRESH runs the query as the view's owner, in a mode that forbids changing the role. So leave the entries MATERIALIZED
VIEW DATA out of the load, and call `fill_views` in a superuser's session after `apply_ownership`. The views that will
belong to a superuser can be filled before that, in a session of the loader.
"""

from __future__ import annotations

from collections.abc import Collection

import psycopg2
from psycopg2.errorcodes import OBJECT_NOT_IN_PREREQUISITE_STATE

from ha.loader.session import Session, quoted

__all__ = ["fill_views", "filled_views"]

VIEWS = """
SELECT identity, relispopulated, rolname, rolsuper
FROM pg_class c JOIN pg_roles r ON r.oid = relowner, pg_catalog.pg_identify_object(c.tableoid, c.oid, 0)
WHERE relkind = 'm' ORDER BY c.oid
"""


def filled_views(source: Session) -> list[str]:
    """Return the qualified names of the materialized views that have been filled."""
    return [name for name, is_filled, *_ in source.rows(VIEWS) if is_filled]


def fill_views(session: Session, names: Collection[str]) -> dict[str, str]:
    """Refresh and analyze those views that are not filled yet. Return the ones that stay so, each with the reason."""
    empty = [row for row in session.rows(VIEWS) if row[0] in names and not row[1]]
    owners = {name: owner for name, _, owner, _ in empty}
    failed = {name: "its query would run as a superuser" for name, *_, is_super in empty if is_super}
    waiting = [name for name in owners if name not in failed]
    # A view may read another one, also through a function, which the catalog does not record.
    while waiting:
        errors = {name: error for name in waiting if (error := _refresh(session, name, owners[name]))}
        failed |= {name: str(error.diag.message_primary) for name, error in errors.items()}
        failed = {name: why for name, why in failed.items() if name in errors or name not in waiting}
        again = [name for name, error in errors.items() if error.pgcode == OBJECT_NOT_IN_PREREQUISITE_STATE]
        waiting = again if len(errors) < len(waiting) else []
    return failed


def _refresh(session: Session, name: str, owner: str) -> psycopg2.Error | None:
    # Otherwise a SECURITY DEFINER function that checks session_user would take the owner for the superuser.
    as_owner = f"SET LOCAL SESSION AUTHORIZATION {quoted(owner)}"
    try:
        session.rows(f"{as_owner}; REFRESH MATERIALIZED VIEW {name}; ANALYZE {name}")
    except psycopg2.Error as error:
        if session.connection.closed:
            raise
        return error
    return None
