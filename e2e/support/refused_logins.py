"""Collects failed logins from the pods' logs. It polls continuously, because a deleted pod's log is lost."""

from __future__ import annotations

import re
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import datetime

from kube_flask.chaos.kube import Kube, KubeError
from kube_flask.chaos.observers.kubernetes import STAMPED

__all__ = ["RefusedLogins"]

LOGIN_FAILURE = re.compile(
    r"authentication failed|no such user|not permitted to log in|login failed|no pg_hba.conf entry", re.I
)
EVERY_S = 1.0
MAX_LINES = 100_000


class RefusedLogins:
    """Failed logins found in the logs. Times are `time.time()` values, with which the nodes' clock agrees."""

    def __init__(self, kube: Kube) -> None:
        self._kube = kube
        self._began = time.time()
        self._read_at: dict[str, float] = {}
        """When each pod's log was last read, keyed by pod UID."""
        self._seen: set[tuple[float, str, str]] = set()
        self._lock = threading.Lock()

    @contextmanager
    def read(self) -> Iterator[None]:
        """Poll the logs in the background until the context exits. A deleted pod's last two seconds may be missed."""
        stop = threading.Event()

        def poll_loop() -> None:
            while not stop.wait(EVERY_S):
                with suppress(KubeError):
                    self._poll()

        thread = threading.Thread(target=poll_loop, daemon=True)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join()

    def since(self, begin: float) -> list[tuple[str, str]]:
        """Return the pod and log line of each failed login since `begin`. Raises KubeError."""
        self._poll()
        with self._lock:
            return [(pod, line) for at, pod, line in sorted(self._seen) if at >= begin]

    def _poll(self) -> None:
        with self._lock:
            for pod in self._kube.pods():
                if pod.owner == "Job" or not pod.container_id:
                    continue
                now, last = time.time(), self._read_at.get(pod.uid, self._began)
                try:
                    lines = self._kube.log(pod.name, now - last + EVERY_S, MAX_LINES)
                except KubeError:
                    # The pod is deleted or restarting. The next poll resumes from the last successful one.
                    continue
                self._read_at[pod.uid] = now
                for match in filter(None, map(STAMPED.fullmatch, filter(LOGIN_FAILURE.search, lines))):
                    self._seen.add((datetime.fromisoformat(match[1]).timestamp(), pod.name, match[2]))
