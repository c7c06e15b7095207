"""Two real servers for the tests of partial restores: the scratch server and the live one."""

from __future__ import annotations

import json
import os
import re
import secrets
import subprocess
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from tempfile import TemporaryFile
from typing import Any
from unittest import mock

from ha.backup.partial import load
from ha.backup.partial.export import export
from ha.backup.partial.request import Manifest, Request
from ha.backup.partial.sessions import Sessions
from ha.loader.login import Loader
from ha.postgres.sessions import platform_sessions
from ha.tests.local_postgres import BINARIES, Postgres, local_postgres
from ha.tests.planted_functions import Call, calls

LEFTOVERS = "SELECT rolname FROM pg_roles WHERE rolname LIKE 'kube_flask.restore%'"


def sql(server: Postgres, database: str, statement: str) -> list[Any]:
    with closing(server.connect(database)) as session, session.cursor() as cursor:
        cursor.execute("SET default_transaction_read_only = off")
        cursor.execute(statement)
        return [] if cursor.description is None else cursor.fetchall()


def dump(server: Postgres, database: str, *flags: str) -> list[str]:
    """Return the lines of pg_dump's script, without the random key."""
    command = ["pg_dump", f"--host={server.folder}", f"--port={server.port}", "--username=postgres"]
    text = subprocess.check_output([*command, *flags, database], text=True, errors="replace")
    return re.sub(r"(?m)^\\(un)?restrict .*", "", text).split("\n")


@dataclass
class Servers:
    """Each restore gets a fresh copy of the scratch server's DATABASE_backup.

    `calls` and `differences` are those of the last restore.
    """

    scratch: Postgres
    live: Postgres
    calls: set[Call] = field(default_factory=set)
    differences: list[str] = field(default_factory=list)

    def create(self, database: str, script: str) -> None:
        """Create a database on both servers, and run a script as its owner `shop`."""
        for server in (self.scratch, self.live):
            sql(server, "postgres", f"CREATE DATABASE {database} OWNER shop")
            sql(server, database, f"SET ROLE shop; {script}")
        sql(self.scratch, "postgres", f"CREATE DATABASE {database}_backup TEMPLATE {database} OWNER shop")

    def restore(
        self, new_name: str, table: str = "", database: str = "shop", cut: int = 0, **more: Any
    ) -> Manifest:
        """Export and load. `cut` is the number of bytes that the archive loses at its end."""
        request = Request(secrets.token_hex(4), database, new_name, table=table, **more)
        logs = [server.folder / "log" for server in (self.scratch, self.live)]
        starts = [log.stat().st_size for log in logs]
        scratch, live = (
            Sessions(Loader(one.folder, one.port, request.role)) for one in (self.scratch, self.live)
        )
        try:
            with TemporaryFile() as stream:
                # Through a pipe, as in a pod: pg_dump would seek in a file.
                with subprocess.Popen(["cat"], stdin=subprocess.PIPE, stdout=stream) as pipe:
                    assert pipe.stdin
                    export(scratch, request, pipe.stdin)
                stream.truncate(stream.seek(0, os.SEEK_END) - cut)
                stream.seek(0)
                manifest = Manifest(**json.loads(stream.readline()))
                outcome = load.load(live, request, manifest, stream)
        finally:
            written = b"".join(log.read_bytes()[start:] for log, start in zip(logs, starts, strict=True))
            self.calls = calls(written.decode(errors="replace"))
            assert sql(self.live, "postgres", LEFTOVERS) == []
            sql(self.scratch, "postgres", f'DROP DATABASE IF EXISTS "{request.role}.trial" WITH (FORCE)')
            sql(self.scratch, "postgres", f"DROP DATABASE {database} WITH (FORCE)")
            copy = f"CREATE DATABASE {database} TEMPLATE {database}_backup OWNER shop STRATEGY file_copy"
            sql(self.scratch, "postgres", copy)
        self.differences = outcome.differences
        return replace(manifest, left_out=outcome.left_out)


@contextmanager
def two_servers(new_database: Callable[[Path], None]) -> Iterator[Servers]:
    """Run both servers, with the roles `shop` and `clerk`. The temporary roles need their passwords, as in a pod."""

    def with_passwords(data: Path) -> None:
        new_database(data)
        (data / "pg_hba.conf").write_text("local all postgres trust\nlocal all all scram-sha-256\n")

    with (
        mock.patch.dict(os.environ, PATH=f"{BINARIES[-1].parent}:{os.environ['PATH']}"),
        mock.patch.dict(platform_sessions.SUPERUSER_PARAMETERS),
        mock.patch.dict(platform_sessions.PINNED_PARAMETERS),
        local_postgres(with_passwords) as scratch,
        local_postgres(with_passwords) as live,
    ):
        if sql(live, "postgres", "SHOW server_version_num") < [("170000",)]:
            del platform_sessions.SUPERUSER_PARAMETERS["event_triggers"]
            del platform_sessions.SUPERUSER_PARAMETERS["transaction_timeout"]
            del platform_sessions.PINNED_PARAMETERS["transaction_timeout"]
        for server in (scratch, live):
            sql(server, "postgres", "CREATE ROLE shop; CREATE ROLE clerk")
            sql(server, "postgres", "CREATE DATABASE repmgr")
        yield Servers(scratch, live)
