"""The PCP client, against a fake server that gives the answers of pgpool 4.6.1."""

from __future__ import annotations

import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from dataclasses import replace

import pytest

from ha.base.settings import Secrets, Settings
from ha.pgpool import pcp
from ha.pgpool.pcp import HEAD, Pcp, PcpError
from ha.pgpool.status import Backend

SALT = b"\xbc\x60\x94\x1c"
PROOF = b"agent\x000566e632482b1508036fde57c96d563c\0"
DONE = b"CommandComplete\0"
STATS = (
    "CommandComplete\0{0}\0postgres-{0}.postgres\x005432\0{1}\0standby\x002026-11-24 01:25:35\x00149\x00149\0"
)
INVALID = b"SERROR\0Minforming health check stats info failed\0Dinvalid node ID 9\0\0"


class Port:
    """A fake PCP server with two backends, the second in `status`. It serves one connection at a time."""

    def __init__(self, listener: socket.socket) -> None:
        self.listener = listener
        self.status, self.stats = "down", STATS
        self.connections = 0
        self.commands: list[tuple[bytes, bytes]] = []

    def serve(self) -> None:
        # shutdown() of the listener ends accept().
        with suppress(OSError):
            while True:
                with closing(self.listener.accept()[0]) as connection, connection.makefile("rwb") as stream:
                    self.connections += 1
                    while head := stream.read(HEAD.size):
                        kind, size = HEAD.unpack(head)
                        for letter, payload in self.answers(kind, stream.read(size - 4)):
                            stream.write(HEAD.pack(letter, len(payload) + 4) + payload)
                        stream.flush()

    def answers(self, kind: bytes, text: bytes) -> list[tuple[bytes, bytes]]:
        match kind, text:
            case b"M", b"":
                return [(b"m", SALT)]
            case b"R", _ if text == PROOF:
                return [(b"r", b"AuthenticationOK\0")]
            case b"H", b"0\0" | b"1\0":
                index = int(text[:1])
                return [
                    (b"N", b"SLOG\0\0"),
                    (b"h", self.stats.format(index, ("up", self.status)[index]).encode()),
                ]
            case b"C" | b"D", _:
                self.commands.append((kind, text))
                return [(kind.lower(), DONE)]
            case b"X", b"":
                return []
        return [(b"E", INVALID)]


@pytest.fixture
def port() -> Iterator[Port]:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = Port(listener)
        thread = threading.Thread(target=port.serve)
        thread.start()
        yield port
        listener.shutdown(socket.SHUT_RDWR)
        thread.join()


@pytest.fixture
def to(settings: Settings) -> Callable[..., Pcp]:
    """Return a factory for clients of a listening socket."""

    def make(listener: socket.socket, members: int = 2, password: str = "p1") -> Pcp:
        pgpool = replace(settings.pgpool, pcp_port=listener.getsockname()[1])
        of_pool = replace(settings, pgpool=pgpool, secrets=Secrets(pcp_password=password))
        return Pcp(replace(of_pool, members=settings.members[:members]))

    return make


@pytest.mark.parametrize(
    ("status", "attached"),
    [("up", True), ("waiting", True), ("down", False), ("quarantine", False), ("unused", False)],
)
def test_a_view_takes_one_connection(port: Port, to: Callable[..., Pcp], status: str, attached: bool) -> None:
    port.status = status
    view = to(port.listener).view()
    assert view == (Backend(0, "postgres-0", "up", "standby"), Backend(1, "postgres-1", status, "standby"))
    assert [backend.attached for backend in view] == [True, attached]
    assert port.connections == 1


def test_detach_and_attach_send_their_commands(port: Port, to: Callable[..., Pcp]) -> None:
    to(port.listener).detach(1)
    to(port.listener).attach(1)
    assert port.commands == [(b"D", b"1\0"), (b"C", b"1\0")]


def test_pgpools_error_message_is_reported(port: Port, to: Callable[..., Pcp]) -> None:
    with pytest.raises(PcpError, match=r"PCP H 2: ERROR; informing .* failed; invalid node ID 9"):
        to(port.listener, members=3).view()
    with pytest.raises(PcpError, match="PCP R agent"):
        to(port.listener, password="wrong").view()


@pytest.mark.parametrize("payload", ["", "CommandComplete\0", STATS.format(1, "up")])
def test_an_answer_without_that_backend_is_an_error(port: Port, to: Callable[..., Pcp], payload: str) -> None:
    port.stats = payload
    with pytest.raises(PcpError, match="no status for backend 0"):
        to(port.listener).view()


def test_a_hung_or_stopped_pgpool_raises_an_error(
    to: Callable[..., Pcp], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pcp, "CALL_S", 0.1)
    with socket.create_server(("127.0.0.1", 0)) as hung:
        client = to(hung)
        with pytest.raises(PcpError, match="timed out"):
            client.view()
    with pytest.raises(PcpError, match="refused"):
        client.view()
