"""Send this instance's status to the agents that have a link to it: as a heartbeat, and at once when it changes."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from ha.base.timeouts import FRESH_S
from ha.net.link import Link
from ha.postgres.monitoring.status import NodeStatus

__all__ = ["StatusFeed", "has_changed"]


def has_changed(before: NodeStatus | None, now: NodeStatus | None) -> bool:
    """Return whether two statuses differ in something that another instance may be waiting for."""

    def essence(one: NodeStatus) -> object:
        wal = (
            (one.has_replayed_all_wal, max(one.lsn, one.received))
            if one.in_recovery and not one.streaming
            else None
        )
        return (
            one.role,
            one.vote_record,
            one.primary_in_epoch,
            one.progressing_epoch,
            one.handing_over,
            one.confirming,
            wal,
        )

    return (before and essence(before)) != (now and essence(now))


class StatusFeed:
    """The links on which other agents receive this instance's status. Any thread may call its methods."""

    def __init__(self, status: Callable[[], NodeStatus]) -> None:
        self._status = status
        self._links: list[Link] = []
        self._sent: NodeStatus | None = None
        # Without the lock, an older status could overtake a newer one.
        self._lock = threading.Lock()

    @contextmanager
    def subscribed(self, link: Link) -> Iterator[None]:
        """Send the status on this link during the block."""
        self._links.append(link)
        try:
            self.publish(always=True)
            yield
        finally:
            self._links.remove(link)

    def unreached(self) -> set[str]:
        """Return the addresses to which this instance's statuses have been lost on the network for FRESH_S.

        If only outgoing packets are dropped, one more heartbeat from there still arrives, and would delay the fencing.
        """
        links = tuple(self._links)
        reached = {link.address for link in links if link.unacknowledged_s() < FRESH_S}
        return {link.address for link in links} - reached

    def publish(self, *, always: bool = False) -> None:
        """Send the status if it has changed, or `always`. This does not wait for the network."""
        if not self._links:
            return
        with self._lock:
            status = self._status()
            if always or has_changed(self._sent, status):
                self._sent, message = status, {"status": status.to_json()}
                for link in tuple(self._links):
                    link.send(message)
