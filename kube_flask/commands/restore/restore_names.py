"""Turns the options of `kube-flask restore` into the names of what to restore and of its copy."""

import re
from datetime import datetime

__all__ = ["names"]

MAX_BYTES = 63
"""PostgreSQL silently truncates longer names."""
PART = r'"(?:[^"]|"")+"|[^."][^.]*'
TABLE = re.compile(rf"({PART})\.(?:({PART})\.)?({PART})")


def names(table: str | None, database: str | None, new_name: str | None, now: datetime) -> dict[str, str]:
    """Return `database`, `schema`, `table` and `new_name`; those that do not apply are empty. Raises ValueError.

    Names keep their case. In `table`, a part that has a dot or begins with a double quote is quoted as in SQL.
    """
    schema, default = "", f"restored_{now:%Y%m%d_%H%M%S}"
    if table is not None:
        if not (match := TABLE.fullmatch(table)):
            raise ValueError(
                f"--table {table}: write DATABASE.TABLE or DATABASE.SCHEMA.TABLE, "
                "with double quotes around a name that has a dot"
            )
        database, schema, table = map(_unquoted, match.groups(""))
    elif database:
        stem = database.encode()[: MAX_BYTES - len(default) - 1].decode(errors="ignore")
        default = f"{stem}_{default}"
    else:
        raise ValueError("--database needs a name")
    new_name = default if new_name is None else new_name
    if not new_name or new_name.startswith("pg_"):
        raise ValueError("--as needs a name that does not begin with pg_")
    found = {"database": database, "schema": schema, "table": table or "", "new_name": new_name}
    for name in found.values():
        if len(name.encode()) > MAX_BYTES:
            raise ValueError(f"{name} is longer than the {MAX_BYTES} bytes that a name can have")
    return found


def _unquoted(part: str) -> str:
    return part[1:-1].replace('""', '"') if part.startswith('"') else part
