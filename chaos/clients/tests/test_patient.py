"""The patient client against a real server."""

import asyncio
from collections.abc import Callable, Iterator
from dataclasses import replace

import pytest

from chaos.conftest import Postgres
from kube_flask.chaos.clients.patient import SESSIONS, PatientLedger, PatientLogins
from kube_flask.chaos.events import LOGIN_FAILED, SESSION_ENDED, Attempt
from kube_flask.chaos.observers.recorder import DEADLINE

NAME = "patient-test"
Make = Callable[..., PatientLedger]


@pytest.fixture
def client(postgres: Postgres) -> Iterator[Make]:
    made: list[PatientLedger] = []

    def make(user: str = "todo", timeout_s: float = 20) -> PatientLedger:
        login = replace(postgres.as_user(user), application_name=NAME)
        made.append(PatientLedger("w", 1, [postgres.endpoint], login, timeout_s))
        asyncio.run(made[-1].prepare())
        return made[-1]

    yield make
    made[-1].close()
    terminate(postgres)


def terminate(postgres: Postgres) -> None:
    postgres.query("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = %s", NAME)
    while postgres.query("SELECT FROM pg_stat_activity WHERE application_name = %s", NAME):
        pass


def write(workload: PatientLedger, number: int) -> Attempt:
    task = workload.task("patient", number)
    assert task
    assert workload.task("patient", number) is None, "one write at a time"
    attempt = asyncio.run(task.start())
    workload.done(task, attempt)
    return attempt


def test_each_session_that_the_server_closed_is_reported_once(postgres: Postgres, client: Make) -> None:
    workload = client()
    terminate(postgres)
    attempts = [write(workload, number) for number in range(3 * SESSIONS)]
    assert sum(attempt.error.startswith(SESSION_ENDED) for attempt in attempts) == SESSIONS
    assert {attempt.outcome for attempt in attempts[-SESSIONS:]} == {"ok"}


def test_a_client_timeout_is_not_reported_as_a_closed_session(postgres: Postgres, client: Make) -> None:
    postgres.query("BEGIN; LOCK chaos_ledger")
    try:
        assert write(client("todo", timeout_s=0.1), 100).error == DEADLINE
    finally:
        postgres.query("ROLLBACK")


def test_an_sql_error_is_not_reported_as_a_closed_session(client: Make) -> None:
    assert write(client("reader"), 200).error.startswith("25006")


def test_a_client_that_logs_in_for_each_write_reports_a_failed_login(postgres: Postgres) -> None:
    postgres.query("CREATE ROLE visitor LOGIN SUPERUSER; ALTER ROLE visitor SET synchronous_commit = local")
    workload = PatientLogins("w", 1, [postgres.endpoint], postgres.as_user("visitor"), sessions=1)
    assert write(workload, 300).outcome == "ok"
    postgres.query("DROP ROLE visitor")
    assert write(workload, 301).error.startswith(LOGIN_FAILED)
