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
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from itertools import cycle, islice
from subprocess import DEVNULL, PIPE

from kube_flask.chaos.checkers.history_index import STATUS_OBSERVED
from kube_flask.chaos.checkers.status import NOTICED_S, is_sql_client
from kube_flask.chaos.events import Decision, Status
from kube_flask.chaos.history import History
from kube_flask.chaos.observers.on_node import Place
from kube_flask.chaos.observers.watch import SOURCE
from kube_flask.chaos.target import Load, TargetError
from kube_flask.chaos.targets.health import STATUS

POLL_S = 0.5
"""Interval between polls of the clients' counts."""
PAUSE_S = 3.0
"""The time between an answer and the next request."""
SLOW_S = 15.0
"""The next instance is queried after this time without an answer. The slow command goes on, and its answer counts.

On a full CPU, a pod with a small CPU request can need longer than this for the command. A repetition would too.
"""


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
        requests: dict[str, Future[bool]] = {}
        with ThreadPoolExecutor(len(self._members)) as threads:
            while not stop.wait(POLL_S):
                if self._longest_outage(self._load.counts()) < NOTICED_S or time.monotonic() < due:
                    continue
                for member in islice(turns, len(self._members)):
                    if member not in requests or requests[member].done():
                        requests[member] = threads.submit(self._record, member, history, stop)
                        with suppress(TimeoutError):
                            if requests[member].result(SLOW_S):
                                break
                    if stop.is_set():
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

    def _record(self, member: str, history: History, stop: threading.Event) -> bool:
        """Request one instance's status, record the result, and return whether it has a verdict."""
        status = self._request(member, stop)
        history.append(status)
        return not status.error

    def _request(self, member: str, stop: threading.Event) -> Status:
        self._locate(member)
        at = time.monotonic()
        if member not in self._places:
            return Status(member, at, 0.0, error="its container was not found")
        command = self._places[member](["sh", "-c", STATUS])
        output = _output_of(command, lambda: stop.is_set() and time.monotonic() - at > SLOW_S)
        took = time.monotonic() - at
        if output is None:
            return Status(member, at, took, error=f"no answer within {took:.0f} s")
        stdout, stderr = output
        try:
            report = json.loads(stdout)
            return Status(member, at, took, report["healthy"], tuple(report["why"]))
        except ValueError, KeyError, TypeError:
            printed = " ".join((stderr or stdout).split())[-200:]
            return Status(member, at, took, error=printed or "no output")


def _output_of(command: Sequence[str], must_give_up: Callable[[], bool]) -> tuple[str, str] | None:
    """Return a command's stdout and stderr. Kill it and return None once `must_give_up` is true."""
    with subprocess.Popen(command, stdin=DEVNULL, stdout=PIPE, stderr=PIPE, text=True) as process:
        while not must_give_up():
            with suppress(subprocess.TimeoutExpired):
                return process.communicate(timeout=POLL_S)
        process.kill()
    return None
