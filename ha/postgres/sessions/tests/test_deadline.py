"""A statement on another instance ends at its deadline, even if the backend is frozen."""

from __future__ import annotations

import os
import signal
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import psycopg2
import psycopg2.errors
import psycopg2.extensions
import pytest

from ha.base.settings import Settings
from ha.postgres import replication
from ha.postgres.limits.standby_queries import TableLocks
from ha.tests.local_postgres import Postgres


@pytest.fixture
def connect(
    settings: Settings, postgres: Postgres, monkeypatch: pytest.MonkeyPatch
) -> Callable[[float], psycopg2.extensions.connection]:
    """The real `connect_to`, without the options that only PostgreSQL 17 knows."""
    dsn = f"host={postgres.folder} port={postgres.port} user=postgres"
    monkeypatch.setattr(replication, "conninfo", lambda *_, **__: dsn)
    monkeypatch.setattr(replication, "options", lambda **_: "")
    monkeypatch.setattr(replication, "GRACE_S", 0.0)
    return lambda timeout_s: replication.connect_to(settings, settings.peers[0], timeout_s, "postgres")


def test_a_frozen_backend_does_not_block_the_agent(
    connect: Callable[[float], psycopg2.extensions.connection],
) -> None:
    with closing(connect(0.2)) as session, ThreadPoolExecutor(1) as pool:
        backend = session.info.backend_pid
        os.kill(backend, signal.SIGSTOP)
        try:
            with pytest.raises(psycopg2.OperationalError, match=r"did not answer within 0\.2 s"):
                pool.submit(TableLocks, session).result(10)
        finally:
            os.kill(backend, signal.SIGCONT)
        assert session.closed


def test_answers_and_errors_pass_through(connect: Callable[[float], psycopg2.extensions.connection]) -> None:
    with closing(connect(60)) as session, session.cursor() as cursor:
        with pytest.raises(psycopg2.errors.DivisionByZero):
            cursor.execute("SELECT 1 / 0")
        cursor.execute("SELECT %s", (7,))
        assert cursor.fetchall() == [(7,)]
