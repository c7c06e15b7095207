"""Runs a suite beside the primary: some of its tests have the server read their files, and load their library."""

from __future__ import annotations

import json
import re
import shlex
import subprocess
import tarfile
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from io import BytesIO
from pathlib import Path

__all__ = ["ISOLATION", "REGRESSION", "Outcome", "Runner", "Suite", "runner"]

FOLDER = "/var/lib/postgresql/suites"
PROGRAMS = "/usr/lib/postgresql/17/lib/pgxs/src/test"
LAUNCHER = """#!/bin/sh
grep -qxF "${PGAPPNAME#*/}" pooled || exec "$@"
PGPORT=6432 PGUSER=deputy exec "$@"
"""
"""Starts each test; the runner has put its name into the variable."""
DEPUTY = """
DROP ROLE IF EXISTS deputy;
CREATE ROLE deputy LOGIN PASSWORD '{}' IN ROLE postgres;
ALTER ROLE deputy SET role = postgres
"""
"""The pooled port lets no superuser in. This role is none, and acts as one."""
RUN_S, STEP_S = 1200, 10
"""For a suite, and for what one of its tests waits for: isolationtester cancels a step after twice that."""
AT_ONCE = 4
DATABASE = """
CREATE DATABASE {name} TEMPLATE template0 ENCODING 'UTF8' LOCALE 'C';
SELECT format('ALTER DATABASE {name} SET %I = %L', name, CASE WHEN name ~ '^lc_' THEN 'C' ELSE boot_val END)
FROM pg_settings
WHERE name ~ '^lc_' OR category ~ '^Query Tuning|Memory$' AND context = 'user' AND name <> 'jit' \\gexec
ALTER DATABASE {name} SET compute_query_id = regress;
"""
"""The expected plans are those of PostgreSQL's defaults, and have no identifier for pg_stat_statements."""
TIDY = r"""
SELECT format('DROP DATABASE %I WITH (FORCE)', datname) FROM pg_database
WHERE datname ~ '^(isolation_)?regression' \gexec
SELECT format('DROP TABLESPACE %I', spcname) FROM pg_tablespace WHERE spcname ~ '^regress_' \gexec
SELECT format('DROP OWNED BY %I', rolname) FROM pg_roles WHERE rolname ~ '^regress_' \gexec
SELECT 'DROP ROLE ' || string_agg(quote_ident(rolname), ', ') FROM pg_roles WHERE rolname ~ '^regress_' \gexec
"""


@dataclass(frozen=True)
class Suite:
    """One of the two, as it lies in src/test."""

    folder: str
    program: str
    schedule: str
    database: str
    scripts: str
    """Their paths, with a test's name as the group."""


REGRESSION = Suite("regress", "pg_regress", "parallel_schedule", "regression", r"/regress/sql/(.+)\.sql$")
ISOLATION = Suite(
    "isolation", "pg_isolation_regress", "isolation_schedule", "isolation_regression", r"/specs/(.+)\.spec$"
)


@dataclass(frozen=True)
class Outcome:
    """ran: all tests. diffs: of those whose output is not the expected one."""

    ran: list[str]
    diffs: dict[str, str]


@dataclass
class Runner:
    """enter: the command before one that is to run in the primary's container. archive: both suites, as tar.

    password: the superuser's.
    """

    enter: Sequence[str]
    archive: bytes = field(repr=False)
    password: str = field(repr=False)

    def shell(self, script: str, given: bytes = b"") -> str:
        """Raises AssertionError, and subprocess.TimeoutExpired."""
        command = [*self.enter, "sh", "-ec", script]
        done = subprocess.run(command, input=given, capture_output=True, timeout=RUN_S + 60, check=False)
        assert done.returncode == 0, (done.stdout[-2000:] + done.stderr).decode(errors="replace")
        return done.stdout.decode(errors="replace")

    def sql(self, script: str, *options: str) -> str:
        """Run a script of psql as the superuser."""
        psql = "psql", "--host=/run/postgresql", "--username=postgres", "-qAtX", "--set=ON_ERROR_STOP=1"
        return self.shell(shlex.join([*psql, *options]), script.encode())

    def files(self, pattern: str) -> dict[str, str]:
        """Return the suites' files whose path matches, by the pattern's first group."""
        with tarfile.open(fileobj=BytesIO(self.archive)) as tar:
            found = {match[1]: tar.extractfile(one) for one in tar if (match := re.search(pattern, one.name))}
            return {name: file.read().decode(errors="replace") for name, file in found.items() if file}

    def run(self, suite: Suite, host: str, pooled: Collection[str] = ()) -> Outcome:
        """Run all its tests in a new database: those named `pooled` at port 6432 of this host, the others at 5432."""
        self.sql(TIDY + DATABASE.format(name=suite.database))
        if pooled and suite is ISOLATION:
            self._tell_sessions_by_name()
        folder = f"{FOLDER}/{suite.folder}"
        self.shell(f"cd {folder}; cat > launcher; chmod +x launcher", LAUNCHER.encode())
        self.shell(f"cat > {folder}/pooled", "\n".join(pooled).encode())
        command = shlex.join(
            [
                *("timeout", str(RUN_S), f"{PROGRAMS}/{suite.folder}/{suite.program}", "--use-existing"),
                *(f"--host={host}", "--port=5432", "--user=postgres", "--launcher=./launcher"),
                *(f"--dbname={suite.database}", f"--schedule={suite.schedule}", f"--dlpath={folder}"),
                f"--max-connections={AT_ONCE}",
            ]
        )
        variables = f"PGPASSWORD=$(cat) PG_TEST_TIMEOUT_DEFAULT={STEP_S}"
        if suite is ISOLATION:
            # One spec expects the words that libpq has for an ended connection without TLS.
            variables += " PGSSLMODE=disable"
        # It ends with 1 when a test differs.
        said = self.shell(f"cd {folder}; {variables} {command} || test $? = 1", self.password.encode())
        ran = re.findall(r"^(?:not )?ok +\d+ +[-+] (\S+)", said, re.MULTILINE)
        assert f"\n1..{len(ran)}\n" in said, said
        diffs = self.shell(f"cd {folder}; test ! -f regression.diffs || cat regression.diffs")
        parts = re.split(r"^diff .*/results/(\S+)\.out\n", diffs, flags=re.MULTILINE)
        failed = dict.fromkeys(re.findall(r"^not ok +\d+ +[-+] (\S+)", said, re.MULTILINE), "")
        return Outcome(ran, failed | dict(zip(parts[1::2], parts[2::2], strict=True)))

    def _tell_sessions_by_name(self) -> None:
        specs = self.files(ISOLATION.scripts)
        sessions = {
            name: re.findall(r'^\s*session\s+"?(\w+)', text, re.MULTILINE) for name, text in specs.items()
        }
        script = Path(__file__).with_name("blocked.sql").read_text()
        self.sql(script, f"--set=sessions={json.dumps(sessions)}", ISOLATION.database)


@contextmanager
def runner(enter: Sequence[str], archive: bytes, password: str) -> Iterator[Runner]:
    """Unpack the suites and make their role; in the end nothing is left of either."""
    found = Runner(enter, archive, password)
    found.shell(f"rm -rf {FOLDER}; mkdir {FOLDER}; tar -x -C {FOLDER}", archive)
    try:
        found.sql(DEPUTY.format(password.replace("'", "''")))
        yield found
    finally:
        found.sql(f"{TIDY} DROP ROLE IF EXISTS deputy")
        found.shell(f"rm -rf {FOLDER}")
