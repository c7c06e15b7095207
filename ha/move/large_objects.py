"""Copy and compare a database's large objects.

Their pages are read from pg_largeobject, because the functions such as lo_get would wait for the lock that keeps
writers out. Only a superuser may do that, and it runs no user's code, because both tables belong to the catalog.
"""

from __future__ import annotations

from collections.abc import Collection

from ha.move.scope import Session, quoted

__all__ = ["LISTED", "LOCK", "READ_PAGES", "WRITE_PAGES", "create", "digest", "exist"]

LOCK = "LOCK TABLE pg_largeobject, pg_largeobject_metadata IN SHARE MODE"
LISTED = "SELECT sum(hashtextextended(concat_ws(' ', oid, lomowner, lomacl), 0)) FROM pg_largeobject_metadata"
"""A value that changes with the list of large objects."""
READ_PAGES = "COPY pg_largeobject (loid, pageno, data) TO STDOUT (FORMAT binary)"
WRITE_PAGES = "COPY pg_largeobject (loid, pageno, data) FROM STDIN (FORMAT binary)"
BATCH = """
SELECT pg_get_userbyid(lomowner), array_agg(oid::bigint)
FROM (SELECT oid, lomowner FROM pg_largeobject_metadata WHERE oid > %s::bigint::oid ORDER BY oid LIMIT 10000) batch
GROUP BY lomowner
"""
CREATE = "SELECT count(lo_create(id::oid)) FROM unnest(%s::bigint[]) id"
COMMENTS = "SELECT objoid, description FROM pg_description WHERE classoid = 'pg_largeobject'::regclass"
DIGEST = """
SELECT count(*), sum(oid::bigint),
    (SELECT sum(hashtextextended(concat_ws(' ', loid, pageno, md5(data)), 0)) FROM pg_largeobject)
FROM pg_largeobject_metadata
"""


def exist(session: Session) -> bool:
    """Return whether the database has a large object."""
    return bool(session.rows("SELECT FROM pg_largeobject_metadata LIMIT 1"))


def create(there: Session, here: Session, roles: Collection[str], heir: str) -> None:
    """Create the source's large objects here, empty and with their comments. `heir` gets those of other roles."""
    last = 0
    while batch := there.rows(BATCH, (last,)):
        for owner, numbers in batch:
            role = quoted(owner if owner in roles else heir).replace("%", "%%")
            here.rows(f"SET LOCAL ROLE {role}; {CREATE}", (numbers,))
            last = max(last, *numbers)
    for number, comment in there.rows(COMMENTS):
        here.rows("COMMENT ON LARGE OBJECT %s IS %s", (number, comment))


def digest(session: Session) -> object:
    """Return a value that is equal on two servers if their large objects have the same numbers and contents."""
    return session.rows(DIGEST)
