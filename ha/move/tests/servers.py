"""A source and a target on this machine, with a real mover between them and stand-ins for the rest of the agent.

Both servers are the installed PostgreSQL. MOVE_SOURCE_BIN and MOVE_TARGET_BIN select the programs of other versions.
"""

from __future__ import annotations

import atexit
import os
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from typing import Any

import psycopg2

from ha.base.settings import Settings
from ha.databases.declared import Database, Declared, Role
from ha.databases.platform_tables import APPLIED
from ha.move.context import Context, Platform
from ha.move.mover import Mover
from ha.tests import waiting
from ha.tests.local_postgres import BINARIES, free_port, rows

USER = "postgres" if os.getuid() == 0 else None
ADMIN_PASSWORD = "the source's: \\secret"
PASSWORDS = {"shop": "of shop", "report": "of report"}
WITHIN_S, TICK_S = 60, 0.05
PARAMETERS = """
listen_addresses = '127.0.0.1'
wal_level = logical
wal_retrieve_retry_interval = 100ms
max_prepared_transactions = 2
password_encryption = scram-sha-256
log_statement = all
"""


@dataclass
class Server:
    """A PostgreSQL whose superuser needs no password on the socket."""

    programs: Path
    folder: Path
    port: int
    process: subprocess.Popen[bytes] | None = None

    @property
    def major(self) -> int:
        """The major version."""
        return int((self.folder / "data" / "PG_VERSION").read_text())

    @property
    def log(self) -> str:
        """The server's log so far."""
        return (self.folder / "log").read_text(errors="replace")

    def run(self, program: str, *arguments: str) -> None:
        """Run one of PostgreSQL's programs."""
        subprocess.run(
            [self.programs / program, *arguments], user=USER, check=True, capture_output=True, cwd="/"
        )

    def start(self) -> None:
        """Start the server, and wait until it accepts sessions."""
        flags = [f"--port={self.port}", f"--unix_socket_directories={self.folder}", "--fsync=off"]
        with (self.folder / "log").open("a") as log:
            command = [self.programs / "postgres", "-D", self.folder / "data", *flags]
            # With TLS, a subscription looks for a client certificate in the home folder.
            variables = {**os.environ, "HOME": str(self.folder)}
            self.process = subprocess.Popen(command, user=USER, stderr=log, cwd="/", env=variables)
        until(lambda: not refusal(lambda: self.sql("SELECT 1", "postgres")))

    def stop(self) -> None:
        """Stop the server at once."""
        if self.process:
            self.process.send_signal(signal.SIGQUIT)
            self.process.wait(WITHIN_S)

    def connect(self, database: str = "shop") -> psycopg2.extensions.connection:
        """Open the superuser's session."""
        session = psycopg2.connect(host=str(self.folder), port=self.port, user="postgres", dbname=database)
        session.autocommit = True
        return session

    def sql(self, statement: str, database: str = "shop") -> list[Any]:
        """Run SQL as the superuser, and return the rows."""
        with closing(self.connect(database)) as session:
            return rows(session, statement)

    def log_in(self, role: str = "shop", database: str = "shop") -> psycopg2.extensions.connection:
        """Open an application's session."""
        login = {"user": role, "password": PASSWORDS[role], "dbname": database}
        session = psycopg2.connect(host="127.0.0.1", port=self.port, **login)
        session.autocommit = True
        return session

    @property
    def is_open(self) -> bool:
        """Whether the application can log in."""
        return not refusal(lambda: self.log_in().close())


def refusal(attempt: Callable[[], object]) -> str:
    """Return the database error of an attempt, or ""."""
    try:
        attempt()
    except psycopg2.Error as error:
        return str(error)
    return ""


def until(condition: Callable[[], object]) -> None:
    """Wait until the condition holds."""
    waiting.until(condition, WITHIN_S, every_s=0.05)


@cache
def _template(programs: Path) -> Path:
    """Return a new data directory to copy from, because initdb takes a second."""
    folder = _new_folder()
    atexit.register(shutil.rmtree, folder)
    options = "--no-sync", "--locale=C.UTF-8", "--username=postgres", "--auth-local=trust", "--auth-host=md5"
    Server(programs, folder, 0).run("initdb", f"--pgdata={folder}/data", *options)
    return folder / "data"


def _new_folder() -> Path:
    folder = Path(tempfile.mkdtemp(prefix="ha-move-"))
    if USER:
        shutil.chown(folder, USER)
    return folder


