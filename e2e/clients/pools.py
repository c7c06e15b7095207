"""Connection pools of three languages that write all the time, without retries that would hide an error."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path

from psycopg2.extensions import connection
from sqlalchemy import Engine, create_engine

from e2e.clients.programs import BUILD, HERE, Command, java, run_install_step
from e2e.support.writers import INSERT, Writers

__all__ = ["CALM_S", "SKIP_CHECKS", "Programs", "install", "missing", "start_programs", "start_sqlalchemy"]

CLIENTS, BUSY_S, CALM_S = 2, 0.08, 1.0
"""Each pool has this many clients. Busy ones never pause for long enough to count as quiet."""
SKIP_CHECKS = ("hikari-default", "pgx-default")
"""The pools that do not check a connection which was in use a moment ago, and so can get an error."""
Programs = Mapping[str, tuple[Path, Command]]
"""The folder and the command of each pool."""


def missing() -> list[str]:
    """Return the tools that this machine lacks."""
    return [tool for tool in ("java", "javac", "mvn", "go") if not shutil.which(tool)]


def install() -> Programs:
    """Build the Java and the Go program."""
    hikari, go = (shutil.copytree(HERE / name, BUILD / name, dirs_exist_ok=True) for name in ("hikari", "go"))
    program, *arguments = java(hikari)
    # The optimizing compiler would take the processors from the cluster.
    jvm = program, "-XX:TieredStopAtLevel=1", *arguments
    run_install_step(["go", "build", "-buildvcs=false", "-o", "work"], go)
    return {
        "hikari-checking": (hikari, (*jvm, "always")),
        "hikari-default": (hikari, (*jvm, "default")),
        "pgx-checking": (go, ("./work", "always")),
        "pgx-default": (go, ("./work", "pgx")),
        "pq-default": (go, ("./work", "pq")),
    }


def start_programs(writers: Writers, programs: Programs, variables: Mapping[str, str]) -> None:
    """Start the programs. `variables` are libpq's, with the address and the login."""
    for name, (folder, command) in programs.items():
        parameters = {"NAME": name, "SESSIONS": str(CLIENTS), "EVERY_S": str(BUSY_S), "INSERT": INSERT}
        program = subprocess.Popen(
            command,
            cwd=folder,
            env={**os.environ, **variables, **parameters},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        writers.follow(name, CLIENTS, program, continue_on_error=True)


def start_sqlalchemy(writers: Writers, connect: Callable[[], connection]) -> None:
    """Start three pools with pre_ping."""
    for name, isolation, write, every_s in (
        ("sqlalchemy-busy", "READ COMMITTED", _transaction, BUSY_S),
        ("sqlalchemy-calm", "READ COMMITTED", _transaction, CALM_S),
        ("sqlalchemy-autocommit", "AUTOCOMMIT", _statement, BUSY_S),
    ):
        engine = create_engine(
            "postgresql+psycopg2://", creator=connect, isolation_level=isolation, pool_pre_ping=True
        )
        writers.callback(engine.dispose)
        writers.start(name, [partial(write, engine)] * CLIENTS, every_s, continue_on_error=True)


def _transaction(engine: Engine, row: str) -> None:
    with engine.begin() as session:
        # Inside a transaction, this must not count as a connection check.
        session.exec_driver_sql("SELECT 1")
        session.exec_driver_sql(INSERT, (row,))


def _statement(engine: Engine, row: str) -> None:
    with engine.connect() as session:
        session.exec_driver_sql(INSERT, (row,))
