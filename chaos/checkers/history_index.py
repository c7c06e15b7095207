"""A history sorted by what the checkers ask of it, and when which fault was present."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any

from chaos.events import (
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
)

NOBODY = Run("", "unknown", "unknown", (), 0, "unknown", "", 0.0)
"""Stands for the run of a history that does not say which it is."""
PHASES = "ha.phases: phases of "
"""How an agent's line about its failover begins."""
ENDS = ("ha.node WARNING: decision step down: ", "ha.watchdog WARNING: decision end primary: ")
"""How it begins when a primary ends because its agent wants it to, or hangs."""
ELECTION = ": decision stand "
"""Part of the line that an agent logs when it starts an election."""


@dataclass
class Rows:
    """What one member holds of one kind."""

    values: set[str] = field(default_factory=set)
    repeated: list[str] = field(default_factory=list)
    """One entry for every occurrence beyond the first."""
    complete: bool = False
    at: float = 0.0
    """When its first part was read."""


class HistoryIndex:
    """The events of a history by kind: operations, reads and machines in the order of the file, the others by time.

    One million operations take some 400 MB: a value is one string, however many members hold it.
    """

    def __init__(self, events: Iterable[Event]) -> None:
        self.operations: list[Operation] = []
        self.by_value: dict[str, Operation] = {}
        self.twice: list[str] = []
        """Values that more than one operation tried to write."""
        self.rows: dict[tuple[str, str], Rows] = {}
        """By member and kind."""
        others: dict[type[Event], list[Any]] = defaultdict(list)
        for event in events:
            if isinstance(event, Operation):
                self.operations.append(event)
                if event.value in self.by_value:
                    self.twice.append(event.value)
                self.by_value.setdefault(event.value, event)
            elif isinstance(event, Present):
                self._add_rows(event)
            elif (
                not isinstance(event, Decision)
                or event.text.startswith((PHASES, *ENDS))
                or ELECTION in event.text
            ):
                others[type(event)].append(event)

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
        self.phases = [line for line in in_time(Decision) if line.text.startswith(PHASES)]
        """What new primaries said of their failovers."""
        self.ends = [line for line in in_time(Decision) if line.text.startswith(ENDS)]
        """Primaries that ended themselves."""
        self.elections = [line for line in in_time(Decision) if ELECTION in line.text]
        self.acknowledged = values_by_kind(op for op in self.operations if op.outcome == "ok")
        self._zero = min(injections(self.faults), default=self.run.at)

    def _add_rows(self, part: Present) -> None:
        key = (part.member, part.of)
        rows = self.rows.get(key)
        # Rows that were read once more, from the start, replace those that were read before.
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
        """Write a moment: in seconds from the first injection, or from the start of the run."""
        return f"{at - self._zero:+.3f} s"

    def holding(self, of: str) -> dict[str, Rows]:
        """Return what the members of the run hold of a kind, as far as all of it is known."""
        rows = {member: self.rows.get((member, of)) for member in self.run.members}
        return {member: held for member, held in rows.items() if held and held.complete}


def kind_of(workload: str) -> str:
    """Return which rows a workload writes or reads: `todos...` go over HTTP, all others to the ledger."""
    return "todos" if workload.startswith("todos") else "ledger"


def values_by_kind(attempts: Iterable[Operation | Read]) -> dict[str, set[str]]:
    """Return the values of the attempts by the kind of rows they are about."""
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
    """Return the faults in the order of their injection; both arguments are in the order of time.

    A fault without a heal mark heals by itself. What is healed may still be felt (a standby that is cloned),
    so a second fault before the platform was seen healthy makes the two a combined one.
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
    well = [health.at for health in healths if not health.troubles]
    for fault in found:
        fault.until = next((at for at in well if at >= fault.healed), math.inf)
    return found


def present_in(found: Sequence[Presence], begin: float, end: float) -> list[Presence]:
    """Return the faults that were present at some moment from `begin` to `end`."""
    return [fault for fault in found if fault.since <= end and fault.until >= begin]


def injections(faults: Iterable[FaultMark]) -> list[float]:
    """Return when something was broken."""
    return [mark.at for mark in faults if mark.action == "inject"]


def last_mark(faults: Iterable[FaultMark]) -> float:
    """Return when the last thing was broken or healed; before all time when nothing was."""
    return max((mark.at for mark in faults), default=-math.inf)
