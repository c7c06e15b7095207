"""Run an agent's HTTP server for a test."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from ha.net.http import Route, serve


@contextmanager
def serving(routes: list[Route], **options: Any) -> Iterator[int]:
    """Serve the routes on a free port, and yield that port."""
    with serve(0, routes, "127.0.0.1", **options) as server:
        try:
            yield server.server_port
        finally:
            server.shutdown()
