"""A login that is under way when the switch begins succeeds, also if its client is slow."""

import select
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from ha.move.source_fence import GRACE_S
from ha.move.tests.servers import until
from ha.move.tests.test_move_with_servers import at_step
from ha.move.tests.test_relayed_sessions import is_open, log_in, old_service, relay

__all__ = ["old_service", "relay"]
pytestmark = pytest.mark.full

STARTUP, PASSWORD = 1, 2
"""The numbers of libpq's messages. The first one, 0, requests TLS."""


@contextmanager
def stalled_login(port, message):
    """Begin a login whose message of that number is kept back. Yield its future, and the event that sends it."""
    stalled, go_on = threading.Event(), threading.Event()

    def copy(listener):
        with listener.accept()[0] as client, socket.create_connection(("127.0.0.1", port)) as server:
            sent = 0
            while data := (ready := select.select([client, server], [], [])[0][0]).recv(1 << 16):
                if ready is client and sent == message:
                    stalled.set()
                    go_on.wait()
                sent += ready is client
                (server if ready is client else client).sendall(data)

    def connect(own_port):
        with log_in(own_port):
            return "logged in"

    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor() as threads:
        threads.submit(copy, listener)
        login = threads.submit(connect, listener.getsockname()[1])
        try:
            until(stalled.is_set)
            yield login, go_on
        finally:
            go_on.set()


@pytest.fixture
def port(move, old_service):
    move.until_ready()
    move.poolers.update([])
    until(lambda: is_open(old_service))
    return old_service


def test_a_client_that_has_not_named_its_role_yet_logs_in_after_the_switch(move, port):
    with stalled_login(port, STARTUP) as (login, go_on):
        move.switch()
        go_on.set()
        assert login.result() == "logged in"


def test_the_switch_waits_for_a_slow_password(move, port, monkeypatch):
    with stalled_login(port, PASSWORD) as (login, go_on):
        at_step(move, monkeypatch, "clients held", threading.Timer(2 * GRACE_S, go_on.set).start)
        move.switch()
        assert login.result() == "logged in"
