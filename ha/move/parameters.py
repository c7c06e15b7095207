"""Copy the parameters that a session starts with, and compare those that change the results of queries."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress

import psycopg2
import psycopg2.errors

from ha.move.scope import Session, brief, quoted

__all__ = ["copy_defaults", "copy_server_values", "defaults", "differing", "session_values"]

RESULTS = (
    *(
        "TimeZone",
        "timezone_abbreviations",
        "DateStyle",
        "IntervalStyle",
        "lc_monetary",
        "lc_numeric",
        "lc_time",
    ),
    *("search_path", "default_transaction_isolation", "default_text_search_config", "gin_fuzzy_search_limit"),
    *("bytea_output", "extra_float_digits", "xmlbinary", "xmloption", "row_security"),
    *("array_nulls", "backslash_quote", "standard_conforming_strings", "transform_null_equals"),
)
"""The parameters that change what a statement returns or stores."""
UTC = re.compile(r"(Etc/)?(UTC|GMT)", re.IGNORECASE)
DEFAULTS = """
SELECT coalesce(rolname, ''), split_part(setting, '=', 1), substr(setting, strpos(setting, '=') + 1)
FROM pg_db_role_setting LEFT JOIN pg_roles r ON r.oid = setrole, unnest(setconfig) setting
WHERE setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
AND (setrole = 0 OR rolname = ANY (%s)) ORDER BY setdatabase
"""
"""The values of ALTER ROLE SET and ALTER DATABASE SET. Those for this database come last, so that they win."""
CONTEXT = "SELECT context FROM pg_settings WHERE lower(name) = lower(%s)"
USED_LIBRARIES = """
SELECT DISTINCT probin FROM pg_proc p JOIN pg_depend ON (classid, objid, deptype) = (p.tableoid, p.oid, 'e')
WHERE probin IS NOT NULL
"""
LIBRARIES = """
SELECT lower(substring(file FROM '^[^-.]*')) FROM pg_config, pg_ls_dir(setting) file
WHERE name = 'PKGLIBDIR' AND file ~ '[.]so$' UNION SELECT lower(name) FROM pg_available_extensions
"""


def defaults(session: Session, roles: Collection[str]) -> dict[tuple[str, str], str]:
    """Return the defaults by role and parameter. The role is empty for those of the database."""
    return {(role, name): value for role, name, value in session.rows(DEFAULTS, (list(roles),))}


def session_values(session: Session) -> dict[str, str]:
    """Return the RESULTS of a session that has pinned nothing, except those that are set for its own role.

    The query has no operator or function, because the session has the users' search_path.
    """
    rows = session.rows("SELECT name, setting, source FROM pg_catalog.pg_settings")
    return {name: value for name, value, source in rows if name in RESULTS and not source.endswith("user")}


def differing(source: Mapping[str, str], target: Mapping[str, str]) -> list[str]:
    """Return the names of the `session_values` that differ."""
    return [
        name
        for name, value in sorted(source.items())
        if value != target.get(name, value) and not (UTC.fullmatch(value) and UTC.fullmatch(target[name]))
    ]


def copy_defaults(there: Session, here: Session, database: str, roles: Collection[str]) -> Iterator[str]:
    """Copy the defaults that any user may set, and yield a note for each other one."""
    # A parameter of an extension is known only once its library is loaded.
    for library in here.column(USED_LIBRARIES):
        with suppress(psycopg2.errors.InternalError, psycopg2.errors.ObjectNotInPrerequisiteState):
            here.rows("LOAD %s", (library,))
    libraries = here.column(LIBRARIES)
    for (role, name), value in defaults(there, roles).items():
        context, (prefix, dot, _) = here.column(CONTEXT, (name,)), name.lower().partition(".")
        if name in ("default_tablespace", "temp_tablespaces") and value.strip('"'):
            why = "tablespaces are not copied"
        elif name == "role":
            why = "" if value in roles else "that role is not declared"
        elif context == ["user"] or (dot and not context and prefix not in libraries):
            why = ""
        else:
            why = "it may need a superuser"
        if why := why or _set(here, database, role, name, value):
            yield f"{name} = {value} of {f'the role {role}' if role else 'the database'} is not copied: {why}"


def copy_server_values(
    source: Mapping[str, str], target: Mapping[str, str], here: Session, database: str
) -> Iterator[str]:
    """Give the database the `session_values` that it has on the source, and yield a note for each."""
    for name in differing(source, target):
        if why := _set(here, database, "", name, source[name]):
            yield f"{name} = {source[name]} of the source is not copied: {why}"
        else:
            yield f"{name} = {source[name]} is set for this database, as on the source; the server has {target[name]}"


def _set(here: Session, database: str, role: str, name: str, value: str) -> str:
    """Set a default, and return the error if this server refuses the value."""
    whose = f"ROLE {quoted(role)} IN DATABASE" if role else "DATABASE"
    alter = f"ALTER {whose} {quoted(database)} SET {quoted(name)}".replace("%", "%%")
    try:
        if name == "role":
            here.rows(f"{alter} = %s", (value,))
        else:
            # FROM CURRENT keeps a list such as search_path intact. The value lasts only for this transaction.
            here.rows(f"SELECT set_config(%s, %s, true); {alter} FROM CURRENT", (name, value))
    except (psycopg2.DataError, psycopg2.ProgrammingError, psycopg2.NotSupportedError) as error:
        return brief(error)
    return ""
