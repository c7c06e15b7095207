"""Controls the clients in the GKE cluster from this machine: starts, polls and stops them, and gets their history."""

from __future__ import annotations

import json
import subprocess
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from kube_flask.chaos.events import Event, parse
from kube_flask.chaos.history import History
from kube_flask.chaos.observers.on_node import shifted
from kube_flask.chaos.target import TargetError
from kube_flask.chaos.targets.client_plan import Plan
from kube_flask.chaos.targets.gke.nodes import JOB, Command, CommandRunner, into_pod
from kube_flask.gke.settings import GkeSettings

SYNC_S = 2.0
"""The poll interval. Each poll starts a process in the clients' pod."""
SILENT_S = 60.0
"""Abort the run if the clients' pod does not answer for this long. A fault can cause a shorter silence."""
COLLECT_S = 600.0

PINGS = 10
MAX_CLOCK_ERROR_S = 1.0
"""The largest acceptable clock offset error. A larger one could misorder faults and client operations."""
# Prints the pod's monotonic clock for each line of input.
CLOCK = "import sys, time\nfor _ in sys.stdin: print(time.monotonic(), flush=True)"


def inside(settings: GkeSettings, *words: str, stdin: str | None = None) -> Command:
    """Return a command of chaos.targets.clients_in_pod in the clients' pod."""
    return into_pod(
        settings,
        f"job/{JOB}",
        "python3",
        "-m",
        "kube_flask.chaos.targets.clients_in_pod",
        *words,
        stdin=stdin,
    )


def collected(text: str, offset: float) -> tuple[list[Event], Mapping[str, Any]]:
    """Parse the output of `stop` into events on this machine's clock and the summary in its last line.

    Raises TargetError if the output is incomplete.
    """
    *lines, last = text.splitlines() or [""]
    try:
        summary = json.loads(last)
        events = [shifted(parse(json.loads(line)), offset) for line in lines]
    except ValueError as error:
        raise TargetError(f"The clients' history cannot be read: {error}.") from error
    if not isinstance(summary, dict) or summary.get("lines") != len(lines):
        raise TargetError(f"Only {len(lines)} lines of the clients' history arrived: {last[:200]}.")
    return events, summary


@dataclass
class RemoteLoad:
    """The clients of one run in the Job's pod. Every method raises TargetError."""

    tool: CommandRunner
    settings: GkeSettings
    plan: Plan
    history: History
    pools: Callable[[], Mapping[str, str]]
    """Returns the addresses of pgpool's pods by name."""
    offset: float
    """Seconds to add to the clients' clock to get this machine's."""

    def __post_init__(self) -> None:
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._follow, name="clients", daemon=True)
        self._status: Mapping[str, Any] = {}
        self._last_answer_at = time.monotonic()
        self._why = ""

    @property
    def rates(self) -> Mapping[str, float]:
        """Operations per second, by workload."""
        return dict(self._status.get("rates", {}))

    def counts(self) -> Mapping[str, int]:
        """Return the counts of acknowledged operations as of the last poll, a few seconds ago."""
        if self._status.get("ended") or self._status.get("alive") is False:
            why = self._status.get("error") or "no reason is known"
            raise TargetError(f"The clients in the cluster exited: {why}. See `kubectl logs job/{JOB}`.")
        if time.monotonic() - self._last_answer_at > SILENT_S:
            raise TargetError(f"The clients have not answered for {SILENT_S:g} s: {self._why}")
        return dict(self._status.get("counts", {}))

    def __enter__(self) -> RemoteLoad:
        self._call("start", stdin=self.plan.to_json())
        self._thread.start()
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        self._stop.set()
        self._thread.join()
        try:
            output = self.tool.run(inside(self.settings, "stop", self.plan.run), COLLECT_S)
            events, summary = collected(output, self.offset)
            for event in events:
                self.history.append(event)
            if why := summary.get("error") or ("" if summary.get("ended") else "they were killed"):
                raise TargetError(f"The clients in the cluster did not exit cleanly: {why}.")
        except TargetError:
            # Do not hide the exception that is already propagating.
            if kind is None:
                raise

    def _follow(self) -> None:
        while not self._stop.wait(SYNC_S):
            try:
                self.sync()
            except TargetError as error:
                self._why = str(error)

    def sync(self) -> None:
        """Send the current pooler addresses and fetch the clients' status."""
        self._call("sync", self.plan.run, stdin=json.dumps(dict(self.pools())))

    def _call(self, *words: str, stdin: str) -> None:
        output = self.tool.run(inside(self.settings, *words, stdin=stdin))
        self._status = {**self._status, **json.loads(output or "{}")}
        self._last_answer_at = time.monotonic()


def offset_of(pings: Sequence[tuple[float, float, float]]) -> tuple[float, float]:
    """Return the offset from the remote clock to the local one, and its maximum error, in seconds.

    A ping is (local send time, remote time, local receive time). The shortest round trip gives the best estimate
    (Cristian's algorithm). Raises ValueError if there are no pings.
    """
    sent, theirs, came = min(pings, key=lambda ping: ping[2] - ping[0])
    return (sent + came) / 2 - theirs, (came - sent) / 2


def pings(settings: GkeSettings) -> Command:
    """Return the command that answers each line of input with the time in the clients' pod."""
    return into_pod(settings, f"job/{JOB}", "python3", "-u", "-c", CLOCK, stdin="")


def clock_offset(settings: GkeSettings) -> float:
    """Measure the seconds to add to the clients' clock to get this machine's. Raises TargetError."""
    pipe = subprocess.PIPE
    with subprocess.Popen(pings(settings).words, stdin=pipe, stdout=pipe, text=True, bufsize=1) as process:
        assert process.stdin
        assert process.stdout
        found = []
        try:
            for _ in range(PINGS):
                sent = time.monotonic()
                process.stdin.write("\n")
                found.append((sent, float(process.stdout.readline()), time.monotonic()))
        except (OSError, ValueError) as why:
            raise TargetError(
                f"The clock of the clients cannot be read ({why}); see `kubectl get pods`."
            ) from why
    offset, error = offset_of(found)
    if error > MAX_CLOCK_ERROR_S:
        raise TargetError(
            f"The clients' clock is accurate only to {error:.1f} s; the connection to the cluster is too slow."
        )
    return offset
