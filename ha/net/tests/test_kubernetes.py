"""The client keeps one connection to the API server, and reconnects when it has been closed."""

from __future__ import annotations

import base64
import http.client
import json
import socket
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from ha.net.kubernetes import ApiError
from ha.net.pod_addresses import PodAddresses, _Objects

SECRET = {
    "metadata": {"labels": {"app.kubernetes.io/part-of": "kube-flask"}},
    "data": {"password": base64.b64encode(b"x").decode()},
}


class Handler(BaseHTTPRequestHandler):
    """Answers one request per connection, and then closes it without notice."""

    protocol_version = "HTTP/1.1"
    seen: list[tuple[str, str, str]] = []

    def do_GET(self) -> None:
        size = int(self.headers.get("Content-Length", 0))
        self.seen.append((self.command, self.path, self.rfile.read(size).decode()))
        found = self.path.endswith("db-shop")
        body = json.dumps(SECRET if found else {"message": "not found"}).encode()
        self.send_response(200 if found else 404)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
        self.close_connection = True

    do_PATCH = do_GET

    def log_message(self, *_: object) -> None: ...


class Plain(_Objects):
    """A client without TLS for the test's own server."""

    port = 0

    def _connect(self) -> http.client.HTTPConnection:
        return http.client.HTTPConnection("127.0.0.1", self.port, timeout=5)


@pytest.fixture
def api(tmp_path: Path) -> Iterator[Plain]:
    (tmp_path / "namespace").write_text("ns")
    (tmp_path / "token").write_text("t")
    Handler.seen = []
    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        api = Plain(tmp_path)
        api.port = server.server_port
        yield api
        api._close()
        server.shutdown()


def test_a_closed_connection_is_replaced(api: Plain) -> None:
    for _ in range(3):
        assert api.secret("db-shop") == ({"password": b"x"}, True)
    api.change_secret("db-shop", {"uri": "u"})
    assert Handler.seen[-1] == (
        "PATCH",
        "/api/v1/namespaces/ns/secrets/db-shop",
        '{"stringData": {"uri": "u"}}',
    )
    api.change_secret("db-shop", {"PGSSLMODE": None})
    assert Handler.seen[-1][2] == '{"stringData": {}, "data": {"PGSSLMODE": null}}'


def test_a_refusal_is_distinguished_from_no_answer(api: Plain) -> None:
    with pytest.raises(ApiError, match="said 404: not found") as refused:
        api.secret("db-blog")
    assert refused.value.answered
    api._close()
    with socket.socket() as deaf:
        # Bind without listening, so that the port is reserved and refuses connections.
        deaf.bind(("127.0.0.1", 0))
        api.port = deaf.getsockname()[1]
        with pytest.raises(ApiError, match="does not answer") as silent:
            api.secret("db-shop")
    assert not silent.value.answered


def test_a_pod_that_does_not_exist_has_no_address(api: Plain) -> None:
    assert PodAddresses(api.get).of_pod("postgres-0", 60) == ""
    assert Handler.seen == [("GET", "/api/v1/namespaces/ns/pods/postgres-0", "")]
