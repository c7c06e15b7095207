"""Lets a test read and write the protocol's raw messages at an endpoint that requires TLS."""

import select
import socket
import ssl
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from ha.net.tls import SSL_REQUEST
from kube_flask.chaos.clients.postgres import Endpoint

__all__ = ["tls_proxy", "tls_socket", "unverified_tls"]

TIMEOUT_S = 30
RECORD = 1 << 14
"""The largest TLS record. Reading this much leaves nothing in OpenSSL's buffer, where select() would not see it."""
BOUND, UNBOUND = b"SCRAM-SHA-256-PLUS\0", b"SCRAM-SHA-256-NONE\0"
"""libpq without TLS refuses a server that offers channel binding, and ignores a mechanism that it does not know."""


def unverified_tls() -> ssl.SSLContext:
    """Return the context of a client with `sslmode=require`."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


def tls_socket(endpoint: Endpoint) -> ssl.SSLSocket:
    """Return a connection that is ready for the startup packet. Raises OSError."""
    with socket.create_connection((endpoint.host, endpoint.port), TIMEOUT_S) as plain:
        plain.sendall(SSL_REQUEST)
        assert plain.recv(1) == b"S"
        return unverified_tls().wrap_socket(plain)


@contextmanager
def tls_proxy(endpoint: Endpoint) -> Iterator[tuple[Endpoint, bytearray]]:
    """Yield a local endpoint for one client with `sslmode=disable`, and all that the server has sent to it."""
    received = bytearray()

    def relay() -> None:
        with listener.accept()[0] as near, tls_socket(endpoint) as far:
            # A blocking read would hang after a record without data, such as a session ticket.
            far.setblocking(False)
            while readable := select.select([near, far], [], [], TIMEOUT_S)[0]:
                try:
                    data = readable[0].recv(RECORD)
                except ssl.SSLWantReadError:
                    continue
                if not data:
                    return
                if readable[0] is far:
                    received.extend(data)
                    near.sendall(data.replace(BOUND, UNBOUND))
                else:
                    far.sendall(data)

    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as thread:
        listener.settimeout(TIMEOUT_S)
        thread.submit(relay)
        yield Endpoint(*listener.getsockname()), received
