"""Runs psql as a superuser over an instance's Unix socket, also if no connection slot is free."""

import json
import re
import threading
from dataclasses import dataclass, replace
from typing import Any

from kube_flask.base.shell import StepFailed
from kube_flask.installation.pods import Pod

__all__ = ["LOGINS", "OPERATOR", "Login", "query"]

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
)
FULL = "too many clients already"
PINNED = {
    # The owner of a database chooses its defaults, and could make a superuser's query call the owner's functions.
    "search_path": "pg_catalog,pg_temp",
    "role": "none",
    "local_preload_libraries": "",
    "statement_timeout": "20s",
    "lock_timeout": "10s",
    "idle_session_timeout": "0",
    # A standby cannot run serializable transactions.
    "default_transaction_isolation": r"read\ committed",
    "standard_conforming_strings": "on",
    "transform_null_equals": "off",
    "timezone": "UTC",
}
"""Parameters in the startup packet, which override ALTER DATABASE and ALTER ROLE."""


@dataclass(frozen=True)
class Login:
    """A way to log in to one instance as a superuser."""

    pod: Pod
    role: str = LOGINS[0][0]
    database: str = LOGINS[0][1]
    as_walsender: bool = False
    """Use a logical replication connection. It accepts SQL, and counts against max_wal_senders instead."""

    def psql(self, *arguments: str, **variables: str) -> list[str]:
        """Return the psql command for the pod. The login is in its environment, so that arguments override it."""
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
        return ["env", *(f"{name}={value}" for name, value in environment.items()), "psql", *slot, *arguments]


def query(login: Login, sql: str, abandon: threading.Event | None = None) -> tuple[Any, Login]:
    """Run a script whose output is one JSON value. Return it, and the login that was accepted. Raises StepFailed."""
    untried = [pair for pair in LOGINS if pair != (login.role, login.database)]
    options = " ".join(f"-c {name}={value}" for name, value in PINNED.items())
    flags = "--no-psqlrc", "--no-password", "--quiet", "--no-align", "--tuples-only", "--set=ON_ERROR_STOP=1"
    while True:
        program = login.psql(*flags, PGOPTIONS=options, PGCLIENTENCODING="UTF8")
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
