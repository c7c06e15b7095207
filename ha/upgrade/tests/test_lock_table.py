"""The check for an upgrade dumps the schema of the serving primary, which must not fill the lock table."""

import subprocess

import pytest

from ha.tests.local_postgres import BINARIES, local_postgres
from ha.upgrade import checks
from ha.upgrade.tests.conftest import Queries

pytestmark = pytest.mark.full


def test_too_many_tables_are_refused_before_the_dump(new_database):
    with local_postgres(new_database, "max_locks_per_transaction=10", "max_connections=10") as postgres:

        def create(numbers):
            postgres.query("".join(f"BEGIN; CREATE TABLE t{one} (); COMMIT;" for one in numbers))

        def dump():
            where = f"--host={postgres.folder}", f"--port={postgres.port}", "--username=postgres"
            command = [BINARIES[-1].with_name("pg_dump"), *where, "--schema-only", "postgres"]
            return subprocess.run(command, capture_output=True, text=True, check=False).stderr

        create(range(100))
        assert (checks.database_problems(Queries(postgres)), dump()) == ([], "")
        create(range(100, 2000))
        [problem] = checks.database_problems(Queries(postgres))
        assert problem.endswith("raise max_locks_per_transaction to 200 or more")
        assert "out of shared memory" in dump()
