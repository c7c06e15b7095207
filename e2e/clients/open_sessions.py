"""Runs the manual's example clients as long-lived PgBouncer sessions, without retries that would hide an error."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from functools import partial
from urllib.parse import quote, urlencode

from e2e.clients.programs import PROGRAMS
from e2e.support.writers import EVERY_S, INSERT, Writers
from kube_flask.chaos.clients.postgres import Endpoint, Login
from kube_flask.synth.client_options import JDBC_OPTIONS, LIBPQ_OPTIONS

__all__ = ["missing", "secret_variables", "start"]

ENTRY_POINTS = {
    "Django": "sessions.py",
    "SQLAlchemy": "sessions.py",
    "Spring, and JDBC": "Sessions",
    "Node": "sessions.mjs",
}
"""The program to start instead of the example's default one, keyed by the heading in docs/how-to/connect.md."""
DONE = "done\n"


def missing() -> list[str]:
    """Return the tools that this machine lacks."""
    psql = [] if shutil.which("psql") else ["psql"]
    return psql + [tool for heading in ENTRY_POINTS for tool in PROGRAMS[heading].missing]


def start(writers: Writers, endpoints: Sequence[Endpoint], login: Login, sessions: int) -> None:
    """Install the clients and start `sessions` writing sessions, split evenly among clients and endpoints."""
    many = sessions // (len(endpoints) * (len(ENTRY_POINTS) + 1))
    prepared = {heading: PROGRAMS[heading].prepare() for heading in ENTRY_POINTS}
    for number, endpoint in enumerate(endpoints):
        variables = {**os.environ, **secret_variables(endpoint, login)}
        psqls = [partial(_write_with_psql, _psql(writers, variables)) for _ in range(many)]
        writers.start(f"psql-{number}", psqls, EVERY_S)
        for heading, (folder, command) in prepared.items():
            name = f"{folder.name}-{number}"
            parameters = {"NAME": name, "SESSIONS": str(many), "EVERY_S": str(EVERY_S), "INSERT": INSERT}
            program = subprocess.Popen(
                [*command[:-1], ENTRY_POINTS[heading]],
                cwd=folder,
                env={**variables, **PROGRAMS[heading].environment, **parameters},
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
            )
            writers.follow(name, many, program)


def secret_variables(endpoint: Endpoint, login: Login) -> dict[str, str]:
    """Return the variables of a role's Secret, with every address pointing to `endpoint`."""
    password, address = quote(login.password, safe=""), f"{endpoint.host}:{endpoint.port}/{login.database}"
    uri, jdbc_options = f"postgresql://{login.user}:{password}@{address}", urlencode(JDBC_OPTIONS)
    urls = {"DATABASE_URL": uri, "LIBPQ_URL": f"{uri}?{urlencode(LIBPQ_OPTIONS)}"}
    return {
        "PGHOST": endpoint.host,
        "PGPORT": str(endpoint.port),
        "PGDATABASE": login.database,
        "PGUSER": login.user,
        "PGPASSWORD": login.password,
        "PGSSLMODE": "require",
        "JDBC_URL_POOLED": f"jdbc:postgresql://{address}?{jdbc_options}&user={login.user}&password={password}",
        **{name + suffix: url for name, url in urls.items() for suffix in ("", "_RO", "_POOLED")},
    }


def _psql(writers: Writers, variables: Mapping[str, str]) -> subprocess.Popen[str]:
    """Start psql. Without a terminal, it exits when its session closes instead of reconnecting."""
    psql = subprocess.Popen(
        ["psql", "--no-psqlrc", "--quiet", "--set=ON_ERROR_STOP=1"],
        env=variables,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )
    writers.callback(psql.communicate)
    writers.callback(psql.kill)
    return psql


def _write_with_psql(psql: subprocess.Popen[str], row: str) -> None:
    """Write a row through a running psql. Raises OSError with psql's output if that fails."""
    assert psql.stdin
    assert psql.stdout
    insert = INSERT % f"'{row}'"
    print(f"BEGIN;\n{insert};\nCOMMIT;\n\\echo {DONE}", file=psql.stdin, flush=True)
    if (output := psql.stdout.readline()) != DONE:
        raise OSError(output or "psql has exited")
