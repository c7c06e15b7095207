"""Communicate with the other instances' agents: poll their status, send requests, and watch the followed primary.

Each peer is polled in its own thread, so that an unresponsive one delays no other. A status of None means no response.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from typing import Any

from ha.base.poll_interval import CALM_PERIOD_S, Pace
from ha.base.settings import MAX_VOTERS, Member, Settings
from ha.base.timeouts import ASSURED_S, FRESH_S
from ha.failover.election_timing import PrimaryObservation, PrimaryState, state_of
from ha.net.http import Interrupted, Poller, RequestError, call
from ha.net.services import for_each_pool
from ha.postgres.monitoring.status import Gone, NodeStatus, is_steady, observed_seconds
from ha.quorum.record import Epoch, Lost, Memory
from ha.quorum.sizes import largest_known, sizes_that_count
from ha.quorum.vote_record import quorum_of

__all__ = ["PERIOD_S", "Heard", "Peers", "Watcher", "wake_others", "wake_peers"]

log = logging.getLogger("ha.peers")
PERIOD_S = 0.25
TIMEOUT_S = 1.0
WAKE_S = 0.5
GONE_WORDS = ("refused", "reset", "Network is unreachable")
"""Errors that show that no agent listens. The last comes from a deleted pod's placeholder address in /etc/hosts."""
Heard = Callable[[Member, "NodeStatus | Gone | None", float], None]
"""Called after every poll with the peer, the result, and the time of the poll (monotonic seconds)."""


class Peers:
    """The HTTP client for the other instances' agents. It works while PostgreSQL is down on either side."""

    def __init__(
        self,
        settings: Settings,
        heard: Heard = lambda member, answer, at: None,
        news: Callable[[], None] = lambda: None,
        pace: Pace | None = None,
    ) -> None:
        self._pace = pace or Pace()
        self._quorum = quorum_of(settings)
        self._reach = len(settings.members)
        self._own: Memory = Lost("the agent has not loaded the vote record yet")
        self._settings = settings = settings.resized(MAX_VOTERS)
        self._heard, self._news = heard, news
        self.poll_events = {peer.name: threading.Event() for peer in settings.peers}
        """One event for each peer. Setting it makes that peer's thread poll at once."""
        self._awaited: set[str] = set()
        self._sessions = {peer.name: Poller(settings, peer.host, TIMEOUT_S) for peer in settings.peers}
        self._latest: dict[str, tuple[NodeStatus, float]] = {}
        self._since = 0.0
        self._posts = ThreadPoolExecutor(max_workers=4 * len(settings.members), thread_name_prefix="post")

    def poll_now(self) -> None:
        """Poll all peers now, and call the `news` callback after each response."""
        self._pace.alert()
        for name, event in self.poll_events.items():
            self._awaited.add(name)
            event.set()

    def extend(self, wanted: int, own: Memory, lsn: int) -> None:
        """Set which ordinals to poll: the configured ones, and those that still vote according to any vote record."""
        self._own = own
        theirs = [
            n for one in self.voter_statuses().values() if one for n in sizes_that_count(one.memory, one.lsn)
        ]
        before, self._reach = self._reach, max([wanted, *sizes_that_count(own, lsn), *theirs])
        if self._reach > before:
            self.poll_now()

    def is_expected(self, peer: Member) -> bool:
        """Return whether that instance is currently polled."""
        return peer.ordinal < self._reach

    def voter_statuses(self) -> dict[str, NodeStatus | None]:
        """Return the peers' cached statuses, without instances that have never been voting (failover.md, rule 20)."""
        answers = self.all_statuses()
        peers = [peer for peer in self._settings.peers if peer.name in answers]
        records = {peer.ordinal: one.memory for peer in peers if (one := answers[peer.name])}
        known = largest_known(self._quorum.resized(self._reach), self._own, records)
        return {peer.name: answers[peer.name] for peer in peers if peer.ordinal < known}

    def all_statuses(self) -> dict[str, NodeStatus | None]:
        """Return the cached status of every other voting or configured instance; None if it is older than FRESH_S."""
        now, latest = time.monotonic(), dict(self._latest)
        since = max(self._since, now - FRESH_S)
        fresh = {name: answer for name, (answer, at) in latest.items() if at >= since}
        return {peer.name: fresh.get(peer.name) for peer in self._settings.peers if self.is_expected(peer)}

    def forget(self) -> None:
        """Invalidate all cached statuses. After a restore they describe data that no instance has any more."""
        self._since = time.monotonic()

    def fetch_status(self, member: Member, within_s: float) -> NodeStatus | None:
        """Fetch one instance's status now, bypassing the cache. Return None if it does not respond."""
        with closing(Poller(self._settings, member.host, within_s)) as session:
            answer = self._fetch_status(session, member)
        return answer if isinstance(answer, NodeStatus) else None

    def post(self, member: Member, path: str, body: Any, timeout_s: float) -> Future[Any]:
        """Send a POST in the background. The future yields the JSON response, or None on a timeout or error."""
        return self._posts.submit(self._post, member, path, body, timeout_s)

    def poll(self, peer: Member) -> float:
        """Poll one instance, and return the delay until the next poll.

        In a healthy cluster this is a long poll: the other agent responds after a second, or as soon as its state
        changes.
        """
        at, is_awaited = time.monotonic(), peer.name in self._awaited
        self._awaited.discard(peer.name)
        hold_s = CALM_PERIOD_S if self._pace.is_calm else 0.0
        try:
            answer = self._fetch_status(self._sessions[peer.name], peer, hold_s)
        except Interrupted:
            self._pace.alert()
            return 0.0
        # If this process was paused meanwhile, the response is older than its arrival time.
        answered_at = min(time.monotonic(), at + hold_s)
        if isinstance(answer, NodeStatus):
            self._latest[peer.name] = (answer, answered_at)
        elif isinstance(answer, Gone):
            self._latest.pop(peer.name, None)
        self._heard(peer, answer, answered_at)
        if not (isinstance(answer, NodeStatus) and is_steady(answer)):
            self._pace.alert()
        if is_awaited or peer.name in self._awaited:
            self._news()
        return max(0.0 if hold_s else 0.02, PERIOD_S - (time.monotonic() - at))

    def _fetch_status(self, session: Poller, member: Member, hold_s: float = 0.0) -> NodeStatus | Gone | None:
        """Request the status. Raises Interrupted if the connection closes during a long poll."""
        try:
            return NodeStatus.from_json(session.get("status", hold_s))
        except Interrupted:
            raise
        except OSError as error:
            log.debug("%s: %s", member.name, error)
            return Gone() if any(word in str(error) for word in GONE_WORDS) else None
        except ValueError as error:
            log.debug("%s sent an invalid response: %s", member.name, error)
            # Reconnect next time: another pod may have taken over this IP address, and an open connection would keep
            # reaching that pod.
            session.close()
            return None

    def _post(self, member: Member, path: str, body: Any, timeout_s: float) -> Any:
        try:
            answer = call("POST", self._settings, member.host, path, timeout_s, order=body)
            return answer.json() if answer.ok else None
        except (RequestError, ValueError) as error:
            log.debug("%s does not respond to /%s: %s", member.name, path, error)
            return None


