"""Fill materialized views with their owners' rights, never with a superuser's.

REFRESH runs the query as the view's owner, in a mode that forbids changing the role. So leave the entries MATERIALIZED
VIEW DATA out of the load, and call `fill_views` in a superuser's session after `apply_ownership`. The views that will
belong to a superuser can be filled before that, in a session of the loader.
"""

from __future__ import annotations

from collections.abc import Collection

import psycopg2
from psycopg2.errorcodes import OBJECT_NOT_IN_PREREQUISITE_STATE

from ha.loader.session import Session

__all__ = ["fill_views", "filled_views"]

VIEWS = """
SELECT identity, relispopulated, rolsuper
FROM pg_class c JOIN pg_roles r ON r.oid = relowner, pg_catalog.pg_identify_object(c.tableoid, c.oid, 0)
WHERE relkind = 'm' ORDER BY c.oid
"""


def filled_views(source: Session) -> list[str]:
    """Return the qualified names of the materialized views that have been filled."""
    return [name for name, is_filled, _ in source.rows(VIEWS) if is_filled]


def fill_views(session: Session, names: Collection[str]) -> dict[str, str]:
    """Refresh those of the views that are not filled yet. Return the ones that stay so, each with the reason."""
    empty = {
        name: is_super for name, is_filled, is_super in session.rows(VIEWS) if name in names and not is_filled
    }
    failed = {name: "its query would run as a superuser" for name, is_super in empty.items() if is_super}
    waiting = [name for name in empty if name not in failed]
    # A view may read another one, also through a function, which the catalog does not record.
    while waiting:
        errors = {name: error for name in waiting if (error := _refresh(session, name))}
        failed |= {name: str(error.diag.message_primary) for name, error in errors.items()}
        failed = {name: why for name, why in failed.items() if name in errors or name not in waiting}
        again = [name for name, error in errors.items() if error.pgcode == OBJECT_NOT_IN_PREREQUISITE_STATE]
        waiting = again if len(errors) < len(waiting) else []
    return failed


def _refresh(session: Session, name: str) -> psycopg2.Error | None:
    try:
        session.rows(f"REFRESH MATERIALIZED VIEW {name}")
    except psycopg2.Error as error:
        if session.connection.closed:
            raise
        return error
    return None
