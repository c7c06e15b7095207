"""Turn the agents' lists of recent failovers and switchovers into the bars of the /cluster page."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Any

__all__ = ["PHASES", "SHOWN", "Failover", "failovers"]

SHOWN = 10
PHASES = {
    "stood": "detect",
    "won": "elect",
    "promoted": "promote",
    "led": "record",
    "confirmed": "acknowledge",
}
"""The phases of a failover: the agents' name for the end of each phase, and its label on the page."""
KINDS = {"failover": "Failover", "switchover": "Switchover"}


@dataclass(frozen=True)
class PhaseBar:
    """A phase of a failover: where its part of the bar begins and how wide it is, in percent."""

    phase: str
    word: str
    seconds: float
    start: float
    width: float


@dataclass(frozen=True)
class Failover:
    """One change of the primary. `kind` and `previous` are empty if an agent of release 0.16 has recorded it."""

    epoch: int
    leader: str
    previous: str
    kind: str
    at: datetime
    seconds: Mapping[str, float]
    steps: Sequence[PhaseBar] = ()

    @property
    def total(self) -> float:
        """Return the duration in seconds."""
        return sum(self.seconds.values())


def failovers(names: Sequence[str], answers: Iterable[Mapping[str, Any]]) -> list[Failover]:
    """Merge the instances' answers to GET /failovers, newest first, with all bars on one scale."""
    answers = list(answers)
    # A restore restarts the epochs, and an instance that is down still has the list from before it.
    since = max((answer.get("since", 0) for answer in answers), default=0)
    parsed = [_parse(names, raw) for answer in answers for raw in answer["failovers"]]
    recent = [entry for entry in parsed if entry and entry.at.timestamp() >= since]
    by_epoch = {entry.epoch: entry for entry in sorted(recent, key=lambda entry: entry.kind)}
    last = [by_epoch[epoch] for epoch in sorted(by_epoch, reverse=True)[:SHOWN]]
    scale = max((entry.total for entry in last), default=0) or 1
    return [replace(entry, steps=_steps(entry.seconds, scale)) for entry in last]


def _parse(names: Sequence[str], raw: Any) -> Failover | None:
    """Return None for a malformed entry, and for a primary that has started without an election, as the first does."""
    try:
        seconds = {phase: float(raw["seconds"][phase]) for phase in PHASES if phase in raw["seconds"]}
        is_plausible = all(0 <= took < 86_400 for took in seconds.values())
        if raw["leader"] not in names or "won" not in seconds or not is_plausible:
            return None
        previous = raw["previous"] if raw.get("previous") in names else ""
        kind, at = KINDS.get(raw.get("kind"), ""), datetime.fromtimestamp(raw["at"], UTC)
        return Failover(int(raw["epoch"]), raw["leader"], previous, kind, at, seconds)
    except (KeyError, TypeError, ValueError, OverflowError, OSError):
        return None


def _steps(took: Mapping[str, float], scale: float) -> list[PhaseBar]:
    steps, start = [], 0.0
    for phase, seconds in took.items():
        width = seconds / scale * 100
        steps.append(PhaseBar(phase, PHASES[phase], seconds, round(start, 2), round(width, 2)))
        start += width
    return steps
