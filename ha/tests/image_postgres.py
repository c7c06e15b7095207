"""Run the PostgreSQL of kube-flask's image, for tests that need a newer version than the machine may have."""

from __future__ import annotations

import secrets
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

import psycopg2
import psycopg2.extensions

from ha.tests.image_programs import newest_image
from ha.tests.local_postgres import Postgres

START_S, LIFETIME_S = 120, 900
SCRIPT = f"""
PATH=$(ls -d /usr/lib/postgresql/*/bin | tail -1):$PATH
initdb -D /tmp/data --no-sync --locale=C.utf8 --username=postgres --auth=scram-sha-256 --pwfile=<(echo "$0")
echo 'host all all all scram-sha-256' >> /tmp/data/pg_hba.conf
exec timeout {LIFETIME_S} postgres -D /tmp/data -c fsync=off -c listen_addresses='*' -k /tmp
"""


@dataclass(frozen=True)
class InContainer(Postgres):
    """A server whose superuser logs in over loopback."""

    password: str

    def connect(self, dbname: str = "postgres") -> psycopg2.extensions.connection:
        found = self.log_in("postgres", self.password, dbname)
        found.autocommit = True
        return found


def _docker(*arguments: str) -> str:
    return subprocess.run(
        ["docker", *arguments], check=True, stdout=subprocess.PIPE, text=True
    ).stdout.strip()


@contextmanager
def image_postgres() -> Iterator[Postgres]:
    """Run a server from the newest image of the default major version, or skip the test if there is none."""
    image = newest_image("postgres")
    password = secrets.token_hex(16)
    options = (
        "--detach",
        "--rm",
        "--user=999",
        "--tmpfs=/tmp",
        "--publish=127.0.0.1::5432",
        "--entrypoint=bash",
    )
    container = _docker("run", *options, image, "-ec", SCRIPT, password)
    try:
        found = InContainer(Path(), int(_docker("port", container, "5432").rpartition(":")[2]), password)
        deadline = time.monotonic() + START_S
        while time.monotonic() < deadline:
            with suppress(psycopg2.OperationalError):
                found.connect().close()
                break
            time.sleep(0.2)
        yield found
    finally:
        _docker("rm", "--force", container)
