"""Handshakes with real sockets: a listener that never accepts is reachable, and one that drops SYNs is not."""

import socket
import time
from contextlib import ExitStack

import pytest

from ha.net.http import serve
from ha.net.reachability import FRESH_S, PERIOD_S, SILENT_S, Reachability

HERE = "127.0.0.1"


@pytest.fixture
def clock(monkeypatch):
    now = [1000.0]
    monkeypatch.setattr(time, "monotonic", lambda: now[0])
    return now


def test_a_process_that_accepts_nothing_and_a_closed_port_are_reachable(clock):
    tests = Reachability()
    with socket.create_server((HERE, 0)) as listener:
        ports = {HERE: listener.getsockname()[1]}
        tests.check(ports)
        assert tests.results == {HERE: True}
    clock[0] += FRESH_S
    assert tests.results == {}
    tests.check(ports)
    assert tests.results == {HERE: True}


def test_an_address_is_unreachable_only_after_the_timeout_and_then_returns(clock):
    tests = Reachability()
    with ExitStack() as stack:
        # The kernel drops SYNs while the backlog is full.
        listener = stack.enter_context(socket.create_server((HERE, 0), backlog=0))
        ports = {HERE: listener.getsockname()[1]}
        stack.enter_context(socket.create_connection(listener.getsockname()))
        stack.callback(tests.check, {})
        for seconds, expected in ((0, {}), (SILENT_S - 0.5, {}), (0.5, {HERE: False})):
            clock[0] += seconds
            tests.check(ports)
            assert tests.results == expected
        listener.accept()[0].close()
        clock[0] += PERIOD_S
        tests.check(ports)
        assert tests.results == {HERE: True}
    assert (tests.results, tests.is_waiting) == ({}, False)


def test_a_probe_does_not_wake_an_agents_server():
    server, accepted = serve(0, [], HERE), []
    server.verify_request = lambda _, address: accepted.append(address)
    with server:
        tests = Reachability()
        tests.check({HERE: server.server_port})
        assert tests.results == {HERE: True}
        with socket.create_connection((HERE, server.server_port), timeout=30) as client:
            # The server refuses this connection after any earlier one, although the client sends nothing.
            assert client.recv(1) == b""
            assert accepted == [client.getsockname()]
        server.shutdown()
