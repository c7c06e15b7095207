"""Prometheus metrics on a separate port: requests, waits for the database, retries, and reads from standbys."""

from __future__ import annotations

import os
import tempfile
import time
from collections.abc import Callable
from typing import Any

from flask import Flask, Response, abort, current_app, g, request

__all__ = ["count", "init_app", "waited"]

SECONDS = (0.01, 0.03, 0.1, 0.3, 1, 3, 10, 30)


def init_app(app: Flask, port: int) -> None:
    """Collect metrics and serve /metrics at `port`. Port 0 disables both."""
    if port:
        _serve(app, Metrics(), str(port))


def count(name: str, label: str) -> None:
    """Increment the counter `name` of Metrics."""
    if numbers := current_app.extensions.get("metrics"):
        getattr(numbers, name).labels(label).inc()


def waited(seconds: float) -> None:
    """Record how long a request retried before it succeeded."""
    if numbers := current_app.extensions.get("metrics"):
        numbers.waits.observe(seconds)


class Metrics:
    """All metrics, summed over this server's workers."""

    def __init__(self) -> None:
        # prometheus_client reads this variable at import, so the import must follow it.
        os.environ.setdefault("PROMETHEUS_MULTIPROC_DIR", tempfile.mkdtemp(prefix="todo-metrics-"))
        from prometheus_client import CollectorRegistry, Counter, Histogram, generate_latest
        from prometheus_client.multiprocess import MultiProcessCollector

        unregistered: dict[str, Any] = {"registry": None}
        self.requests = Counter(
            "todo_requests", "Responses by method and status.", ["method", "status"], **unregistered
        )
        self.seconds = Histogram("todo_request_seconds", "Response time.", buckets=SECONDS, **unregistered)
        self.waits = Histogram(
            "todo_wait_seconds",
            "Time that retried requests took to succeed.",
            buckets=SECONDS,
            **unregistered,
        )
        self.retries = Counter("todo_retries", "Retried transactions by error.", ["reason"], **unregistered)
        self.reads = Counter(
            "todo_reads", "Reads by whether a standby or the primary served them.", ["by"], **unregistered
        )
        registry = CollectorRegistry()
        MultiProcessCollector(registry)  # type: ignore[no-untyped-call]
        self.text: Callable[[], bytes] = lambda: generate_latest(registry)


def _serve(app: Flask, numbers: Metrics, port: str) -> None:
    app.extensions["metrics"] = numbers

    @app.before_request
    def _begin() -> None:
        g.began = time.monotonic()

    @app.after_request
    def _count(response: Response) -> Response:
        # Do not count probes and scrapes.
        if request.blueprint != "health" and request.endpoint != "metrics":
            numbers.requests.labels(request.method, str(response.status_code)).inc()
            numbers.seconds.observe(time.monotonic() - g.began)
        return response

    @app.get("/metrics")
    def metrics() -> Response:
        # Serve the metrics only on the metrics port, because the application's main port is public.
        if request.environ.get("SERVER_PORT") != port:
            abort(404)
        return Response(numbers.text(), content_type="text/plain; version=0.0.4; charset=utf-8")
