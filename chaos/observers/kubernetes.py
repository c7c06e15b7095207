"""Observers that use the Kubernetes API: the PodDisruptionBudget, evictions, and decisions in the pods' logs."""

from __future__ import annotations

import re
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from queue import SimpleQueue

from kube_flask.chaos.events import Decision, Eviction
from kube_flask.chaos.history import History
from kube_flask.chaos.kube import ALLOWED, Kube, KubeError

EVERY_S = 1.0
"""Each poll makes up to four API requests. Five polls a second would use a tenth of a two-core machine."""


@dataclass(frozen=True)
class Budgets:
    """Records the status of the instances' PodDisruptionBudget, and a dry-run eviction of each Ready pod in turn.

    A dry run is decided exactly like a real eviction, but changes nothing. The queue holds the real evictions that
    faults requested, which are recorded too.
    """

    kube: Kube
    requested: SimpleQueue[Eviction]
    name: str = "budget"

    def observe(self, history: History, stop: threading.Event) -> None:
        """Poll until `stop` is set. A request that the API server does not answer records no event."""
        turn = 0
        while not stop.is_set():
            began = time.monotonic()
            with suppress(KubeError):
                self._poll(history, turn)
            turn += 1
            stop.wait(max(0.0, began + EVERY_S - time.monotonic()))
        self._record_requested(history)

    def _record_requested(self, history: History) -> None:
        while not self.requested.empty():
            history.append(self.requested.get())

    def _poll(self, history: History, turn: int) -> None:
        self._record_requested(history)
        budget = self.kube.budget("postgres")
        history.append(budget)
        ready = self._ready()
        if not ready:
            return
        pod, at = ready[turn % len(ready)], time.monotonic()
        status = self.kube.evict(pod, dry_run=True)
        # An allowed eviction may be correct if the Ready pods changed meanwhile: this one may have failed, or the
        # missing one may have become Ready. A busy API server can take seconds for the request.
        if status != ALLOWED or len(ready) >= budget.expected or self._ready() == ready:
            history.append(Eviction(pod, at, status, dry_run=True, ready=len(ready)))

    def _ready(self) -> list[str]:
        return [pod.name for pod in self.kube.pods("postgres") if pod.is_available]


# -- decisions -------------------------------------------------------------------------------------

STAMPED = re.compile(r"(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(?:\.\d+)?Z) (.*)")
"""A log line with the kubelet's timestamp. The kubelet's own errors about an unreadable log have none."""
DECISIONS = {
    r"\S+ \S+ INFO (ha\.\w+) (.*)": r"\1: \2",
    r"\S+ \S+ (WARNING|ERROR|CRITICAL) (ha\.\w+) (.*)": r"\2 \1: \3",
    r"\[[^]]+\] \[(NOTICE|WARNING|ERROR|ALERT|CRIT|EMERG)\] (.*)": r"repmgrd \1: \2",
    r"\S+ \S+ \S+ \[\d+\] (?:LOG|FATAL|PANIC):  ("
    r"(?:received promote request|selected new timeline ID|database system is (?:ready|shut down)"
    r"|received (?:fast|immediate|smart) shutdown request|terminating any other active server processes"
    r"|started streaming WAL|replication terminated by primary server).*)": r"postgres: \1",
    r"\S+ \S+ (main|pcp_child|health_check\d*) pid \d+: (?:LOG|WARNING):  ("
    r"(?:=== |set new primary|failover: |failover done|find_primary_node: primary node is|setting backend node"
    r"|received (?:failback|degenerate)|health check failed).*)": r"pgpool \1: \2",
}
"""Patterns of the log lines that report a decision, and the text to record, which starts with the component's name."""
LOGS_S = 1.0
"""The default interval of log polls. A deleted pod's lines since the last poll are lost."""
MAX_LINES = 1000
"""Maximum lines per second of the interval. A busy primary logs 300 lines a second during a switchover."""


def order_of(stamp: str) -> tuple[str, str]:
    """Return a chronological sort key for a timestamp. The kubelet omits trailing zeros of the fraction."""
    whole, _, fraction = stamp.removesuffix("Z").partition(".")
    return whole, fraction.ljust(9, "0")


def decision_in(text: str) -> str | None:
    """Return the decision in a log line of a postgres or pgpool pod, or None if the line has none."""
    for line, decision in DECISIONS.items():
        if match := re.fullmatch(line, text):
            return match.expand(decision)
    return None


@dataclass(frozen=True)
class Decisions:
    """Records the decisions in the logs of all instances and pooler pods, with the kubelet's timestamps.

    Logs are polled, not followed. For a followed log, the kubelet checks with containerd after every line that the
    container still runs, which uses a sixth of two cores during a switchover.
    """

    kube: Kube
    every_s: float = LOGS_S
    name: str = "decisions"

    def observe(self, history: History, stop: threading.Event) -> None:
        """Read logs until `stop` is set, with one thread per pod."""
        began = time.monotonic()
        # Computed once, because all kind nodes share one clock, which agrees with this machine's.
        offset = began - time.time()
        first = order_of(datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ"))
        newest: dict[str, tuple[str, str]] = {}
        threads: dict[str, threading.Thread] = {}

        def record(pod: str, stamp: str, text: str) -> None:
            if order_of(stamp) <= newest.get(pod, first):
                return  # Already seen, or older than this run.
            newest[pod] = order_of(stamp)
            if (what := decision_in(text)) is not None:
                history.append(Decision(pod, datetime.fromisoformat(stamp).timestamp() + offset, what))

        def read_new_pods() -> None:
            with suppress(KubeError):
                for pod in self.kube.pods():
                    is_read = pod.name in threads and threads[pod.name].is_alive()
                    if pod.component in ("postgres", "pgpool") and pod.container_id and not is_read:
                        what = (pod.name, began, record, stop)
                        threads[pod.name] = threading.Thread(target=self._poll_log, args=what, daemon=True)
                        threads[pod.name].start()

        while not stop.is_set():
            read_new_pods()
            stop.wait(self.every_s)
        read_new_pods()
        for thread in threads.values():
            thread.join()

    def _poll_log(
        self, pod: str, read_at: float, record: Callable[[str, str, str], None], stop: threading.Event
    ) -> None:
        """Poll a pod's log until `stop`, then once more. Return if the pod is gone; its successor gets a new thread."""
        is_last = False
        while not is_last:
            is_last = stop.wait(self.every_s)
            now = time.monotonic()
            try:
                # The API takes whole seconds on the node's clock, so polls overlap and return some lines twice.
                lines = self.kube.log(pod, now - read_at + LOGS_S, round(MAX_LINES * self.every_s))
            except KubeError as error:
                if error.is_missing:
                    return
                continue
            for match in filter(None, map(STAMPED.match, lines)):
                record(pod, match[1], match[2])
            read_at = now
