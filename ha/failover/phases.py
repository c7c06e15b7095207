"""Time the phases of a failover, from detecting the primary's failure to the first acknowledged write.

The epoch's row is the row that a new primary first writes to `kube_flask.epochs`.
"""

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
"""The phases in order. noticed: the followed primary was first seen unhealthy. stood: the winning election began.
won: it had enough votes. promoted: PostgreSQL accepts writes. led: the epoch's row is written. confirmed: enough
synchronous standbys acknowledge, so that commits return again."""


def durations(stamps: Mapping[str, float]) -> dict[str, float]:
    """Return each phase's duration since the previous recorded phase, and their sum as `total`."""
    known = [(name, stamps[name]) for name in PHASES if name in stamps]
    steps = {name: at - before for (_, before), (name, at) in pairwise(known)}
    return {**steps, "total": known[-1][1] - known[0][1]} if steps else {}


class Phases:
    """Holds the timestamps of the failover that this instance is winning, and the durations of the last one.

    won: called for each completed failover, with its durations and the arguments of `elected`.
    """

    def __init__(self, won: Callable[[Epoch, Mapping[str, float], str, str], None] = lambda *_: None) -> None:
        self._won = won
        self._stamps: dict[str, float] = {}
        self._kind = self._previous = ""
        self.last: Mapping[str, float] = {}
        self.epoch: Epoch | None = None

    def notice(self) -> None:
        """Record the start of a failover, unless one is in progress."""
        self._stamps.setdefault("noticed", time.monotonic())

    def stamp(self, phase: str) -> None:
        """Record the time of a phase, replacing that of a lost election. Raises KeyError for an unknown phase."""
        if phase not in PHASES:
            raise KeyError(phase)
        self._stamps[phase] = time.monotonic()

    def elected(self, kind: str, previous: str) -> None:
        """Record a won election: whether it is a "failover" or a "switchover", and the previous primary."""
        self._kind, self._previous = kind, previous
        self.stamp("won")

    def forget(self) -> None:
        """Drop the timestamps, because another instance became primary or the primary was healthy after all."""
        self._stamps, self._kind, self._previous = {}, "", ""

    def complete(self, epoch: Epoch) -> None:
        """Log and report the durations, once for each epoch. Called when enough standbys acknowledge commits."""
        if "led" not in self._stamps or "confirmed" in self._stamps:
            return
        self.stamp("confirmed")
        self.last, self.epoch = durations(self._stamps), epoch
        rounded = {name: round(seconds, 3) for name, seconds in self.last.items()}
        log.info("phases of %s, seconds: %s", epoch, json.dumps(rounded))
        self._won(epoch, self.last, self._kind, self._previous)
        self.forget()
