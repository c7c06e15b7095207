"""Time the phases of a failover, from noticing that the primary is lost to the first confirmed write."""

from __future__ import annotations

import json
import logging
import time
from collections.abc import Callable, Mapping
from itertools import pairwise

from ha.quorum.record import Epoch

__all__ = ["PHASES", "Phases", "durations"]

log = logging.getLogger("ha.phases")
PHASES = ("noticed", "stood", "won", "promoted", "led", "confirmed")
"""In order. noticed: the followed primary was first seen unwell; stood: a candidacy began (the one that won);
won: enough votes; promoted: PostgreSQL takes writes; led: the epoch's row is written; confirmed: k standbys
confirm, so that the first client is acknowledged."""


def durations(stamps: Mapping[str, float]) -> dict[str, float]:
    """Return the seconds from each stamped phase to the next, and as `total` those from the first to the last."""
    known = [(name, stamps[name]) for name in PHASES if name in stamps]
    steps = {name: at - before for (_, before), (name, at) in pairwise(known)}
    return {**steps, "total": known[-1][1] - known[0][1]} if steps else {}


class Phases:
    """Holds the time stamps of the failover that this instance is winning, and the durations of the last one.

    won: called for each complete failover.
    """

    def __init__(
        self, won: Callable[[Epoch, Mapping[str, float]], None] = lambda epoch, seconds: None
    ) -> None:
        self._won = won
        self._stamps: dict[str, float] = {}
        self.last: Mapping[str, float] = {}
        self.epoch: Epoch | None = None

    def notice(self) -> None:
        """Stamp the beginning of a failover, unless one is under way."""
        self._stamps.setdefault("noticed", time.monotonic())

    def stamp(self, phase: str) -> None:
        """Stamp a phase, overwriting the stamp of a failed campaign. Raises KeyError for an unknown phase."""
        if phase not in PHASES:
            raise KeyError(phase)
        self._stamps[phase] = time.monotonic()

    def forget(self) -> None:
        """Drop the stamps: another member leads, or the primary was well after all."""
        self._stamps = {}

    def complete(self, epoch: Epoch) -> None:
        """Log and report the durations when k standbys confirm, once for each epoch."""
        if "led" not in self._stamps or "confirmed" in self._stamps:
            return
        self.stamp("confirmed")
        self.last, self.epoch = durations(self._stamps), epoch
        rounded = {name: round(seconds, 3) for name, seconds in self.last.items()}
        log.info("phases of %s, seconds: %s", epoch, json.dumps(rounded))
        self._won(epoch, self.last)
        self.forget()
