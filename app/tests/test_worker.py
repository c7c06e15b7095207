import socket
from typing import Any

import pytest
from gunicorn.workers.gthread import ThreadWorker  # type: ignore[import-untyped]

from app import worker
from app.deadline import Deadlines
from app.worker import Worker


class Connection:
    """The part of gunicorn's connection object that the worker uses."""

    def __init__(self, sock: socket.socket) -> None:
        self.sock = sock


def made() -> Any:
    bare: Any = Worker.__new__(Worker)
    bare.deadlines = Deadlines()
    return bare


def test_a_client_that_never_ends_its_request_holds_no_thread(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(worker, "CLIENT_S", 0.05)
    monkeypatch.setattr(ThreadWorker, "handle", lambda _, conn: conn.sock.recv(1))
    ours, theirs = socket.socketpair()
    with ours, theirs:
        assert made().handle(Connection(ours)) == b""


def test_an_idle_keepalive_connection_stays_open(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(ThreadWorker, "handle", lambda _, conn: conn.sock.recv(1))
    ours, theirs = socket.socketpair()
    with ours, theirs:
        theirs.sendall(b"ab")
        served = made()
        assert served.handle(Connection(ours)) == b"a"
        assert not served.deadlines._open
        assert served.handle(Connection(ours)) == b"b"
