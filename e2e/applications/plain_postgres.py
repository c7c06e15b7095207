"""Runs an application on a plain PostgreSQL that is restarted, in containers that have only a loopback interface."""

import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager

from e2e.applications.attempts import Outcome, Writer
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES

__all__ = ["restart_under"]

START = """
initdb --locale=C --encoding=UTF8 --no-sync
echo "unix_socket_directories = '/tmp'" >> "$PGDATA/postgresql.conf"
pg_ctl --log=/tmp/log start
createuser application
createdb --owner=application application
exec sleep 3600
"""
SERVER = "--env=PGDATA=/tmp/data", "--env=PGHOST=/tmp", "--network=none", "--init", "--entrypoint=sh"
LOGIN = "DB_HOST=127.0.0.1", "DB_NAME=application", "DB_USER=application", "DB_PASSWORD=unused"


def _docker(*arguments: str) -> str:
    return subprocess.check_output(
        ["docker", *arguments], stderr=subprocess.STDOUT, text=True, timeout=DEADLINES.api_call
    ).strip()


@contextmanager
def _container(*arguments: str) -> Iterator[str]:
    name = _docker("run", "--detach", *arguments).split()[-1]
    try:
        yield name
    finally:
        _docker("rm", "--force", name)


def restart_under(application: str, image: str, postgres_image: str) -> Outcome:
    """Return what a restart with crash recovery costs the application."""
    with _container(*SERVER, postgres_image, "-ec", START) as server:

        def sql(query: str) -> str:
            return _docker("exec", server, "psql", "--dbname=application", "-qAtc", query)

        eventually(lambda: sql("SELECT 1"), bool, within=DEADLINES.served)
        options = f"--network=container:{server}", *(f"--env={one}" for one in LOGIN)
        with _container(*options, image, application) as client:
            writer = Writer(application, lambda: _docker("logs", client))
            writer.wait_steady(DEADLINES.healthy)
            began = time.time()
            _docker("exec", server, "pg_ctl", "--log=/tmp/log", "--mode=immediate", "restart")
            writer.wait_steady()
            writer.assert_nothing_lost(sql)
            return writer.since(began)
