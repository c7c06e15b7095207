"""The login faults against a real server."""

from dataclasses import replace

import pytest

from chaos.conftest import Postgres
from kube_flask.chaos.clients.postgres import parameters
from kube_flask.chaos.experiment import KIND_ONLY, NEED_LOOP_DEVICES
from kube_flask.chaos.faults.control import FaultError
from kube_flask.chaos.faults.disks import DISK_FAULTS
from kube_flask.chaos.faults.logins import LOGIN_FAULTS, LoginStorm, SlowLogins
from kube_flask.chaos.faults.name_servers import DNS_FAULTS
from kube_flask.chaos.faults.pages import PAGE_FAULTS
from kube_flask.chaos.observers.sql import Line, QueryFailed
from kube_flask.chaos.target import wait_until

SESSIONS = "SELECT sessions FROM pg_stat_database WHERE datname = current_database()"


def test_other_targets_refuse_exactly_the_disk_login_and_page_faults() -> None:
    assert (set(DISK_FAULTS), {*DISK_FAULTS, *LOGIN_FAULTS, *PAGE_FAULTS, *DNS_FAULTS}) == (
        NEED_LOOP_DEVICES,
        KIND_ONLY,
    )


def test_new_logins_wait_and_open_sessions_do_not(postgres: Postgres) -> None:
    postgres.query("SELECT 1")
    fault = SlowLogins(parameters([postgres.endpoint], postgres.login))
    fault.heal()
    try:
        fault.inject()
        with (
            Line(postgres.endpoint, postgres.login, 0.3) as line,
            pytest.raises(QueryFailed, match="no answer"),
        ):
            line.query("SELECT 1")
        assert postgres.query("SELECT 1") == [(1,)]
    finally:
        fault.heal()
    with Line(postgres.endpoint, postgres.login, 20) as line:
        assert line.query("SELECT 1") == [(1,)]


def test_the_storm_logs_in_until_the_runner_is_gone(postgres: Postgres) -> None:
    [(before,)] = postgres.query(SESSIONS)
    fault = LoginStorm([parameters([postgres.endpoint], postgres.login)], clients=2)
    try:
        fault.inject()
        assert wait_until(lambda: postgres.query(f"SELECT ({SESSIONS}) > {before} + 10") == [(True,)], 20)
        process = fault._process
        assert process
        assert process.stdin
        process.stdin.close()
        assert process.wait(20) == 0
    finally:
        fault.heal()
        fault.heal()


def test_a_storm_that_cannot_log_in_is_an_error(postgres: Postgres) -> None:
    fault = LoginStorm([parameters([postgres.endpoint], replace(postgres.login, user="nobody"))])
    with pytest.raises(FaultError, match=r"did not start: .*nobody"):
        fault.inject()
    fault.heal()
