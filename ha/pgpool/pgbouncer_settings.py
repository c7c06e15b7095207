"""Name the parameters that PgBouncer keeps for each client. ha/module/pooled_settings.c is the server's side."""

from __future__ import annotations

from collections.abc import Iterable

__all__ = ["connect_query", "login_options", "tracked_parameters"]

PARTS = tuple(f"kube_flask.session_{number}" for number in range(48))
"""The parts of the text in which the server reports all settings of a session."""
REPORTED = (
    "DateStyle",
    "client_encoding",
    "TimeZone",
    "standard_conforming_strings",
    "application_name",
    "IntervalStyle",
)
"""The login options that every PostgreSQL reports, in the spelling of PgBouncer's SETs."""
WITH_MODULE = (
    "Search_Path",
    "Statement_Timeout",
    "Lock_Timeout",
    "Idle_In_Transaction_Session_Timeout",
    "Transaction_Timeout",
    "Default_Transaction_Isolation",
    "Client_Min_Messages",
    "Extra_Float_Digits",
    "Bytea_Output",
    "Work_Mem",
    "Jit",
)
"""The login options that need the module. The capitals tell PgBouncer's SETs from a client's."""


def login_options(*, has_module: bool) -> tuple[str, ...]:
    """Return the parameters that a client can give at login.

    The source of a move and a primary of release 0.16 lack the module, so PgBouncer would accept the further options
    there and never set them.
    """
    return (*REPORTED, *WITH_MODULE) if has_module else REPORTED


def tracked_parameters(options: Iterable[str]) -> str:
    """Return PgBouncer's track_extra_parameters."""
    return ", ".join([*options, *PARTS])


def connect_query(options: Iterable[str], except_for: Iterable[str] = ()) -> str:
    """Return the quoted statement that tells the module that a server connection is PgBouncer's.

    `except_for` has the roles that look up passwords. PgBouncer would take their settings for those of the client that
    is logging in.
    """
    statement = f"SET kube_flask.pooled = '{','.join(options)}'"
    if roles := ", ".join(f"'{role}'" for role in except_for):
        statement = f"DO $$ BEGIN IF session_user NOT IN ({roles}) THEN {statement}; END IF; END $$"
    # By this comment, the module recognizes a failure of the statement, and closes the connection.
    return "'/* kube_flask.pooled */ {}'".format(statement.replace("'", "''"))
