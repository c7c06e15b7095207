"""Run an agent's HTTP server for a test."""

import ssl
import tempfile
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from functools import cache
from http.server import ThreadingHTTPServer
from pathlib import Path
from typing import Any
from unittest.mock import patch

from ha.base.tests.test_settings import RAW
from ha.net.http import Route, serve
from ha.tests.certificates import install

POOLS = RAW["pools"], "p", "127.0.0.1"
"""The values of `pools` in the tests' settings, for which the clients verify a server."""


@cache
def _certificate() -> tuple[tempfile.TemporaryDirectory[str], ssl.SSLContext]:
    folder, context = tempfile.TemporaryDirectory(prefix="ha-tls-"), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*install(Path(folder.name), *POOLS))
    context.num_tickets = 0
    return folder, context


@contextmanager
def trusting() -> Iterator[None]:
    """Let this process's clients trust the servers of `serve_tls`."""
    with patch("ha.net.tls.MOUNTED", Path(_certificate()[0].name)):
        yield


def server_context() -> ssl.SSLContext:
    """Return the context of a server that `trusting` accepts."""
    return _certificate()[1]


def serve_tls(port: int, routes: list[Route], host: str, others: Collection[str] = ()) -> ThreadingHTTPServer:
    """Start a server with a certificate for the tests' settings."""
    return serve(port, routes, host, others, server_context)


@contextmanager
def serving(routes: list[Route], **options: Any) -> Iterator[int]:
    """Serve the routes on a free port, and yield that port."""
    with trusting(), serve_tls(0, routes, "127.0.0.1", **options) as server:
        try:
            yield server.server_port
        finally:
            server.shutdown()
