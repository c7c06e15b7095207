"""Runs a PostgreSQL test suite in the primary's container, because some tests make the server load their files."""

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
AS_ANOTHER_SUPERUSER = rf"""
cd {FOLDER}/regress
sed -i -E '/priv_role (TO|FROM)/s/BY CURRENT_(ROLE|USER)/BY postgres/' sql/privileges.sql expected/privileges.out
sed -i '/OWNED BY pg_class.relname/{{n;s/be in same schema/have same owner/}}' expected/sequence.out
"""
"""Adapts four statements that assume the bootstrap superuser, which cannot log in over the network."""
PROGRAMS = "/usr/lib/postgresql/{major}/lib/pgxs/src/test"
LAUNCHER = """#!/bin/sh
grep -qxF "${PGAPPNAME#*/}" pooled || exec "$@"
PGPORT=6432 PGUSER=deputy exec "$@"
"""
"""Wrapper that sends the tests listed in the file `pooled` to PgBouncer. PGAPPNAME contains the test's name."""
ROLES = """
DROP ROLE IF EXISTS deputy, suite_owner;
CREATE ROLE suite_owner LOGIN SUPERUSER CREATEDB CREATEROLE REPLICATION BYPASSRLS PASSWORD '{0}';
CREATE ROLE deputy LOGIN PASSWORD '{0}' IN ROLE suite_owner;
ALTER ROLE deputy SET role = suite_owner
"""
"""`postgres` cannot log in over the network. PgBouncer rejects superusers, so `deputy` becomes one after its login."""
RUN_S, STEP_S = 1200, 10
"""Timeouts for a suite and for one wait in a test. isolationtester cancels a step after twice STEP_S."""
CONCURRENCY = 4
DATABASE = """
CREATE DATABASE {name} OWNER suite_owner TEMPLATE template0 ENCODING 'UTF8' LOCALE 'C';
SELECT format('ALTER DATABASE {name} SET %I = %L', name, CASE WHEN name ~ '^lc_' THEN 'C' ELSE boot_val END)
FROM pg_settings
WHERE name ~ '^lc_' OR category ~ '^Query Tuning|Memory$' AND context = 'user' AND name <> 'jit' \\gexec
ALTER DATABASE {name} SET compute_query_id = regress;
"""
"""Creates the test database. The expected plans assume default planner settings and no query identifiers."""
CLEAN_UP = r"""
SELECT format('DROP DATABASE %I WITH (FORCE)', datname) FROM pg_database
WHERE datname ~ '^(isolation_)?regression' \gexec
SELECT format('DROP TABLESPACE %I', spcname) FROM pg_tablespace WHERE spcname ~ '^regress_' \gexec
SELECT format('DROP OWNED BY %I', rolname) FROM pg_roles WHERE rolname ~ '^regress_' \gexec
SELECT 'DROP ROLE ' || string_agg(quote_ident(rolname), ', ') FROM pg_roles WHERE rolname ~ '^regress_' \gexec
"""


@dataclass(frozen=True)
class Suite:
    """The regression or the isolation suite, as laid out in PostgreSQL's src/test."""

    folder: str
    program: str
    schedule: str
    database: str
    scripts: str
    """A pattern for the paths of the test scripts. Its group captures the test's name."""


REGRESSION = Suite("regress", "pg_regress", "parallel_schedule", "regression", r"/regress/sql/(.+)\.sql$")
ISOLATION = Suite(
    "isolation", "pg_isolation_regress", "isolation_schedule", "isolation_regression", r"/specs/(.+)\.spec$"
)


@dataclass(frozen=True)
class Outcome:
    """The result of a suite: `ran` lists all tests, and `diffs` has the diff of each failed test."""

    ran: list[str]
    diffs: dict[str, str]


