"""Pin the parameters of the platform's own sessions, whatever users have set for all sessions.

A time-out, a schema, a trigger or a library that is meant for applications must not stop those who look after them.
What a session asks for when it begins outranks the files, ALTER SYSTEM, ALTER DATABASE and ALTER ROLE (guc.h,
GucSource). Programs that ask for nothing themselves go by what their role is given (ha/databases/platform_roles.py).
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import cache

__all__ = ["AGENT", "HOME", "LET_IN", "PATIENT", "TURNED_AWAY", "UNMOVED", "options"]

HOME = "repmgr"
"""The platform's own database. `postgres` belongs to the users, who may close, rename or drop it."""
AGENT = "kube_flask.agent"
"""A superuser for the day on which `postgres` may not log in. No role of the settings can have this name."""
PATIENT = {
    "statement_timeout": "0",
    "lock_timeout": "0",
    "transaction_timeout": "0",
    "idle_session_timeout": "0",
    "idle_in_transaction_session_timeout": "0",
    "default_transaction_read_only": "off",
    "default_transaction_isolation": "read committed",
    "default_transaction_deferrable": "off",
}
"""Turns off what ends a waiting session or keeps it from writing. A standby runs no serializable transaction."""
UNMOVED = PATIENT | {
    # What names mean: a table or function of somebody's schema never stands for one of PostgreSQL's.
    "search_path": "pg_catalog, pg_temp",
    "role": "none",
    # Where tables go.
    "default_tablespace": "",
    "default_table_access_method": "heap",
    # How answers read.
    "datestyle": "ISO, MDY",
    "intervalstyle": "postgres",
    "bytea_output": "hex",
    "client_encoding": "UTF8",
    "quote_all_identifiers": "off",
    "standard_conforming_strings": "on",
    "transform_null_equals": "off",
    "client_min_messages": "notice",
    # Off in the sessions that load a dump (ha/databases/platform_roles.py, GUARD).
    "check_function_bodies": "on",
}
"""The pinned parameters that any role may set."""
ALONE = UNMOVED | {
    # What else runs in it.
    "event_triggers": "off",
    "session_replication_role": "origin",
    "session_preload_libraries": "",
    "local_preload_libraries": "",
    # Verifiers of passwords stay out of the log.
    "log_statement": "none",
    "log_min_duration_statement": "-1",
    "log_min_duration_sample": "-1",
    "log_transaction_sample_rate": "0",
    "log_min_error_statement": "panic",
    "log_duration": "off",
    # And out of pg_stat_statements, which `monitor` may read.
    "pg_stat_statements.track_utility": "off",
}
"""The pinned parameters for a superuser's session."""
LET_IN = re.compile(
    r'too many connections for (?:role|database) |permission denied for database|database ".*" does not exist'
    r'|database ".*" is not currently accepting connections'
)
"""The errors of a server that has accepted the password and refuses the session all the same (postinit.c)."""
TURNED_AWAY = re.compile(
    rf'{LET_IN.pattern}|password authentication failed|role ".*" is not permitted to log in|permission denied for'
)
"""The errors of a server that is alive and refuses a role for the moment."""


def options(names: Mapping[str, str] = ALONE, **more: str) -> str:
    """Return libpq's `options` for these parameters; `more` outranks the rest."""
    return " ".join(f"-c {name}={_escaped(value)}" for name, value in {**names, **more}.items())


@cache
def _escaped(value: str) -> str:
    """Escape a value for pg_split_opts (postinit.c)."""
    return re.sub(r"([\\\s])", r"\\\1", value)
