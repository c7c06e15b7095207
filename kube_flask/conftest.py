"""A local PostgreSQL that the on-call commands reach as they reach a pod."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import psycopg2.extensions
import pytest

from ha.tests.local_postgres import BINARIES, Postgres, local_postgres
from kube_flask.__main__ import main
from kube_flask.commands.sessions import command as sessions
from kube_flask.installation import installation
from kube_flask.installation.installation import Installation
from kube_flask.installation.pods import Pod

EXEC_HERE = ("sh", "-c", 'while [ "$1" != -- ]; do shift; done; shift; exec "$@"', "kubectl")
"""Stands in for `kubectl exec`: it runs the program on this machine."""
Connect = Callable[..., psycopg2.extensions.connection]


def pod_for(server: Postgres, name: str = "postgres-0") -> Pod:
    """Return a pod whose PostgreSQL is this server."""
    path = f"PATH={BINARIES[-1].parent}:{os.environ['PATH']}"
    return Pod(name, ("env", path, *EXEC_HERE), port=server.port, socket_folder=server.folder)


@pytest.fixture(scope="module")
def server(new_database: Callable[[Path], None]) -> Iterator[Postgres]:
    with local_postgres(new_database, "max_connections=20", "max_prepared_transactions=2") as found:
        found.query("CREATE DATABASE repmgr")
        for role in ("shop", "monitor"):
            found.query(f"CREATE ROLE {role} LOGIN PASSWORD 'pw'")
        found.query("ALTER ROLE postgres PASSWORD 'pw'; CREATE TABLE orders AS SELECT 1 AS id")
        found.query("GRANT ALL ON orders TO shop")
        yield found


@pytest.fixture
def connect(server: Postgres) -> Iterator[Connect]:
    """Opens a client's session over TCP. The sessions have exited when the next test begins."""
    with ExitStack() as stack:

        def open_session(user: str = "shop", dbname: str = "postgres") -> psycopg2.extensions.connection:
            session = stack.enter_context(closing(server.log_in(user, "pw", dbname)))
            session.autocommit = True
            return session

        with closing(server.connect()) as admin:
            yield open_session
            # Signal all sessions first, because waiting for one takes 0.1 s.
            for wait_ms in (0, 5000):
                terminate = "SELECT pg_terminate_backend(pid, %s) FROM pg_stat_activity WHERE client_port > 0"
                admin.cursor().execute(terminate, (wait_ms,))


@pytest.fixture
def installed(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Callable[..., None]:
    """Makes the commands find an installation that is reached with the given kubectl."""

    def install(*kubectl: str) -> None:
        monkeypatch.chdir(tmp_path)
        monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
        monkeypatch.setattr(installation, "find", lambda *_: Installation(kubectl, "shop", "test"))

    return install


@pytest.fixture
def run_sessions(
    server: Postgres,
    installed: Callable[..., None],
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> Callable[..., tuple[int, str]]:
    """Runs `kube-flask sessions` against the server, and returns the exit code and the output."""
    installed("false")
    monkeypatch.setattr(sessions, "list_pods", lambda _: [pod_for(server)])

    def run(*arguments: str) -> tuple[int, str]:
        return main(["sessions", *arguments]), "".join(capsys.readouterr())

    return run
