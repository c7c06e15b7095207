"""A local PostgreSQL that the on-call commands reach as they reach a pod."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import psycopg2.extensions
import pytest

from ha.module.tests.servers import USER
from ha.module.tests.servers import _installed as installed_major
from ha.tests.local_postgres import BINARIES, Postgres, local_postgres
from kube_flask.__main__ import main
from kube_flask.commands.sessions import command as sessions
from kube_flask.installation import installation, superuser
from kube_flask.installation.installation import Installation
from kube_flask.installation.pods import Pod
from kube_flask.synth.settings import versions

EXEC_HERE = ("sh", "-c", 'while [ "$1" != -- ]; do shift; done; shift; exec "$@"', "kubectl")
"""Stands in for `kubectl exec`: it runs the program on this machine."""
SINCE_17 = (
    (superuser.FOR_LOGIN, "transaction_timeout"),
    (superuser.PINNED, "transaction_timeout"),
    (superuser.PINNED, "event_triggers"),
)
VALUES_SINCE_17 = tuple(pinned[name] for pinned, name in SINCE_17)
Connect = Callable[..., psycopg2.extensions.connection]


def pod_for(server: Postgres, name: str = "postgres-0", binaries: Path | None = None) -> Pod:
    """Return a pod whose PostgreSQL is this server, and whose `python3` has the package `ha`."""
    path = f"PATH={binaries or BINARIES[-1].parent}:{Path(sys.executable).parent}:{os.environ['PATH']}"
    kubectl = "env", path, f"PYTHONPATH={Path(__file__).parents[1]}", *EXEC_HERE
    return Pod(name, kubectl, port=server.port, socket_folder=server.folder)


@pytest.fixture(scope="session", autouse=True)
def parameters_of_local_version() -> Iterator[None]:
    """Pins no parameter that this machine's PostgreSQL lacks, because that would refuse the login."""
    with pytest.MonkeyPatch.context() as patch:
        if BINARIES and int(BINARIES[-1].parts[-3]) < 17:
            for pinned, name in SINCE_17:
                patch.delitem(pinned, name)
        yield


@pytest.fixture(scope="module")
def supported_pod() -> Iterator[tuple[Postgres, Pod]]:
    """A server of the default major version with the database `shop`, which that role owns, and its pod."""
    binaries = installed_major(versions.DEFAULT) / "bin"

    def initdb(data: Path) -> None:
        logins = "--username=postgres", "--auth-local=trust", "--auth-host=scram-sha-256"
        command = [binaries / "initdb", "--no-sync", "--locale=C.utf8", *logins, data]
        subprocess.run(command, user=USER, cwd="/", check=True, stdout=subprocess.DEVNULL)

    with (
        pytest.MonkeyPatch.context() as patch,
        local_postgres(initdb, program=binaries / "postgres") as found,
    ):
        for (pinned, name), value in zip(SINCE_17, VALUES_SINCE_17, strict=True):
            patch.setitem(pinned, name, value)
        for statement in (
            "CREATE DATABASE repmgr",
            "CREATE ROLE shop LOGIN",
            "CREATE DATABASE shop OWNER shop",
        ):
            found.query(statement)
        yield found, pod_for(found, binaries=binaries)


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
        monkeypatch.setattr(installation, "find", lambda *_, **__: Installation(kubectl, "shop", "test"))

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
