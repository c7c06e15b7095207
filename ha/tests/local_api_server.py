"""An HTTPS server that stands in for the Kubernetes API server, with the files and variables that a pod gets."""

from __future__ import annotations

import json
import socket
import ssl
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest

from ha.tests.certificates import OURS, install

Respond = Callable[[str, str, Any], tuple[int, Any] | None]
"""Returns the status and the body for a method, a path and a body, or None to close the connection instead."""


@dataclass(frozen=True)
class Seen:
    """A request that has arrived. `client` differs for each connection."""

    method: str
    path: str
    body: Any
    content_type: str
    client: int


@contextmanager
def api_server(respond: Respond, account: Path, address: str = "127.0.0.1") -> Iterator[list[Seen]]:
    """Serve the namespace `shop` to the ServiceAccount that this writes to `account`. Yield the list of requests."""
    seen: list[Seen] = []

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self) -> None:
            body = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or b"null")
            seen.append(
                Seen(self.command, self.path, body, self.headers["Content-Type"], self.client_address[1])
            )
            is_known = self.headers["Authorization"] == "Bearer token"
            answer = respond(self.command, self.path, body) if is_known else (401, {})
            if answer is None:
                self.close_connection = True
                return
            text = json.dumps(answer[1]).encode()
            head = f"HTTP/1.1 {answer[0]} -\r\nX-Kubernetes-Pf-Prioritylevel-Uid: uid\r\n"
            self.wfile.write(f"{head}Content-Length: {len(text)}\r\n\r\n".encode() + text)

        do_POST = do_PATCH = do_DELETE = do_GET

    class Server(ThreadingHTTPServer):
        address_family = socket.AF_INET6 if ":" in address else socket.AF_INET

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*install(account, address))
    for name, text in (("namespace", "shop"), ("token", "token"), ("ca.crt", OURS.certificate_pem)):
        (account / name).write_text(text)
    with Server((address, 0), Handler) as server, pytest.MonkeyPatch.context() as patch:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        patch.setenv("KUBERNETES_SERVICE_HOST", address)
        patch.setenv("KUBERNETES_SERVICE_PORT", str(server.server_port))
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield seen
        finally:
            server.shutdown()
