"""Run a local PostgreSQL for the tests that need a real server."""

from __future__ import annotations

import os
import shutil
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

import psycopg2
import psycopg2.extensions

BINARIES = sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"))
START_S = 20


@dataclass(frozen=True)
class Postgres:
    """A running server. The superuser connects over the Unix socket, and other roles need a password."""

    folder: Path
    port: int

    def connect(self, dbname: str = "postgres") -> psycopg2.extensions.connection:
        found = psycopg2.connect(host=str(self.folder), port=self.port, user="postgres", dbname=dbname)
        found.autocommit = True
        return found

    def log_in(self, user: str, password: str, dbname: str) -> psycopg2.extensions.connection:
        return psycopg2.connect(host="127.0.0.1", port=self.port, user=user, password=password, dbname=dbname)


@contextmanager
def local_postgres(new_database: Callable[[Path], None]) -> Iterator[Postgres]:
    """Run a server in a new temporary folder."""
    # PostgreSQL refuses to run as root, and other users cannot read pytest's temporary folders.
    user = "postgres" if os.getuid() == 0 else None
    folder, binaries = Path(tempfile.mkdtemp(prefix="ha-pg-")), BINARIES[-1].parent
    if user:
        shutil.chown(folder, user)
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        port = int(listener.getsockname()[1])
    data = folder / "data"
    new_database(data)
    options = ("fsync=off", "listen_addresses=127.0.0.1", f"port={port}", f"unix_socket_directories={folder}")
    flags = [part for option in options for part in ("-c", option)]
    with (folder / "log").open("w") as log:
        process = subprocess.Popen([binaries / "postgres", "-D", data, *flags], user=user, stderr=log)
    found = Postgres(folder, port)
    try:
        _await(found)
        yield found
    finally:
        process.send_signal(signal.SIGINT)  # "fast": does not wait for clients
        process.wait(START_S)
        shutil.rmtree(folder)


def _await(postgres: Postgres) -> None:
    deadline = time.monotonic() + START_S
    while True:
        try:
            return postgres.connect().close()
        except psycopg2.OperationalError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.05)
