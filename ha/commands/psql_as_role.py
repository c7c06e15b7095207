"""The part of `kube-flask psql --role` that runs in the primary's pod: `python3 -m ha.commands.psql_as_role ROLE PSQL`.

PGHOST and PGPORT name the server. psql logs in as a temporary member of the role, which ends with it.
"""

from __future__ import annotations

import os
import secrets
import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

import psycopg2

from ha.backup.partial.sessions import Sessions
from ha.loader.archive import read_search_path
from ha.loader.login import Loader
from ha.loader.role_login import PREFIX, member_of
from ha.loader.session import quoted
from ha.postgres.sessions.platform_sessions import options

__all__ = ["main"]

NO_SESSION = 2
"""psql's exit code if it cannot connect."""


def main(arguments: Sequence[str]) -> int:
    """Run psql, and return its exit code."""
    if len(arguments) < 2 or "PGPORT" not in os.environ:
        print("this is a part of `kube-flask psql --role`; run that command", file=sys.stderr)
        return NO_SESSION
    role, *psql = arguments
    loader = Loader(Path(os.environ["PGHOST"]), int(os.environ["PGPORT"]), PREFIX + secrets.token_hex(6))
    sessions, received = Sessions(loader), []
    # psql gets these signals too. This process stays, to remove the login.
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda number, frame: received.append(number))
    try:
        with sessions.admin(os.environ["PGDATABASE"]) as inside:
            path = ", ".join(map(quoted, read_search_path(inside, role)))
        own = options({"role": role, "search_path": path})
        environment = sessions.environment | {
            "PGUSER": loader.role,
            "PGOPTIONS": f"{os.environ.get('PGOPTIONS', '')} {own}",
        }
        with member_of(sessions.admin, loader, role):
            code = -received[0] if received else subprocess.call(psql, env=environment)
    except psycopg2.Error as error:
        print(f"cannot act as {role}: {error.diag.message_primary or str(error).strip()}", file=sys.stderr)
        return NO_SESSION
    return code if code >= 0 else 128 - code


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
