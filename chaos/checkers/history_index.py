"""Index a history's events for the checkers, and work out when each fault was present.

A history is the log of all events of one run. To heal a fault is to undo it.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any

from kube_flask.chaos.events import (
    Budget,
    Decision,
    Event,
    Eviction,
    FaultMark,
    Health,
    Machine,
    Operation,
    PoolView,
    Present,
    Read,
    Run,
    Sample,
    Status,
)

NOBODY = Run("", "unknown", "unknown", (), 0, "unknown", "", 0.0)
"""The placeholder for a history without a `run` event."""
PHASES = "ha.phases: phases of "
"""The prefix of the log line in which an agent reports its failover's phases."""
ENDS = ("ha.node WARNING: decision step down: ", "ha.watchdog WARNING: decision end primary: ")
"""The prefixes of the lines that are logged when a primary is stopped by its agent, or by a hung agent's watchdog."""
REMOVAL = " leaves its Services, because "
ELECTION = ": decision stand "
"""Part of the line that an agent logs when it starts an election."""
STATUS_OBSERVED = "`ha status` is recorded while clients fail"
"""The line with which the status observer starts. Older histories, and those of other platforms, do not have it."""


@dataclass
class Rows:
    """The rows that one instance has in one table (`ledger` or `todos`)."""

    values: set[str] = field(default_factory=set)
    repeated: list[str] = field(default_factory=list)
    """One entry for every occurrence beyond the first."""
    complete: bool = False
    at: float = 0.0
    """When the first chunk of these rows was read."""


class HistoryIndex:
    """A history's events by type. Operations, reads and machine samples keep the file's order; others are by time.

    A million operations take about 400 MB, because each value is stored once, however many instances have it.
    """

    def __init__(self, events: Iterable[Event]) -> None:
        self.operations: list[Operation] = []
        self.by_value: dict[str, Operation] = {}
        """Each value's write: its first attempt, unless only a retry was acknowledged."""
        self.twice: list[str] = []
        """Values that more than one operation tried to write, not counting retries."""
        self.rows: dict[tuple[str, str], Rows] = {}
        """The rows by instance and table."""
        others: dict[type[Event], list[Any]] = defaultdict(list)
        retries = []
        for event in events:
            if isinstance(event, Operation):
                self.operations.append(event)
                if event.is_retry:
                    retries.append(event)
                    continue
                if event.value in self.by_value:
                    self.twice.append(event.value)
                self.by_value.setdefault(event.value, event)
            elif isinstance(event, Present):
                self._add_rows(event)
            elif (
                not isinstance(event, Decision)
                or event.text.startswith((PHASES, *ENDS, STATUS_OBSERVED))
                or ELECTION in event.text
                or REMOVAL in event.text
            ):
                others[type(event)].append(event)
        for retry in retries:
            if self.by_value.setdefault(retry.value, retry).outcome != "ok" and retry.outcome == "ok":
                self.by_value[retry.value] = retry

        def in_time(kind: type[Event]) -> list[Any]:
            return sorted(others[kind], key=lambda event: event.at)

        self.runs: list[Run] = others[Run]
        self.run = self.runs[0] if self.runs else NOBODY
        self.reads: list[Read] = others[Read]
        self.machines: list[Machine] = others[Machine]
        self.faults: list[FaultMark] = in_time(FaultMark)
        self.samples: list[Sample] = in_time(Sample)
        self.budgets: list[Budget] = in_time(Budget)
        self.evictions: list[Eviction] = in_time(Eviction)
        self.pools: list[PoolView] = in_time(PoolView)
        self.healths: list[Health] = in_time(Health)
        self.statuses: list[Status] = in_time(Status)
        self.has_status_observer = any(line.text == STATUS_OBSERVED for line in others[Decision])
        self.phases = [line for line in in_time(Decision) if line.text.startswith(PHASES)]
        """The log lines in which new primaries reported their failovers."""
        self.ends = [line for line in in_time(Decision) if line.text.startswith(ENDS)]
        """The log lines of primaries that fenced themselves."""
        self.elections = [line for line in in_time(Decision) if ELECTION in line.text]
        self.removals = [line for line in in_time(Decision) if REMOVAL in line.text]
        """The log lines of agents that took a pod out of its Services."""
        self.acknowledged = values_by_kind(op for op in self.operations if op.outcome == "ok")
        self._zero = min(injections(self.faults), default=self.run.at)

    def _add_rows(self, part: Present) -> None:
        key = (part.member, part.of)
        rows = self.rows.get(key)
        # If the rows are read a second time, the new read replaces the earlier complete one.
        if rows is None or rows.complete:
            rows = self.rows[key] = Rows(at=part.at)
        for value in part.values:
            operation = self.by_value.get(value)
            shared = operation.value if operation else value
            if shared in rows.values:
                rows.repeated.append(shared)
            else:
                rows.values.add(shared)
        rows.complete = part.last

    def clock(self, at: float) -> str:
        """Format a time as seconds since the first fault, or since the start of a run without faults."""
        return f"{at - self._zero:+.3f} s"

    def holding(self, of: str) -> dict[str, Rows]:
        """Return each instance's rows of one table, if they were read completely."""
        rows = {member: self.rows.get((member, of)) for member in self.run.members}
        return {member: held for member, held in rows.items() if held and held.complete}


def kind_of(workload: str) -> str:
    """Return the table that a workload uses: `todos` for the HTTP workloads, else `ledger`."""
    return "todos" if workload.startswith("todos") else "ledger"


def values_by_kind(attempts: Iterable[Operation | Read]) -> dict[str, set[str]]:
    """Return the attempts' values by table."""
    values: dict[str, set[str]] = defaultdict(set)
    for attempt in attempts:
        values[kind_of(attempt.workload)].add(attempt.value)
    return values


# -- when which fault was present ------------------------------------------------------------------


@dataclass
class Presence:
    """A fault from its injection until the platform was first seen healthy after its heal."""

    name: str
    on: str
    since: float
    healed: float
    until: float = math.inf


def presences(faults: Sequence[FaultMark], healths: Sequence[Health]) -> list[Presence]:
    """Return the faults in the order of their injection. Both arguments must be sorted by time.

    A fault without a heal event heals by itself. A healed fault may still have effects, such as a standby that is being
    cloned, so it counts as present until the platform is seen healthy.
    """
    found: list[Presence] = []
    still: dict[tuple[str, str], list[Presence]] = defaultdict(list)
    for mark in faults:
        of_this = still[mark.name, mark.on]
        if mark.action == "inject":
            found.append(Presence(mark.name, mark.on, mark.at, healed=mark.at))
            of_this.append(found[-1])
        elif of_this:
            of_this.pop(0).healed = mark.at
    healthy_at = [health.at for health in healths if not health.troubles]
    for fault in found:
        fault.until = next((at for at in healthy_at if at >= fault.healed), math.inf)
    return found


def present_in(found: Sequence[Presence], begin: float, end: float) -> list[Presence]:
    """Return the faults that were present at some moment from `begin` to `end`."""
    return [fault for fault in found if fault.since <= end and fault.until >= begin]


def injections(faults: Iterable[FaultMark]) -> list[float]:
    """Return the times at which faults were injected."""
    return [mark.at for mark in faults if mark.action == "inject"]


def last_mark(faults: Iterable[FaultMark]) -> float:
    """Return the time of the last injection or heal, or minus infinity if there was none."""
    return max((mark.at for mark in faults), default=-math.inf)
