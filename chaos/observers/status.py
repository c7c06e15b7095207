"""Records the verdict of `ha status` while clients fail, for the checker `false-healthy`.

The command costs about a second of CPU, which would lengthen a failover on a small machine. It therefore runs only
after a workload has had no success for so long that the checker judges the verdict.
"""

from __future__ import annotations

import json
import subprocess
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from itertools import cycle

from chaos.checkers.history_index import STATUS_OBSERVED
from chaos.checkers.status import NOTICED_S, is_sql_client
from chaos.events import Decision, Status
from chaos.history import History
from chaos.observers.on_node import Place
from chaos.observers.watch import SOURCE
from chaos.target import Load, TargetError
from chaos.targets.health import STATUS

POLL_S = 0.5
"""Interval between polls of the clients' counts."""
PAUSE_S = 3.0
"""The time between an answer and the next request."""
TIMEOUT_S = 15.0


class StatusObserver:
    """Runs `ha status --json` in each instance's pod in turn, because their views differ in a network partition.

    `container` returns the way into an instance's container, and may raise TargetError.
    """

    name = "status"

    def __init__(self, members: Sequence[str], container: Callable[[str], Place], load: Load) -> None:
        self._members, self._container, self._load = members, container, load
        self._places: dict[str, Place] = {}
        self._counts: dict[str, int] = {}
        self._next_attempts: dict[str, float] = {}
        """By workload: when the attempt after its last success was due. The checker counts an outage from then."""

    def observe(self, history: History, stop: threading.Event) -> None:
        """Poll the clients until `stop` is set, and record the status while some of them fail."""
        history.append(Decision(SOURCE, time.monotonic(), STATUS_OBSERVED))
        for member in self._members:
            self._locate(member)
        turns, due = cycle(self._members), 0.0
        while not stop.wait(POLL_S):
            if self._longest_outage(self._load.counts()) < NOTICED_S or time.monotonic() < due:
                continue
            for _ in self._members:
                status = self._request(next(turns))
                history.append(status)
                if not status.error or stop.is_set():
                    break
            due = time.monotonic() + PAUSE_S

    def _longest_outage(self, counts: Mapping[str, int]) -> float:
        """Note the workloads' counts, and return the longest time for which one has failed."""
        now = time.monotonic()
        for workload, rate in self._load.rates.items():
            count = counts.get(workload, 0)
            if is_sql_client(workload) and self._counts.get(workload) != count:
                self._counts[workload], self._next_attempts[workload] = count, now + 1 / rate
        return now - min(self._next_attempts.values(), default=now)

    def _locate(self, member: str) -> None:
        """Look up an instance's container. While the API server is down, the last known one is kept."""
        with suppress(TargetError):
            self._places[member] = self._container(member)

    def _request(self, member: str) -> Status:
        self._locate(member)
        at = time.monotonic()
        if member not in self._places:
            return Status(member, at, 0.0, error="its container was not found")
        command = self._places[member](["sh", "-c", STATUS])
        try:
            done = subprocess.run(
                command,
                stdin=subprocess.DEVNULL,
                capture_output=True,
                text=True,
                timeout=TIMEOUT_S,
                check=False,
            )
        except subprocess.TimeoutExpired:
            return Status(member, at, time.monotonic() - at, error=f"no answer within {TIMEOUT_S:g} s")
        took = time.monotonic() - at
        try:
            report = json.loads(done.stdout)
            return Status(member, at, took, report["healthy"], tuple(report["why"]))
        except (ValueError, KeyError, TypeError):
            printed = " ".join((done.stderr or done.stdout).split())[-200:]
            return Status(member, at, took, error=printed or "no output")
