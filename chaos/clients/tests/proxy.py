"""A TCP proxy that rewrites a server's responses, to simulate a misbehaving pooler."""

import socket
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress

from kube_flask.chaos.clients.postgres import Endpoint

COMMITTED = b"C\x00\x00\x00\x0bCOMMIT\x00"
ROLLED_BACK = b"C\x00\x00\x00\x0dROLLBACK\x00"


@contextmanager
def rewriting_proxy(upstream: Endpoint, original: bytes, replacement: bytes) -> Iterator[Endpoint]:
    """Proxy one connection, replacing `original` with `replacement` in the server's responses."""
    with closing(socket.create_server(("127.0.0.1", 0))) as server:
        threading.Thread(target=_serve, args=(server, upstream, original, replacement), daemon=True).start()
        yield Endpoint("127.0.0.1", server.getsockname()[1])


def _serve(server: socket.socket, upstream: Endpoint, original: bytes, replacement: bytes) -> None:
    with server.accept()[0] as client, socket.create_connection((upstream.host, upstream.port)) as backend:
        threading.Thread(target=_forward, args=(client, backend), daemon=True).start()
        _forward(backend, client, original, replacement)


def _forward(
    source: socket.socket, sink: socket.socket, original: bytes = b"", replacement: bytes = b""
) -> None:
    with suppress(OSError):
        while data := source.recv(65536):
            sink.sendall(data.replace(original, replacement) if original else data)
        sink.shutdown(socket.SHUT_WR)
