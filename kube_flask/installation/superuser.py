"""Runs psql as a superuser over an instance's Unix socket, also if no connection slot is free."""

import json
import re
import threading
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from kube_flask.base.shell import StepFailed
from kube_flask.installation.pods import Pod

__all__ = ["FOR_LOGIN", "FOR_SUPERUSER", "LOGINS", "OPERATOR", "Login", "options", "query"]

OPERATOR = "kube-flask on call"
"""The application_name of these commands' sessions."""
TIMEOUT_S = 30
LOGINS = (
    ("postgres", "repmgr"),
    ("postgres", "postgres"),
    ("kube_flask.agent", "repmgr"),
    ("kube_flask.agent", "postgres"),
    ("postgres", "template1"),
)
"""The superusers and databases that the agent tries in turn, because users can close or drop any of them."""
REFUSED = re.compile(
    r"does not exist$|is not permitted to log in|authentication failed|is not currently accepting connections"
    r"|cannot connect to invalid database"
)
FULL = "too many clients already"
FOR_LOGIN = {
    "role": "none",
    "local_preload_libraries": "",
    "statement_timeout": "0",
    "lock_timeout": "0",
    "transaction_timeout": "0",
    "idle_session_timeout": "0",
    "idle_in_transaction_session_timeout": "0",
    "default_transaction_read_only": "off",
    # A standby cannot run serializable transactions.
    "default_transaction_isolation": r"read\ committed",
    "exit_on_error": "off",
}
"""Parameters in the startup packet override ALTER DATABASE and ALTER ROLE. These could keep a session from working."""
FOR_SUPERUSER = {"session_preload_libraries": "", "max_stack_depth": "2MB"}
"""The same, for those that only a superuser can set."""
PINNED = {
    **FOR_LOGIN,
    **FOR_SUPERUSER,
    # The owner of a database chooses its defaults, and could make a superuser's query call the owner's functions.
    "search_path": "pg_catalog,pg_temp",
    "event_triggers": "off",
    "statement_timeout": "20s",
    "lock_timeout": "10s",
    "standard_conforming_strings": "on",
    "transform_null_equals": "off",
    "timezone": "UTC",
    "client_min_messages": "warning",
    "jit": "off",
    "temp_file_limit": "-1",
}
"""The parameters of the commands' own queries."""


@dataclass(frozen=True)
class Login:
    """A way to log in to one instance as a superuser."""

    pod: Pod
    role: str = LOGINS[0][0]
    database: str = LOGINS[0][1]
    as_walsender: bool = False
    """Use a logical replication connection. It accepts SQL, and counts against max_wal_senders instead."""

    def psql(self, *arguments: str, wrapper: Sequence[str] = (), **variables: str) -> list[str]:
        """Return the psql command for the pod. The login is in its environment, so that arguments override it.

        wrapper: a program that runs psql.
        """
        environment = {
            "PGHOST": str(self.pod.socket_folder),
            "PGPORT": str(self.pod.port),
            "PGUSER": self.role,
            "PGDATABASE": self.database,
            "PGAPPNAME": OPERATOR,
            "PGCONNECT_TIMEOUT": str(TIMEOUT_S),
            **variables,
        }
        slot = ["--dbname=replication=database"] if self.as_walsender else []
        assignments = (f"{name}={value}" for name, value in environment.items())
        return ["env", *assignments, *wrapper, "psql", *slot, *arguments]


def options(parameters: Mapping[str, str]) -> str:
    """Return the value of PGOPTIONS for these parameters, whose spaces are escaped already."""
    return " ".join(f"-c {name}={value}" for name, value in parameters.items())


def query(login: Login, sql: str, abandon: threading.Event | None = None) -> tuple[Any, Login]:
    """Run a script whose output is one JSON value. Return it, and the login that was accepted. Raises StepFailed."""
    untried = [pair for pair in LOGINS if pair != (login.role, login.database)]
    flags = "--no-psqlrc", "--no-password", "--quiet", "--no-align", "--tuples-only", "--set=ON_ERROR_STOP=1"
    while True:
        pinned = options(PINNED | {"session_authorization": login.role})
        program = login.psql(*flags, PGOPTIONS=pinned, PGCLIENTENCODING="UTF8")
        try:
            return json.loads(login.pod.run(*program, stdin=sql, timeout_s=TIMEOUT_S, abandon=abandon)), login
        except json.JSONDecodeError:
            raise StepFailed("psql's output was incomplete") from None
        except StepFailed as failure:
            if FULL in str(failure) and not login.as_walsender:
                login = replace(login, as_walsender=True)
            elif REFUSED.search(str(failure)) and untried:
                role, database = untried.pop(0)
                login = replace(login, role=role, database=database)
            else:
                raise
