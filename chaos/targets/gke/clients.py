"""The clients of a run in the cluster, as the runner sees them: started, counted, ended, their history read."""

from __future__ import annotations

import json
import subprocess
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from chaos.events import Event, parse
from chaos.history import History
from chaos.observers.on_node import shifted
from chaos.targets.client_plan import Plan
from chaos.targets.gke.nodes import JOB, Command, Programs, into_pod
from chaos.targets.target import TargetError
from cluster.gke.settings import GkeSettings

SYNC_S = 2.0
"""Every question is a process in the clients' pod."""
SILENT_S = 60.0
"""Without an answer from the clients for this time a run is given up; a fault may silence them for a while."""
COLLECT_S = 600.0

PINGS = 10
WORST_S = 1.0
"""An offset that may be wrong by more would move a fault among the answers that it is judged by."""
# One line back for each line in: the moment of that machine's clock.
CLOCK = "import sys, time\nfor _ in sys.stdin: print(time.monotonic(), flush=True)"


def inside(settings: GkeSettings, *words: str, stdin: str | None = None) -> Command:
    """Return a command of chaos.targets.clients_in_pod in the clients' pod."""
    return into_pod(
        settings, f"job/{JOB}", "python3", "-m", "chaos.targets.clients_in_pod", *words, stdin=stdin
    )


def collected(text: str, offset: float) -> tuple[list[Event], Mapping[str, Any]]:
    """Return the events of a history from another machine on our clock, and the object in its last line.

    Raises TargetError when something of it is missing.
    """
    *lines, last = text.splitlines() or [""]
    try:
        summary = json.loads(last)
        events = [shifted(parse(json.loads(line)), offset) for line in lines]
    except ValueError as error:
        raise TargetError(f"The clients' history cannot be read: {error}.") from error
    if not isinstance(summary, dict) or summary.get("lines") != len(lines):
        raise TargetError(f"Of the clients' history only {len(lines)} lines arrived: {last[:200]}.")
    return events, summary


@dataclass
class RemoteLoad:
    """The clients of one run in the Job's pod. Every method raises TargetError."""

    tool: Programs
    settings: GkeSettings
    plan: Plan
    history: History
    pools: Callable[[], Mapping[str, str]]
    """Returns the addresses of pgpool's pods by name."""
    offset: float
    """What to add to the clients' clock."""

    def __post_init__(self) -> None:
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._follow, name="clients", daemon=True)
        self._status: Mapping[str, Any] = {}
        self._heard = time.monotonic()
        self._why = ""

    @property
    def rates(self) -> Mapping[str, float]:
        """Operations a second by workload."""
        return dict(self._status.get("rates", {}))

    def counts(self) -> Mapping[str, int]:
        """Return what was acknowledged when the clients were asked last, some seconds ago."""
        if self._status.get("ended") or self._status.get("alive") is False:
            why = self._status.get("error") or "no reason is known"
            raise TargetError(f"The clients in the cluster ended: {why}. See `kubectl logs job/{JOB}`.")
        if time.monotonic() - self._heard > SILENT_S:
            raise TargetError(f"The clients were not heard of for {SILENT_S:g} s: {self._why}")
        return dict(self._status.get("counts", {}))

    def __enter__(self) -> RemoteLoad:
        self._ask("start", stdin=self.plan.to_json())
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
                raise TargetError(f"The clients in the cluster did not end well: {why}.")
        except TargetError:
            # What came before tells more.
            if kind is None:
                raise

    def _follow(self) -> None:
        while not self._stop.wait(SYNC_S):
            try:
                self.sync()
            except TargetError as error:
                self._why = str(error)

    def sync(self) -> None:
        """Tell where the pools are, and learn what was acknowledged."""
        self._ask("sync", self.plan.run, stdin=json.dumps(dict(self.pools())))

    def _ask(self, *words: str, stdin: str) -> None:
        output = self.tool.run(inside(self.settings, *words, stdin=stdin))
        self._status = {**self._status, **json.loads(output or "{}")}
        self._heard = time.monotonic()


def offset_of(pings: Sequence[tuple[float, float, float]]) -> tuple[float, float]:
    """Return what to add to the other clock to have ours, and the largest error, in seconds.

    A ping is when it was sent, what the other clock showed, and when that came back. The quickest one is the most
    precise (Cristian's algorithm): the other clock was read somewhere on its way. Raises ValueError without any.
    """
    sent, theirs, came = min(pings, key=lambda ping: ping[2] - ping[0])
    return (sent + came) / 2 - theirs, (came - sent) / 2


def pings(settings: GkeSettings) -> Command:
    """Return the command that answers every line with a moment."""
    return into_pod(settings, f"job/{JOB}", "python3", "-u", "-c", CLOCK, stdin="")


def clock_of(settings: GkeSettings) -> float:
    """Return what to add to the clients' clock, in seconds. Raises TargetError."""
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
    if error > WORST_S:
        raise TargetError(
            f"The clients' clock is known to {error:.1f} s only; the way to the cluster is too slow."
        )
    return offset
