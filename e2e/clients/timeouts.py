"""Runs pgjdbc, pgx and asyncpg with a statement timeout, and records which rows they were told about or have read.

Each program takes one argument `NAME=PORT` for each client. A client has one reader and some writers, each with its own
connection in autocommit mode. After an error, they pause and run the same statement on a new connection. A program
prints `NAME stored ID`, `NAME read TOKEN...` and `NAME failed ERROR`.
"""

from __future__ import annotations

import os
import shutil
import subprocess
import threading
from collections import Counter, defaultdict
from collections.abc import Mapping
from contextlib import ExitStack

from e2e.clients.pools import Programs
from e2e.clients.programs import BUILD, HERE, java, python, run_install_step

__all__ = ["CREATE", "TABLE", "Drivers", "install"]

TABLE = "driver_timeouts"
CREATE = f"""
CREATE TABLE {TABLE} (id text PRIMARY KEY, token uuid DEFAULT gen_random_uuid(), at timestamptz DEFAULT now());
CREATE INDEX ON {TABLE} (at)
"""
"""Readers report a row's token. If the row is lost and a retry inserts its ID again, the token is another one."""
PARAMETERS = {
    "INSERT": f"INSERT INTO {TABLE} (id) VALUES ($1) ON CONFLICT DO NOTHING",
    "SELECT": f"SELECT array_to_string(ARRAY(SELECT token FROM {TABLE} ORDER BY at DESC LIMIT 30), ' ')",
    "TIMEOUT_S": "1",
    "CONNECT_S": "3",
    "WRITERS": "2",
    "EVERY_MS": "200",
}


def install() -> Programs:
    """Build the three programs."""
    pgjdbc, go, asyncpg = (
        shutil.copytree(HERE / name, BUILD / name, dirs_exist_ok=True) for name in ("pgjdbc", "go", "asyncpg")
    )
    jvm, *arguments = java(pgjdbc)
    run_install_step(["go", "build", "-buildvcs=false", "-o", "work"], go / "timeouts")
    return {
        # The optimizing compiler would take the processors from the cluster.
        "pgjdbc": (pgjdbc, (jvm, "-XX:TieredStopAtLevel=1", *arguments)),
        "pgx": (go / "timeouts", ("./work",)),
        "asyncpg": (asyncpg, python(asyncpg)),
    }


class Drivers(ExitStack):
    """Runs each program at each port until the block ends. Its clients have names such as `pgx-6432`.

    `variables` are libpq's, with the host and the login. `ports` maps each port of the platform to its NodePort.
    """

    def __init__(self, programs: Programs, variables: Mapping[str, str], ports: Mapping[int, int]) -> None:
        super().__init__()
        self._programs, self._variables, self._ports = programs, variables, ports
        self.clients = [f"{driver}-{port}" for driver in programs for port in ports]
        self.stored: dict[str, set[str]] = defaultdict(set)
        """By client, the IDs whose INSERT succeeded."""
        self.read: dict[str, set[str]] = defaultdict(set)
        """By client, the tokens of the rows that it has read."""
        self.failures = Counter[str]()
        self._other_output: list[str] = []
        self._processes: list[subprocess.Popen[str]] = []

    def __enter__(self) -> Drivers:
        """Start the programs."""
        for driver, (folder, command) in self._programs.items():
            process = subprocess.Popen(
                [*command, *(f"{driver}-{port}={node_port}" for port, node_port in self._ports.items())],
                cwd=folder,
                env={**os.environ, **self._variables, **PARAMETERS},
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
            )
            self._processes.append(self.enter_context(process))
            reader = threading.Thread(target=self._follow, args=(process,), daemon=True)
            reader.start()
            self.callback(reader.join)
            self.callback(process.kill)
        return self

    def _follow(self, process: subprocess.Popen[str]) -> None:
        assert process.stdout
        for line in process.stdout:
            match line.split():
                case _ if not line.endswith("\n"):
                    pass  # The program was killed in the middle of this line.
                case [client, "stored", row]:
                    self.stored[client].add(row)
                case [client, "read", *tokens]:
                    self.read[client].update(tokens)
                case [client, "failed", *_]:
                    self.failures[client] += 1
                case _:
                    self._other_output.append(line)

    def progress(self) -> dict[str, int]:
        """Return how many rows each client has stored and read. Raises AssertionError if a program has exited."""
        assert all(one.poll() is None for one in self._processes), "".join(self._other_output[-30:])
        kinds = {"stored": self.stored, "read": self.read}
        return {f"{name} {kind}": len(rows[name]) for name in self.clients for kind, rows in kinds.items()}
