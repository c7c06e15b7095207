"""Malformed, oversized and endless requests to an agent get an error message, and hold no thread."""

import socket
import threading
import time
from collections.abc import Callable, Iterator

import pytest

from ha.net import http_limits
from ha.net.http import Answer, Route
from ha.net.http_limits import MAX_BODY
from ha.tests.local_http import serving
from ha.tests.waiting import until

POST = b"POST /size HTTP/1.1\r\nHost: x\r\n"
PATIENCE_S = 30
"""The test client's timeout. The test fails if the server has not closed the connection by then."""


@pytest.fixture(scope="module")
def port() -> Iterator[int]:
    routes = [
        Route("POST", "/size", lambda body: Answer(200, len(body or ""))),
        Route("GET", "/open", lambda _: Answer(200, "hello")),
        Route("POST", "/locked", lambda _: Answer(200, "never"), token="secret"),
    ]
    with serving(routes) as port:
        yield port


def rest(client: socket.socket) -> str:
    """Return everything that the server sends until it closes the connection."""
    return b"".join(iter(lambda: client.recv(65536), b"")).decode()


def exchange(port: int, *sent: bytes) -> str:
    with socket.create_connection(("127.0.0.1", port), timeout=PATIENCE_S) as client:
        for part in sent:
            client.sendall(part)
        return rest(client)


def statuses(answer: str) -> list[str]:
    return [line.split()[1] for line in answer.splitlines() if line.startswith("HTTP/1.1 ")]


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        (b"Content-Length: 3", "200"),
        (b"Content-Length:\t 003 ", "200"),
        # RFC 9112 lets a server read a folded line as a space.
        (b"Content-Length:\r\n 3", "200"),
        (b"content-length: 0", "200"),
        (b"X: y", "200"),
        (b"Content-Length: -1", "400"),
        (b"Content-Length: +3", "400"),
        (b"Content-Length: 0x3", "400"),
        (b"Content-Length: 3_0", "400"),
        (b"Content-Length: \xb3", "400"),
        (b"Content-Length: 1 2", "400"),
        (b"Content-Length: abc", "400"),
        (b"Content-Length:", "400"),
        (b"Content-Length: 3\r\n 3", "400"),
        (b"Content-Length : 3", "400"),
        (b"nonsense\r\nContent-Length: 3", "400"),
        (b"Content-Length: 3\r\nContent-Length: 4", "400"),
        (b"Content-Length: 3, 3", "400"),
        (b"Content-Length: %d" % (MAX_BODY + 1), "413"),
        (b"Content-Length: " + b"9" * 5000, "413"),
        (b"Transfer-Encoding: chunked", "411"),
        (b"Transfer-Encoding: chunked\r\nContent-Length: 3", "411"),
        (b"X: y\r\n" * 101 + b"X: y", "431"),
        (b"\r\n".join([b"X: " + b"y" * 60_000] * 3), "431"),
        (b"X: " + b"y" * 70_000, "431"),
    ],
    ids=lambda value: str(value)[:50],
)
def test_content_length_is_validated(
    port: int, headers: bytes, status: str, capfd: pytest.CaptureFixture[str]
) -> None:
    body = b'"x"' if b"3" in headers and status == "200" else b""
    assert statuses(exchange(port, POST, b"Connection: close\r\n", headers, b"\r\n\r\n", body)) == [status]
    assert capfd.readouterr().err == ""


@pytest.mark.parametrize("length", [b"-1", b"200000"])
def test_a_client_that_sends_too_much_still_gets_the_error(port: int, length: bytes) -> None:
    answer = exchange(port, POST, b"Content-Length: ", length, b"\r\n\r\n", b"1" * 200_000)
    assert "Content-Length must be" in answer or "65536 bytes at most" in answer


def test_a_body_may_be_as_long_as_the_limit(port: int) -> None:
    body = b'"' + b"x" * (MAX_BODY - 2) + b'"'
    answer = exchange(port, POST, b"Connection: close\r\nContent-Length: %d\r\n\r\n" % MAX_BODY, body)
    assert answer.endswith(f"\n{MAX_BODY - 2}\n")


@pytest.mark.parametrize(
    ("body", "status"),
    [(b"[" * 60_000, "400"), (b"\xff", "400"), (b"9" * 5000, "400"), (b'"\\ud800"', "200")],
)
def test_an_unreadable_body_gets_an_error(
    port: int, body: bytes, status: str, capfd: pytest.CaptureFixture[str]
) -> None:
    sent = POST + b"Connection: close\r\nContent-Length: %d\r\n\r\n" % len(body) + body
    assert statuses(exchange(port, sent)) == [status]
    assert capfd.readouterr().err == ""


def test_the_body_of_a_refused_request_is_not_parsed_as_the_next_request(port: int) -> None:
    hidden = b"GET /open HTTP/1.1\r\n\r\n"
    length = b"Content-Length: %d\r\n\r\n" % len(hidden)
    refused = [b"POST /locked HTTP/1.1\r\n" + length + hidden, b"POST /none HTTP/1.1\r\n" + length + hidden]
    last = b"GET /open HTTP/1.1\r\nConnection: close\r\n\r\n"
    assert statuses(exchange(port, *refused, last)) == ["401", "404", "200"]


def test_a_truncated_body_is_refused(port: int) -> None:
    with socket.create_connection(("127.0.0.1", port), timeout=PATIENCE_S) as client:
        client.sendall(POST + b"Content-Length: 3\r\n\r\n12")
        client.shutdown(socket.SHUT_WR)
        assert "shorter than its Content-Length" in rest(client)


def dribble(send: Callable[[bytes], object], ended: threading.Event) -> None:
    """Keep sending one header until the server closes, often enough not to trigger its idle timeout."""
    try:
        while not ended.wait(0.02):
            send(b"y")
    except OSError:
        ended.set()


@pytest.mark.parametrize(
    ("sent", "status"),
    [(b"", []), (b"GET /op", []), (POST + b"X: ", []), (POST + b"Content-Length: 60000\r\n\r\n", ["408"])],
)
@pytest.mark.parametrize("goes_on", [False, True])
def test_an_endless_request_is_closed(
    port: int, sent: bytes, status: list[str], goes_on: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(http_limits, "REQUEST_S", 0.1)
    monkeypatch.setattr(http_limits, "PARTING_S", 0.1)
    ended = threading.Event()
    with socket.create_connection(("127.0.0.1", port), timeout=PATIENCE_S) as client:
        client.sendall(sent)
        if goes_on:
            threading.Thread(target=dribble, args=(client.sendall, ended), daemon=True).start()
        assert statuses(rest(client)) == status
        until(lambda: all("process_request_thread" not in t.name for t in threading.enumerate()), PATIENCE_S)
        ended.set()


def test_bytes_that_arrived_while_the_server_was_paused_are_read(monkeypatch: pytest.MonkeyPatch) -> None:
    ours, theirs = socket.socketpair()
    with ours, theirs:
        received = http_limits.Incoming(ours)
        received.expect_request()
        theirs.sendall(b"a")
        assert received.readinto(memoryview(bytearray(9))) == 1
        now = time.monotonic()
        monkeypatch.setattr(time, "monotonic", lambda: now + 60)
        theirs.sendall(b"b")
        assert received.readinto(memoryview(bytearray(9))) == 1
        with pytest.raises(TimeoutError):
            received.readinto(memoryview(bytearray(9)))