@contextmanager
def server(side: str, standby_of: Server | None = None, copy_of: Path | None = None) -> Iterator[Server]:
    """Run a new server for the SOURCE or the TARGET. `copy_of` is a data directory to start from."""
    folder = _new_folder()
    made = Server(Path(os.environ.get(f"MOVE_{side}_BIN") or BINARIES[-1].parent), folder, free_port())
    data = f"--pgdata={folder}/data"
    try:
        if standby_of:
            where = f"--host={standby_of.folder}", f"--port={standby_of.port}", "--username=postgres"
            made.run("pg_basebackup", data, *where, "--write-recovery-conf", "--checkpoint=fast", "--no-sync")
        else:
            subprocess.run(
                ["cp", "--archive", copy_of or _template(made.programs), folder / "data"], check=True
            )
            with (folder / "data" / "postgresql.conf").open("a") as conf:
                conf.write(PARAMETERS + ("max_slot_wal_keep_size = 1GB\n" if made.major >= 13 else ""))
        made.start()
        yield made
    finally:
        made.stop()
        shutil.rmtree(folder)


class Poolers:
    """One pooler pod that follows the mover's route at once."""

    def __init__(self, route: Callable[[], dict[str, Any] | None]) -> None:
        self._route, self.is_busy = route, False

    def addresses(self) -> list[str]:
        """Return the address from which the tests' clients connect."""
        return ["127.0.0.1"]

    def update(self, addresses: Collection[str]) -> dict[str, str]:
        """Return the state that the route asks for."""
        route = self._route() or {}
        held = "busy" if self.is_busy else "held"
        return dict.fromkeys(addresses, held if route.get("hold") else "source" if route else "target")


class Move:
    """A move of the database `shop`."""

    def __init__(self, settings: Settings, source: Server, target: Server) -> None:
        self.source, self.target = source, target
        self.epoch, self.lineage = 1, "first"
        self.passwords = dict(PASSWORDS)
        self.declared = Declared(
            {"shop": Database("shop", ("pg_trgm",))},
            {name: Role(databases=("shop",)) for name in PASSWORDS},
            {},
        )
        self.config = {"hosts": ["127.0.0.1"], "port": source.port, "user": "postgres", "sslmode": "prefer"}
        self.config["databases"] = {"shop": "shop"}
        self.poolers = Poolers(lambda: self.mover.route())
        platform = Platform(
            lambda: (self.epoch, self.lineage) if self.epoch else None,
            lambda: self.declared,
            lambda: self.passwords,
            lambda: ADMIN_PASSWORD,
            self.poolers,
        )
        settings = replace(settings, run=target.folder, port=target.port, move=self.config)
        self.context = Context(settings, platform)
        self.mover = Mover(self.context)
        for side in (source, target):
            for role, password in PASSWORDS.items():
                side.sql(f"CREATE ROLE {role} LOGIN PASSWORD '{password}'", "postgres")
        verifier = psycopg2.extensions.encrypt_password(ADMIN_PASSWORD, "postgres", None, "md5")
        source.sql(f"ALTER ROLE postgres PASSWORD '{verifier}'", "postgres")
        source.sql("CREATE DATABASE shop OWNER shop", "postgres")
        target.sql("CREATE DATABASE repmgr", "postgres")
        target.sql(APPLIED, "repmgr")

    def tick(self) -> dict[str, Any]:
        """Create the declared databases as the agent would, run one step, and return the status."""
        existing = self.target.sql("SELECT datname FROM pg_database", "repmgr")
        for name, database in self.declared.databases.items():
            if (name,) not in existing:
                self.target.sql(f"CREATE DATABASE {name} OWNER {database.owner}", "repmgr")
                for extension in database.extensions:
                    self.target.sql(f"CREATE EXTENSION {extension}", name)
        self.mover.run_once()
        passfile = self.target.folder / "move.pgpass"
        assert not passfile.exists() or passfile.stat().st_mode & 0o077 == 0
        return self.mover.status()

    def run_until(self, condition: Callable[[dict[str, Any]], object]) -> dict[str, Any]:
        """Run steps until the status satisfies the condition, and return it."""
        deadline = time.monotonic() + WITHIN_S
        while not condition(status := self.tick()):
            assert time.monotonic() < deadline, status
            time.sleep(TICK_S)
        return status

    def until_ready(self) -> dict[str, Any]:
        """Run steps until the switch is possible."""
        status = self.run_until(lambda status: status["ready"] or status["differences"])
        assert status["ready"], status
        return status

    def blockers(self) -> str:
        """Run steps until the checks have refused the source, and return their messages."""
        status = self.run_until(lambda status: status["source"] and (status["blockers"] or status["step"]))
        assert status["phase"] == "checking", status
        return "\n".join(status["blockers"])

    def switch(self) -> dict[str, Any]:
        """Switch, and run steps until the move has finished."""
        self.mover.command("switch")
        return self.run_until(lambda status: status["finished"])
