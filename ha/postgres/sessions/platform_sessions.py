"""Pin the parameters of kube-flask's own sessions, regardless of the defaults that users have set.

A timeout, search_path, trigger or library meant for applications must not break the agents. Options in the startup
packet override the configuration files, ALTER SYSTEM, ALTER DATABASE and ALTER ROLE (guc.h, GucSource). Programs that
send no options get these values from their role's defaults (ha/databases/platform_roles.py).
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import cache

__all__ = [
    "AGENT",
    "HOME",
    "NO_TIMEOUTS",
    "PINNED_PARAMETERS",
    "REFUSED_AFTER_AUTHENTICATION",
    "REFUSED_FOR_ROLE",
    "SUPERUSER_PARAMETERS",
    "options",
]

HOME = "repmgr"
"""kube-flask's own database. `postgres` belongs to the users, who may close, rename or drop it."""
AGENT = "kube_flask.agent"
"""A fallback superuser, in case `postgres` cannot log in. Users cannot declare a role with this name."""
NO_TIMEOUTS = {
    "statement_timeout": "0",
    "lock_timeout": "0",
    "transaction_timeout": "0",
    "idle_session_timeout": "0",
    "idle_in_transaction_session_timeout": "0",
    "default_transaction_read_only": "off",
    "default_transaction_isolation": "read committed",
    "default_transaction_deferrable": "off",
}
"""Turns off timeouts and read-only mode. Isolation is pinned because a standby cannot run serializable transactions."""
PINNED_PARAMETERS = NO_TIMEOUTS | {
    # Name resolution: a user's table or function must never shadow one of PostgreSQL's.
    "search_path": "pg_catalog, pg_temp",
    "role": "none",
    # Storage of new tables.
    "default_tablespace": "",
    "default_table_access_method": "heap",
    # The format of queries and results.
    "datestyle": "ISO, MDY",
    "intervalstyle": "postgres",
    "bytea_output": "hex",
    "client_encoding": "UTF8",
    "quote_all_identifiers": "off",
    "standard_conforming_strings": "on",
    "transform_null_equals": "off",
    "client_min_messages": "notice",
    # A pg_dump script turns this off, and kube-flask's event triggers use that to recognize a session that loads a
    # dump. kube-flask's own sessions must not look like one.
    "check_function_bodies": "on",
}
"""The pinned parameters that any role may set."""
SUPERUSER_PARAMETERS = PINNED_PARAMETERS | {
    # Run no user-defined triggers or libraries in the session.
    "event_triggers": "off",
    "session_replication_role": "origin",
    "session_preload_libraries": "",
    "local_preload_libraries": "",
    # Keep password verifiers out of the log.
    "log_statement": "none",
    "log_min_duration_statement": "-1",
    "log_min_duration_sample": "-1",
    "log_transaction_sample_rate": "0",
    "log_min_error_statement": "panic",
    "log_duration": "off",
    # Keep password verifiers out of pg_stat_statements too, which the role `monitor` can read.
    "pg_stat_statements.track_utility": "off",
}
"""The pinned parameters for a superuser's session."""
REFUSED_AFTER_AUTHENTICATION = re.compile(
    r'too many connections for (?:role|database) |permission denied for database|database ".*" does not exist'
    r'|database ".*" is not currently accepting connections|no superuser can log in through a pooler'
)
"""Matches the errors with which PostgreSQL (postinit.c) or pgpool refuses a session whose password was right."""
REFUSED_FOR_ROLE = re.compile(
    rf"{REFUSED_AFTER_AUTHENTICATION.pattern}|password authentication failed"
    r'|role ".*" is not permitted to log in|permission denied for'
)
"""Matches the errors of a healthy server that refuses this particular role."""


def options(names: Mapping[str, str] = SUPERUSER_PARAMETERS, **more: str) -> str:
    """Return libpq's `options` string for these parameters. Values in `more` take precedence."""
    return " ".join(f"-c {name}={_escaped(value)}" for name, value in {**names, **more}.items())


@cache
def _escaped(value: str) -> str:
    """Escape a value for pg_split_opts (postinit.c)."""
    return re.sub(r"([\\\s])", r"\\\1", value)
