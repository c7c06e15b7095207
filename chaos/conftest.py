"""Fixtures that start a local PostgreSQL server. Tests that need it are skipped if PostgreSQL is not installed."""

import socket
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

import psycopg2
import psycopg2.errors
import pytest
from hypothesis import HealthCheck, settings
from psycopg2.extensions import connection

from ha.tests.certificates import turn_on_tls
from ha.tests.local_postgres import BINARIES, local_postgres
from kube_flask.chaos.clients.ledger import prepare, rows
from kube_flask.chaos.clients.postgres import Endpoint, Login, alive, parameters
from kube_flask.chaos.targets.clients import FOLDER
from kube_flask.chaos.targets.clients_in_pod import ROOT
from kube_flask.chaos.targets.dsn import DsnTarget

Aim = Callable[..., DsnTarget]

# Hypothesis must not fail a test because the machine is slow.
ANY_SPEED = {"deadline": None, "suppress_health_check": [HealthCheck.too_slow]}
settings.register_profile("quick", max_examples=10, derandomize=True, **ANY_SPEED)
settings.register_profile("deep", max_examples=500, **ANY_SPEED)
settings.load_profile("quick")

OPTIONS = (
    "cluster_name=here",
    "max_connections=200",
    "max_prepared_transactions=5",
    # No such standby exists, so commits block forever for every role but `todo`, which commits locally.
    "synchronous_standby_names=nobody",
)
TRUSTED = "local all all trust\nhost all all 127.0.0.1/32 trust\n"
ROLES = """
SET synchronous_commit = local;
CREATE ROLE todo LOGIN SUPERUSER;
ALTER ROLE todo SET synchronous_commit = local;
CREATE ROLE waits LOGIN SUPERUSER;
CREATE ROLE reader LOGIN SUPERUSER;
ALTER ROLE reader SET default_transaction_read_only = on;
"""


@dataclass(frozen=True)
class Postgres:
    """A running server. The role `todo` works normally, and commits of the role `waits` block forever."""

    endpoint: Endpoint
    login: Login
    _open: dict[tuple[str, str], connection] = field(default_factory=dict, repr=False)
    """Cached connections by user and database, because connecting takes longer than most queries."""

    def as_user(self, user: str) -> Login:
        return replace(self.login, user=user)

    def query(self, statement: str, *values: object) -> list[tuple[object, ...]]:
        key = (self.login.user, self.login.database)
        if key not in self._open or not alive(self._open[key]):
            self._open[key] = psycopg2.connect(**parameters([self.endpoint], self.login))
            self._open[key].autocommit = True
        with self._open[key].cursor() as cursor:
            cursor.execute(statement, values or None)
            return cursor.fetchall() if cursor.description else []

    def stored(self, run: str) -> list[str]:
        return sorted(value for chunk in rows([self.endpoint], self.login, run) for value in chunk)


@pytest.fixture(scope="session")
def postgres(new_database: Callable[[Path], None]) -> Iterator[Postgres]:
    def without_passwords(data: Path) -> None:
        new_database(data)
        (data / "pg_hba.conf").write_text(TRUSTED)

    with local_postgres(without_passwords, *OPTIONS) as server:
        server.query(ROLES)
        turn_on_tls(server)
        # The tests' proxies read the protocol.
        login = Login("todo", "", "postgres", "tests", {"sslmode": "disable"})
        found = Postgres(Endpoint("127.0.0.1", server.port), login)
        prepare([found.endpoint], found.login)
        yield found


@pytest.fixture
def passwords(postgres: Postgres, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Create a password folder like the one mounted in the GKE clients' pod, and the matching database and role."""
    with suppress(psycopg2.errors.DuplicateDatabase, psycopg2.errors.DuplicateObject):
        postgres.query("CREATE DATABASE todo")
        postgres.query("CREATE ROLE monitor LOGIN SUPERUSER")
    for user in ("todo", "monitor"):
        (tmp_path / f"{user}-password").write_text("unused\n")
    monkeypatch.setenv(FOLDER, str(tmp_path))
    monkeypatch.setenv(ROOT, str(tmp_path / "work"))
    return tmp_path


@pytest.fixture
def hurried(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten a run's waits and poll intervals."""
    monkeypatch.setattr("kube_flask.chaos.run.STEADY_S", 0.2)
    monkeypatch.setattr("kube_flask.chaos.run.POLL_S", 0.05)
    monkeypatch.setattr("kube_flask.chaos.observers.watch.HEALTH_S", 0.1)
    monkeypatch.setattr("kube_flask.chaos.targets.gke.clients.SYNC_S", 0.5)
    # Other tests may keep the machine busy. A late load generator must not invalidate these runs.
    monkeypatch.setattr("kube_flask.chaos.checkers.gaps.LATE_S", 10.0)


@pytest.fixture
def silent() -> Iterator[int]:
    """Return a loopback port that accepts connections and never responds."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        yield listener.getsockname()[1]


@pytest.fixture
def dsn(postgres: Postgres) -> str:
    return f"postgresql://todo@127.0.0.1:{postgres.endpoint.port}/postgres"


@pytest.fixture
def aim(dsn: str) -> Aim:
    """Return a factory for a DsnTarget with the given inject and heal commands."""
    return lambda inject=None, heal=None: DsnTarget(dsn, inject=inject, heal=heal)


@pytest.fixture
def psql(dsn: str) -> str:
    return f"{BINARIES[-1].parent}/psql -Atq {dsn}"