class Watcher:
    """Tracks the state of the primary that this standby follows: the standby's failure detector.

    The primary's agent reports its epoch and whether replication makes progress. While it does, this instance refuses
    votes (failover.md, rule 6). If that agent stops responding or reports that PostgreSQL is down, this instance starts
    an election, long before repmgrd notices. `notice` is called whenever the state changes to an unhealthy one.
    """

    def __init__(
        self,
        sync_standbys: int,
        followed_primary: Callable[[], tuple[Member, Epoch] | None],
        receives: Callable[[], bool],
        notice: Callable[[], None],
    ) -> None:
        self._sync_standbys = sync_standbys
        self._followed = followed_primary
        self._receives = receives
        self._notice = notice
        self._state = PrimaryState.NO_PRIMARY
        self._no_progress = self._unheard = (0.0, time.monotonic())
        """Two timers: the seconds without replication progress, and since the peer last answered as primary.

        Each is paired with the time of the last poll.
        """
        self._assured: tuple[Epoch, float] | None = None

    @property
    def observation(self) -> PrimaryObservation:
        """The primary's latest state, and how long it has been unhealthy."""
        counted = self._no_progress if self._state is PrimaryState.NO_PROGRESS else self._unheard
        return PrimaryObservation(self._state, _until(counted, time.monotonic())[0])

    @property
    def assured(self) -> Epoch | None:
        """The epoch of the primary that has just reported progress, while this standby streams from it."""
        epoch, at = self._assured or (None, 0.0)
        return epoch if time.monotonic() - at <= ASSURED_S and self._receives() else None

    def forget(self) -> None:
        """Reset the state when the upstream changes, because it describes the former primary."""
        self._assured, self._state = None, PrimaryState.NO_PRIMARY
        self._no_progress = self._unheard = (0.0, time.monotonic())

    def observe(self, member: Member, answer: NodeStatus | Gone | None, at: float) -> None:
        """Update the state with the result of polling `member` at the monotonic time `at`."""
        followed = self._followed()
        if followed is None or followed[0] != member:
            return
        state = state_of(answer, followed[1], self._sync_standbys)
        now, is_healthy = time.monotonic(), state is PrimaryState.HEALTHY
        if self._state is PrimaryState.HEALTHY:
            # The primary was healthy until just before this response, however long the long poll took. All standbys
            # must count from the same instant, or the second candidate would not leave the first enough time.
            self._no_progress = self._unheard = (0.0, max(self._unheard[1], at - PERIOD_S))
        self._no_progress = (0.0, at) if is_healthy else _until(self._no_progress, now)
        self._unheard = (
            (0.0, at) if is_healthy or state is PrimaryState.NO_PROGRESS else _until(self._unheard, now)
        )
        if is_healthy:
            self._assured = (followed[1], at)
        if state in (PrimaryState.DOWN, PrimaryState.SWITCHOVER, PrimaryState.GONE):
            self._assured = None
        worse = state is not self._state and state is not PrimaryState.HEALTHY
        self._state = state
        if worse:
            log.info("decision notice: %s, primary of epoch %s: %s", member.name, followed[1], state.value)
            self._notice()


def _until(counted: tuple[float, float], now: float) -> tuple[float, float]:
    """Advance a pair of (elapsed seconds, time of the last poll) to `now`."""
    seconds, polled_at = counted
    return seconds + observed_seconds(polled_at, now), now


def wake_others(settings: Settings) -> None:
    """Notify all instances and pooler pods of a new primary, each in a separate thread."""
    wake_peers(settings)
    for_each_pool(settings, lambda address: _wake_one(settings, address))


def wake_peers(settings: Settings) -> None:
    """Make all other instances poll their peers now. One that misses the request polls soon anyway."""
    for peer in settings.peers:
        threading.Thread(target=_wake_one, args=(settings, peer.host), name="wake", daemon=True).start()


def _wake_one(settings: Settings, address: str) -> None:
    try:
        call("POST", settings, address, "wake", WAKE_S)
    except RequestError as error:
        log.debug("could not notify %s: %s", address, error)
