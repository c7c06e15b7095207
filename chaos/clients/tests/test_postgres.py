import socket
import struct
import threading
import time
from dataclasses import replace

import psycopg2
import pytest

from chaos.clients.tests.driving import drive
from chaos.conftest import Postgres
from ha.tests.local_postgres import free_port
from kube_flask.chaos.clients.postgres import Endpoint, Login, Servers, parameters
from kube_flask.chaos.observers.recorder import outcome_of


def test_the_server_that_accepted_the_connection_is_tried_first(postgres: Postgres) -> None:
    dead = [Endpoint("127.0.0.1", free_port()) for _ in range(2)]
    servers = Servers([*dead, postgres.endpoint], postgres.as_user("todo"))
    drive(servers.connect(time.monotonic() + 5)).close()
    assert servers._order == (postgres.endpoint, *dead)


def test_a_server_that_timed_out_is_tried_last(postgres: Postgres, silent: int) -> None:
    refuses = Endpoint("127.0.0.1", free_port())
    hangs = Endpoint("127.0.0.1", silent)
    servers = Servers([refuses, hangs, postgres.endpoint], postgres.as_user("todo"))

    async def try_once() -> bool:
        try:
            (await servers.connect(time.monotonic() + 0.5)).close()
        except TimeoutError:
            return False
        return True

    assert drive(try_once()) is False
    assert servers._order == (refuses, postgres.endpoint, hangs)
    assert drive(try_once()) is True
    assert servers._order == (postgres.endpoint, refuses, hangs)


def reject_login(listener: socket.socket) -> None:
    """Act like `reject` in pg_hba.conf: read the startup packet, send an ErrorResponse with 28000, and close."""
    caller, _ = listener.accept()
    with caller:
        caller.recv(1024)
        fields = b"SFATAL\0VFATAL\0C28000\0Mpg_hba.conf rejects connection\0\0"
        caller.sendall(b"E" + struct.pack("!i", len(fields) + 4) + fields)


def test_a_server_that_rejected_the_login_is_tried_last(postgres: Postgres) -> None:
    with socket.create_server(("127.0.0.1", 0)) as closed:
        threading.Thread(target=reject_login, args=(closed,), daemon=True).start()
        login = replace(postgres.as_user("todo"), options={"sslmode": "disable"})
        servers = Servers([Endpoint(*closed.getsockname()), postgres.endpoint], login)
        with pytest.raises(psycopg2.OperationalError, match="rejects connection"):
            drive(servers.connect(time.monotonic() + 5))
        drive(servers.connect(time.monotonic() + 5)).close()


@pytest.mark.parametrize(
    ("sqlstate", "commit_sent", "outcome"),
    [
        (None, False, "fail"),  # connection lost before COMMIT was sent
        ("25006", False, "fail"),  # a standby
        ("57P01", False, "fail"),  # terminated while inserting
        (None, True, "unknown"),  # connection lost while COMMIT was in flight
        ("57P01", True, "unknown"),  # terminated while waiting for a standby: committed locally
        ("08006", True, "unknown"),  # pgpool lost its backend
        ("XX000", True, "unknown"),
        ("23505", True, "fail"),  # a deferred constraint rolled it back
        ("40001", True, "fail"),  # a serialization failure rolled it back
        ("40003", True, "unknown"),  # "statement completion unknown"
    ],
)
def test_a_write_is_a_failure_only_if_it_was_certainly_not_applied(
    sqlstate: str | None, commit_sent: bool, outcome: str
) -> None:
    assert outcome_of(sqlstate, commit_sent=commit_sent) == outcome


LOGIN = Login("todo", "hush", "db", "todo-rw", {"sslmode": "require"})


def test_hostaddr_avoids_dns_even_with_a_certificate_name() -> None:
    keywords = parameters([Endpoint("192.0.2.1", 5432, "db.example.com"), Endpoint("192.0.2.2", 5433)], LOGIN)
    assert (keywords["host"], keywords["hostaddr"], keywords["port"]) == (
        "db.example.com,192.0.2.2",
        "192.0.2.1,192.0.2.2",
        "5432,5433",
    )


@pytest.mark.parametrize(("number", "attributes"), [(1, "any"), (2, "read-write")])
def test_read_write_is_required_only_with_several_endpoints(number: int, attributes: str) -> None:
    assert parameters([Endpoint("192.0.2.1", 5432)] * number, LOGIN)["target_session_attrs"] == attributes


def test_a_host_name_is_refused_as_an_address() -> None:
    with pytest.raises(ValueError, match="localhost"):
        Endpoint("localhost", 5432)


def test_a_socket_directory_has_no_hostaddr() -> None:
    assert parameters([Endpoint("/run/postgresql", 5432)], LOGIN)["hostaddr"] == ""


def test_options_such_as_sslmode_are_passed_on() -> None:
    assert parameters([Endpoint("192.0.2.1", 5432)], LOGIN)["sslmode"] == "require"


def test_the_repr_of_a_login_hides_the_password() -> None:
    assert "hush" not in repr(LOGIN)