@dataclass
class Runner:
    """Runs commands and suites in the primary's container.

    `enter` is the command prefix for that container, `major` its version of PostgreSQL, `archive` a tar file of both
    suites, and `password` that of the suites' roles.
    """

    enter: Sequence[str]
    major: int
    archive: bytes = field(repr=False)
    password: str = field(repr=False)

    def shell(self, script: str, stdin: bytes = b"") -> str:
        """Run a shell script and return its output. Raises AssertionError or subprocess.TimeoutExpired."""
        command = [*self.enter, "sh", "-ec", script]
        done = subprocess.run(command, input=stdin, capture_output=True, timeout=RUN_S + 60, check=False)
        assert done.returncode == 0, (done.stdout[-2000:] + done.stderr).decode(errors="replace")
        return done.stdout.decode(errors="replace")

    def sql(self, script: str, *options: str) -> str:
        """Run a psql script as the superuser."""
        psql = "psql", "--host=/run/postgresql", "--username=postgres", "-qAtX", "--set=ON_ERROR_STOP=1"
        return self.shell(shlex.join([*psql, *options]), script.encode())

    def files(self, pattern: str) -> dict[str, str]:
        """Return the archive's files whose path matches `pattern`, keyed by its first group."""
        with tarfile.open(fileobj=BytesIO(self.archive)) as tar:
            found = {match[1]: tar.extractfile(one) for one in tar if (match := re.search(pattern, one.name))}
            return {name: file.read().decode(errors="replace") for name, file in found.items() if file}

    def run(self, suite: Suite, host: str, pooled: Collection[str] = ()) -> Outcome:
        """Run a suite in a new database on `host`. Tests listed in `pooled` use port 6432, the others 5432."""
        self.sql(CLEAN_UP + DATABASE.format(name=suite.database))
        if pooled and suite is ISOLATION:
            self._identify_sessions_by_name()
        folder = f"{FOLDER}/{suite.folder}"
        self.shell(f"cd {folder}; cat > launcher; chmod +x launcher", LAUNCHER.encode())
        self.shell(f"cat > {folder}/pooled", "\n".join(pooled).encode())
        programs = PROGRAMS.format(major=self.major)
        command = shlex.join(
            [
                *("timeout", str(RUN_S), f"{programs}/{suite.folder}/{suite.program}", "--use-existing"),
                *(f"--host={host}", "--port=5432", "--user=suite_owner", "--launcher=./launcher"),
                *(f"--dbname={suite.database}", f"--schedule={suite.schedule}", f"--dlpath={folder}"),
                f"--max-connections={CONCURRENCY}",
            ]
        )
        variables = f"PGPASSWORD=$(cat) PG_TEST_TIMEOUT_DEFAULT={STEP_S}"
        if suite is ISOLATION:
            # One test expects the message that libpq gives when a connection without TLS closes.
            closed = "/^server closed the connection unexpectedly$/,+2c SSL connection has been closed unexpectedly"
            self.shell(f"sed -i '{closed}' {folder}/expected/temp-schema-cleanup.out")
        # The test runner exits with 1 when a test's output differs.
        output = self.shell(f"cd {folder}; {variables} {command} || test $? = 1", self.password.encode())
        ran = re.findall(r"^(?:not )?ok +\d+ +[-+] (\S+)", output, re.MULTILINE)
        assert f"\n1..{len(ran)}\n" in output, output
        diffs = self.shell(f"cd {folder}; test ! -f regression.diffs || cat regression.diffs")
        parts = re.split(r"^diff .*/results/(\S+)\.out\n", diffs, flags=re.MULTILINE)
        failed = dict.fromkeys(re.findall(r"^not ok +\d+ +[-+] (\S+)", output, re.MULTILINE), "")
        return Outcome(ran, failed | dict(zip(parts[1::2], parts[2::2], strict=True)))

    def _identify_sessions_by_name(self) -> None:
        specs = self.files(ISOLATION.scripts)
        sessions = {
            name: re.findall(r'^\s*session\s+"?(\w+)', text, re.MULTILINE) for name, text in specs.items()
        }
        script = Path(__file__).with_name("blocked.sql").read_text()
        self.sql(script, f"--set=sessions={json.dumps(sessions)}", ISOLATION.database)


@contextmanager
def runner(enter: Sequence[str], major: int, archive: bytes, password: str) -> Iterator[Runner]:
    """Unpack the suites and create their roles. Both are removed on exit."""
    found = Runner(enter, major, archive, password)
    found.shell(f"rm -rf {FOLDER}; mkdir {FOLDER}; tar -x -C {FOLDER}", archive)
    found.shell(AS_ANOTHER_SUPERUSER)
    try:
        found.sql(ROLES.format(password.replace("'", "''")))
        yield found
    finally:
        found.sql(f"{CLEAN_UP} DROP ROLE IF EXISTS deputy, suite_owner")
        found.shell(f"rm -rf {FOLDER}")
