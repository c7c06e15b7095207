"""Read the addresses of the platform's pods from the Kubernetes API, whose answers, unlike DNS's, are not cached.

Every query has a short deadline, after which the caller uses DNS: no failover depends on the API server.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable
from http import HTTPStatus
from typing import Any

from ha.net.kubernetes import ApiError, KubernetesApi

__all__ = ["PODS", "PodAddresses"]

log = logging.getLogger("ha.dns")
FRESH_S = 1.0
"""For how long an answer that came after its deadline may serve the next caller."""
IDLE_S = 60.0
"""An idle connection is not reused after this time: a cloud's load balancer may have dropped it silently."""


class _Objects(KubernetesApi):
    _used_at = 0.0

    def get(self, what: str, api: str = "api") -> dict[str, Any]:
        """Return an object, without reusing a connection that has been idle for long. Raises ApiError."""
        with self._lock:
            if time.monotonic() - self._used_at > IDLE_S:
                self._close()
            self._used_at = time.monotonic()
        return super().get(what, api)


class _Request(threading.Thread):
    """One request in a thread of its own, so that its caller can stop waiting."""

    def __init__(self, get: Callable[[], dict[str, Any] | None]) -> None:
        super().__init__(name="pod-addresses", daemon=True)
        self._get = get
        self.found: dict[str, Any] | None = None
        self.began, self.ended = time.monotonic(), float("inf")

    def run(self) -> None:
        try:
            self.found = self._get()
        finally:
            self.ended = time.monotonic()


class PodAddresses:
    """Thread-safe address queries. Each returns None if the API server refuses, or does not answer in time.

    get: returns the object at a path, empty if there is none, and raises ApiError.
    """

    def __init__(self, get: Callable[[str], dict[str, Any]] | None = None) -> None:
        self._get = get or _Objects().get
        self._requests: dict[str, _Request] = {}
        self._lock = threading.Lock()
        self._warned = False

    def of_pod(self, name: str, within_s: float) -> str | None:
        """Return a pod's address; empty if it does not exist, has none yet, or has terminated."""
        pod = self._read(f"pods/{name}", within_s)
        if pod is None:
            return None
        status = pod.get("status", {})
        return "" if status.get("phase") in ("Succeeded", "Failed") else str(status.get("podIP", ""))

    def of_service(self, name: str, within_s: float) -> list[str] | None:
        """Return the addresses behind a Service, ready or not; none if it does not exist."""
        # Read Endpoints, because EndpointSlices have generated names, to which an RBAC Role cannot be limited.
        endpoints = self._read(f"endpoints/{name}", within_s)
        if endpoints is None:
            return None
        subsets, keys = endpoints.get("subsets") or (), ("addresses", "notReadyAddresses")
        return sorted({one["ip"] for subset in subsets for key in keys for one in subset.get(key) or ()})

    def count_ready(self, service: str, within_s: float) -> int | None:
        """Return the number of ready pods behind a Service; 0 if it does not exist."""
        endpoints = self._read(f"endpoints/{service}", within_s)
        if endpoints is None:
            return None
        return len(
            {one["ip"] for subset in endpoints.get("subsets") or () for one in subset.get("addresses") or ()}
        )

    def _read(self, path: str, within_s: float) -> dict[str, Any] | None:
        with self._lock:
            request = self._requests.get(path)
            if request is None or time.monotonic() - request.ended > FRESH_S:
                request = self._requests[path] = _Request(lambda: self._fetch(path))
                request.start()
        # The deadline counts from the request's start, so later callers do not wait for one that is already overdue.
        request.join(max(0.0, request.began + within_s - time.monotonic()))
        with self._lock:
            if request.is_alive():
                return None
            if self._requests.get(path) is request:
                del self._requests[path]
        return request.found

    def _fetch(self, path: str) -> dict[str, Any] | None:
        try:
            return self._get(path)
        except ApiError as error:
            if error.status == HTTPStatus.FORBIDDEN and not self._warned:
                log.warning("new addresses come from DNS only, which may cache old ones: %s", error)
                self._warned = True
            return None


PODS = PodAddresses()
"""The one client that the whole process shares, so that it needs only one connection to the API server."""
