"""Runs pgbench as a background load, in a Docker container of the PostgreSQL instances' own image."""

from __future__ import annotations

import os
import re
import subprocess
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

import psycopg2

from kube_flask.chaos.clients.ledger import one_line_error, run_statement
from kube_flask.chaos.clients.postgres import Endpoint, Login, parameters
from kube_flask.chaos.events import Decision
from kube_flask.chaos.experiment import PgbenchLoad
from kube_flask.chaos.history import History
from kube_flask.chaos.target import TargetError
from kube_flask.chaos.targets.clients import Clients

NAME = "kube-flask-chaos-crowd"
END_S = 30.0
LONGEST_S = 3600
"""The container exits after this many seconds, in case the chaos process has died."""
BUILTIN = {"read-only": "select-only", "tpc-b": "tpcb-like"}
VARIABLES = {"dbname": "PGDATABASE", "application_name": "PGAPPNAME"}
"""The libpq environment variables whose names cannot be derived from their keywords."""
SCRIPT = Path(__file__).with_name("pgbench_load.sh")
RESULT = re.compile(r"transaction type: <builtin: (.+?)>.*?\ntps = ([\d.]+)", re.DOTALL)

TABLES = "pgbench_accounts, pgbench_branches, pgbench_history, pgbench_tellers"
TABLE_COMMENT = "made by python -m chaos"
TABLES_ARE_OURS = (
    "SELECT to_regclass('pgbench_accounts') IS NULL OR obj_description(to_regclass('pgbench_accounts')) = %s"
)
REMOVE = f"DROP TABLE IF EXISTS {TABLES}"
MAKE = Path(__file__).with_name("pgbench_load.sql")


def environment(endpoints: Sequence[Endpoint], login: Login) -> dict[str, str]:
    """Return the connection parameters as libpq environment variables, to keep the password off the command line."""
    keywords = parameters(endpoints, login).items()
    return {VARIABLES.get(word, f"PG{word.replace('_', '')}".upper()): str(value) for word, value in keywords}


def results(output: str) -> list[str]:
    """Return one line with the throughput of each pgbench script in the output."""
    return [f"{what}: {float(tps):.0f} transactions per second" for what, tps in RESULT.findall(output)]


@contextmanager
def running(
    image: str, clients: Clients, load: PgbenchLoad, seconds: float, history: History, host: str
) -> Iterator[None]:
    """Run pgbench during the block, then record its throughput as `Decision` events. Raises TargetError.

    `host` is the address at which the container reaches the clients' ports. With Docker Desktop, the container's
    127.0.0.1 is not this machine's.
    """
    primary, login = clients.direct, clients.login("todo-rw")
    to = [replace(end, host=host) for end in (clients.pgpool if load.through == "pgpool" else primary)]
    stop()
    create_tables(primary, login)
    arguments = [str(load.clients), str(max(1, round(seconds / len(load.turns))))]
    arguments += [BUILTIN[turn] for turn in load.turns]
    words = ["timeout", str(LONGEST_S), "sh", "-c", SCRIPT.read_text(), "sh", *arguments]
    child = _start(image, environment(to, login), words)
    try:
        yield
        if child.poll() is not None:
            output = " ".join(child.communicate()[0].split())
            raise TargetError(f"pgbench exited unexpectedly: {output[-300:]}")
    finally:
        stop()
        for measured in results(child.communicate(timeout=END_S)[0]):
            text = f"{load.clients} clients, {load.through}, {measured}"
            history.append(Decision("pgbench", time.monotonic(), text))
        drop_tables(primary, login)


def create_tables(primary: Sequence[Endpoint], login: Login) -> None:
    """Create pgbench's tables, replacing those of an earlier run. Raises TargetError if they are a user's own."""
    if not _change(primary, login, TABLES_ARE_OURS, TABLE_COMMENT):
        raise TargetError(
            f"The database {login.database} has pgbench tables that this tool did not create and would overwrite;"
            f" remove them first: {REMOVE}."
        )
    _change(primary, login, f"{REMOVE}; {MAKE.read_text()}")


def drop_tables(primary: Sequence[Endpoint], login: Login) -> None:
    """Drop the tables that `create_tables` created. Raises TargetError."""
    _change(primary, login, REMOVE)


def output_of(image: str, variables: Mapping[str, str], words: Sequence[str], within_s: int) -> str:
    """Run a command to its end in the pgbench container, and return its output. Raises TargetError."""
    stop()
    with _start(image, variables, ["timeout", str(within_s), *words]) as child:
        try:
            output = child.communicate(timeout=within_s + END_S)[0]
        except subprocess.TimeoutExpired as error:
            raise TargetError(f"pgbench did not finish within {within_s} s.") from error
        finally:
            stop()
    if child.returncode:
        raise TargetError(f"pgbench failed: {' '.join(output.split())[-300:] or 'it timed out'}")
    return output


def stop() -> bool:
    """Stop the pgbench container of any run, and return whether there was one. Raises TargetError."""
    try:
        done = subprocess.run(
            ["docker", "rm", "--force", NAME], capture_output=True, text=True, timeout=END_S, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise TargetError(f"pgbench cannot be stopped: {error}.") from error
    return done.stdout.strip() == NAME


def _start(image: str, variables: Mapping[str, str], words: Sequence[str]) -> subprocess.Popen[str]:
    names = [f"--env={name}" for name in variables]
    place = ["docker", "run", "--rm", f"--name={NAME}", "--network=host", "--entrypoint=", *names, image]
    try:
        return subprocess.Popen(
            [*place, *words],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            env={**os.environ, **variables},
        )
    except OSError as error:
        raise TargetError(f"docker cannot be run ({error}); install it, or fix PATH.") from error


def _change(primary: Sequence[Endpoint], login: Login, statement: str, *values: str) -> bool:
    """Run statements in one transaction, and return whether the last one returned the single value true."""
    try:
        return run_statement(primary, login, statement, *values) == [(True,)]
    except psycopg2.Error as error:
        raise TargetError(f"The pgbench tables cannot be changed: {one_line_error(error)}.") from error
