"""Track the cluster's recent failovers and the duration of their phases, for GET /failovers.

Every agent also stores the failovers that the others report, because the winner may be gone by the time an operator
reads them. decision_log.py saves them on the volume.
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

__all__ = ["FETCH_EVERY_S", "Failover", "Failovers", "merged"]

log = logging.getLogger("ha.failovers")
MAX_ENTRIES = 10
TIMEOUT_S = 1.0
FETCH_EVERY_S = 4.0
"""How often to fetch the peers' failovers.

An agent closes a connection that is idle for 5 s, and a new one would cost a TLS handshake.
"""


@dataclass(frozen=True)
class Failover:
    """One failover: its epoch, its winner, when the first write was acknowledged (Unix time), and its phases.

    kind: "failover" or "switchover". previous: the primary before it. Both are empty if there was no election, or if an
    agent of release 0.16 has passed the entry on.
    """

    epoch: int
    leader: str
    at: float
    seconds: Mapping[str, float]
    kind: str = ""
    previous: str = ""

    def to_json(self) -> dict[str, Any]:
        """Return this failover as an element of GET /failovers."""
        return {**vars(self), "seconds": dict(self.seconds)}

    @classmethod
    def from_json(cls, raw: Any) -> Failover:
        """Parse a failover that another agent reports. Raises ValueError if it is malformed."""
        try:
            seconds = {str(phase): float(took) for phase, took in raw["seconds"].items()}
            kind, previous = str(raw.get("kind", "")), str(raw.get("previous", ""))
            failover = cls(int(raw["epoch"]), str(raw["leader"]), float(raw["at"]), seconds, kind, previous)
        except (KeyError, TypeError, ValueError, AttributeError, OverflowError) as error:
            raise ValueError(f"not a failover: {error}") from error
        if not all(map(math.isfinite, (failover.at, *seconds.values()))):
            raise ValueError("not a failover: a time is not finite")
        return failover


def merged(known: Iterable[Failover], reported: Iterable[Failover]) -> tuple[Failover, ...]:
    """Return the latest failovers of both lists, newest first. If both have an epoch, `known` takes precedence."""
    each = {one.epoch: one for one in (*reported, *known)}
    return tuple(each[epoch] for epoch in sorted(each, reverse=True)[:MAX_ENTRIES])


class Failovers:
    """The failovers that this agent knows of. The main loop and a background task add them; HTTP threads read them."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._lock = threading.Lock()
        self._pollers: dict[Member, Poller] = {}
        self.known: tuple[Failover, ...] = ()
        self._since = 0.0
        """When the epoch numbers last restarted, as after a restore (Unix time), or 0. Older failovers are dropped.

        The ID of the cluster's history in the backup repository cannot replace this time: it exists only with backups
        on.
        """

    def to_json(self) -> dict[str, Any]:
        """Return the body of GET /failovers."""
        with self._lock:
            return {"failovers": [one.to_json() for one in self.known], "since": self._since}

    def merge_json(self, body: Any) -> None:
        """Merge the output of `to_json`, from a peer or from disk. Raises ValueError, KeyError and TypeError."""
        reported = [Failover.from_json(one) for one in body["failovers"]]
        since = body.get("since", 0.0)
        # Ignore a `since` in the future, which would hide every failover until then.
        self._merge(reported, since if 0 < since <= time.time() else 0.0)

    def restart_epochs(self) -> None:
        """Drop all failovers when epoch numbers restart at 0, or the old failovers would sort above new ones.

        Peers drop theirs when they read the new `since` time from GET /failovers.
        """
        self._merge((), time.time())

    def forget(self) -> None:
        """Drop the failovers that were loaded from another cluster's volume."""
        with self._lock:
            self.known, self._since = (), 0.0

    def won(self, epoch: Epoch, seconds: Mapping[str, float], kind: str = "", previous: str = "") -> None:
        """Add a failover that this instance has won, once its first write is acknowledged."""
        took = {phase: round(one, 3) for phase, one in seconds.items()}
        self._merge([Failover(int(epoch), self._settings.me, round(time.time(), 3), took, kind, previous)])

    def fetch(self, peers: Iterable[Member]) -> None:
        """Fetch the peers' failovers. Errors are ignored: an unreachable peer is queried again next time."""
        for peer in peers:
            try:
                if peer not in self._pollers:
                    self._pollers[peer] = Poller(self._settings, peer.host, TIMEOUT_S)
                self.merge_json(self._pollers[peer].get("failovers"))
            except (OSError, ValueError, KeyError, TypeError) as error:
                log.debug("could not fetch the failovers of %s: %s", peer.name, error)

    def _merge(self, reported: Iterable[Failover], since: float = 0.0) -> None:
        with self._lock:
            self._since = max(self._since, since)
            self.known = merged(self._recent(self.known), self._recent(reported))

    def _recent(self, failovers: Iterable[Failover]) -> list[Failover]:
        return [one for one in failovers if one.at >= self._since]
