"""Let users' functions find unqualified names while pg_restore loads an archive.

An archive tells pg_restore to empty the search path, to protect a privileged session, and no option turns that off. A
check or a generated column then fails if its function calls another without naming the schema. The loader has no
privileges to protect, so that statement is replaced with one that keeps the path of `Loader.dsn`.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from ha.loader.session import Session

__all__ = ["HEAD_BYTES", "keep_search_path", "keep_search_path_in", "read_search_path", "split_names"]

HEAD_BYTES = 4096
"""The statement is in the third entry of the table of contents, which is never compressed."""
EMPTY = b"SELECT pg_catalog.set_config('search_path', '', false);"
KEEP = b"RESET search_path;".ljust(len(EMPTY))
"""The length stays the same, because the archive stores lengths and offsets."""
CONFIGURED = """
SELECT substr(setting, length('search_path=') + 1) FROM pg_db_role_setting, unnest(setconfig) setting
WHERE setting ^@ 'search_path=' AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
AND (setrole = 0 OR pg_get_userbyid(setrole) = %s) ORDER BY setrole DESC, setdatabase DESC
"""
NAMES = """
SELECT coalesce(replace(name[1], '""', '"'), lower(name[2]))
FROM regexp_matches(%s, '"((?:[^"]|"")*)"|([^ ,"]+)', 'g') name
"""


def keep_search_path(head: bytes) -> bytes:
    """Rewrite the first HEAD_BYTES of an archive in pg_dump's custom format."""
    return head.replace(EMPTY, KEEP, 1)


def keep_search_path_in(archive: Path) -> None:
    """Rewrite an archive file in place. Only the loader may restore it afterwards. Raises OSError."""
    with archive.open("r+b") as file:
        head = keep_search_path(file.read(HEAD_BYTES))
        file.seek(0)
        file.write(head)


def read_search_path(source: Session, role: str, more: Sequence[str] = ()) -> list[str]:
    """Return the schemas that a role's sessions search in this database, followed by `public` and `more`."""
    configured = next(iter(source.column(CONFIGURED, (role,))), '"$user"')
    names = [role if name == "$user" else name for name in split_names(source, configured)]
    return [name for name in dict.fromkeys((*names, "public", *more)) if name and not name.startswith("pg_")]


def split_names(session: Session, value: str) -> list[str]:
    """Return the names in the stored value of a parameter such as search_path, without their quotes."""
    return session.column(NAMES, (value,))
