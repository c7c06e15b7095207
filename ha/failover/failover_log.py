"""Keep the cluster's last failovers and their phases, which people read at GET /failovers.

Every agent keeps its own and those that the others report: the winner may be gone when somebody asks.
history.py copies them to the volume.
"""

from __future__ import annotations

import logging
import math
import threading
import time
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from ha.base.settings import Member, Settings
from ha.net.http import Poller
from ha.quorum.record import Epoch

__all__ = ["ASK_EVERY_S", "Failover", "Failovers", "merged"]

log = logging.getLogger("ha.failovers")
KEPT = 10
TIMEOUT_S = 1.0
ASK_EVERY_S = 4.0
"""An agent closes a connection that is idle for 5 s, and a new one costs a TLS handshake."""


@dataclass(frozen=True)
class Failover:
    """One failover: its epoch, its winner, when the first write was confirmed (Unix time), and its phases."""

    epoch: int
    leader: str
    at: float
    seconds: Mapping[str, float]

    def to_json(self) -> dict[str, Any]:
        """Return this failover as an element of GET /failovers."""
        return {**vars(self), "seconds": dict(self.seconds)}

    @classmethod
    def from_json(cls, raw: Any) -> Failover:
        """Parse a failover that another agent reports. Raises ValueError when it is none."""
        try:
            seconds = {str(phase): float(took) for phase, took in raw["seconds"].items()}
            failover = cls(int(raw["epoch"]), str(raw["leader"]), float(raw["at"]), seconds)
        except (KeyError, TypeError, ValueError, AttributeError, OverflowError) as error:
            raise ValueError(f"not a failover: {error}") from error
        if not all(map(math.isfinite, (failover.at, *seconds.values()))):
            raise ValueError("not a failover: a time is no number")
        return failover


def merged(known: Iterable[Failover], reported: Iterable[Failover]) -> tuple[Failover, ...]:
    """Return the latest failovers of both lists, the newest first. For the same epoch the known one wins."""
    each = {one.epoch: one for one in (*reported, *known)}
    return tuple(each[epoch] for epoch in sorted(each, reverse=True)[:KEPT])


class Failovers:
    """The failovers that this agent knows. The loop adds its own, a thread asks the peers, HTTP threads read them."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._lock = threading.Lock()
        self._pollers: dict[Member, Poller] = {}
        self.known: tuple[Failover, ...] = ()
        self._since = 0.0
        """When the cluster's epochs began (Unix time), or 0. A lineage cannot tell: there is none without backups."""

    def to_json(self) -> dict[str, Any]:
        """Return the body of GET /failovers."""
        with self._lock:
            return {"failovers": [one.to_json() for one in self.known], "since": self._since}

    def hear(self, body: Any) -> None:
        """Learn from what `to_json` has returned, here or elsewhere. Raises ValueError, KeyError and TypeError."""
        reported = [Failover.from_json(one) for one in body["failovers"]]
        since = body.get("since", 0.0)
        # One in the future would hide every failover until then.
        self._learn(reported, since if 0 < since <= time.time() else 0.0)

    def begin_anew(self) -> None:
        """Note that epochs begin again: earlier failovers would outrank all to come. The peers hear of it."""
        self._learn((), time.time())

    def forget(self) -> None:
        """Drop what came with the volume of another cluster."""
        with self._lock:
            self.known, self._since = (), 0.0

    def won(self, epoch: Epoch, seconds: Mapping[str, float]) -> None:
        """Note that this instance leads, and that its first write is confirmed."""
        took = {phase: round(one, 3) for phase, one in seconds.items()}
        self._learn([Failover(int(epoch), self._settings.me, round(time.time(), 3), took)])

    def ask(self, peers: Iterable[Member]) -> None:
        """Fetch the peers' failovers.

        An agent of an earlier release has no such path; a silent one is asked next time.
        """
        for peer in peers:
            try:
                if peer not in self._pollers:
                    self._pollers[peer] = Poller(self._settings, peer.host, TIMEOUT_S)
                self.hear(self._pollers[peer].get("failovers"))
            except (OSError, ValueError, KeyError, TypeError) as error:
                log.debug("%s tells of no failovers: %s", peer.name, error)

    def _learn(self, reported: Iterable[Failover], since: float = 0.0) -> None:
        with self._lock:
            self._since = max(self._since, since)
            self.known = merged(self._recent(self.known), self._recent(reported))

    def _recent(self, failovers: Iterable[Failover]) -> list[Failover]:
        return [one for one in failovers if one.at >= self._since]
