"""All talk with the other members' agents: what they say, requests, and how a standby watches its primary.

Each has a thread of its own, so that a silent one delays no other. Silence is an answer too (None).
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
from ha.base.settings import MOST_MEMBERS, Member, Settings
from ha.failover.election_timing import PrimaryState, Sight, state_of
from ha.net.http import Interrupted, Poller, RequestError, call
from ha.net.services import for_each_pool
from ha.postgres.status import Gone, NodeStatus, is_steady, looked_s
from ha.quorum.record import Epoch, Lost, Memory
from ha.quorum.sizes import counting, largest_known
from ha.quorum.vote_record import quorum_of

__all__ = ["PERIOD_S", "Heard", "Peers", "Watcher", "wake_others", "wake_peers"]

log = logging.getLogger("ha.peers")
PERIOD_S = 0.25
UNEXPECTED_S = 60.0
"""The rest of a thread whose instance is neither member nor wanted; `extend` ends it."""
TIMEOUT_S = 1.0
WAKE_S = 0.5
FRESH_S = 2.25
"""How long an answer counts. The next one may be held for a second, and under heavy load an agent needs most of another
second to answer."""
ASSURED_S = 2.0
"""How long a standby refuses votes after its primary has reported progress."""
GONE_WORDS = ("refused", "reset", "Network is unreachable")
"""The last is what the address means that the hosts file has for a pod there is not (ha/net/hosts_file.py)."""
Heard = Callable[[Member, "NodeStatus | Gone | None", float], None]
"""Told of every answer: from whom, what, and when it was asked for (monotonic seconds)."""


class Peers:
    """The members' agents over HTTP; works while PostgreSQL is down on either side."""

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
        self._own: Memory = Lost("the agent has not read it yet")
        self._settings = settings = settings.resized(MOST_MEMBERS)
        self._heard, self._news = heard, news
        self.hurried = {peer.name: threading.Event() for peer in settings.peers}
        """Set for who is to be asked now."""
        self._awaited: set[str] = set()
        self._sessions = {peer.name: Poller(settings, peer.host, TIMEOUT_S) for peer in settings.peers}
        self._latest: dict[str, tuple[NodeStatus, float]] = {}
        self._since = 0.0
        self._posts = ThreadPoolExecutor(max_workers=4 * len(settings.members), thread_name_prefix="post")

    def hurry(self) -> None:
        """Ask all members now, and tell `news` of each answer: one of them has something to say."""
        self._pace.alert()
        for name, event in self.hurried.items():
            self._awaited.add(name)
            event.set()

    def extend(self, wanted: int, own: Memory, lsn: int) -> None:
        """Ask from now on the wanted members, and those under each number that counts here or at one that answers."""
        self._own = own
        theirs = [n for one in self.ask().values() if one for n in counting(one.memory, one.lsn)]
        before, self._reach = self._reach, max([wanted, *counting(own, lsn), *theirs])
        if self._reach > before:
            self.hurry()

    def is_expected(self, peer: Member) -> bool:
        """Whether that instance is asked at present."""
        return peer.ordinal < self._reach

    def ask(self) -> dict[str, NodeStatus | None]:
        """As `ask_all`, without those that were never members (failover.md, rule 20)."""
        answers = self.ask_all()
        peers = [peer for peer in self._settings.peers if peer.name in answers]
        records = {peer.ordinal: one.memory for peer in peers if (one := answers[peer.name])}
        known = largest_known(self._quorum.resized(self._reach), self._own, records)
        return {peer.name: answers[peer.name] for peer in peers if peer.ordinal < known}

    def ask_all(self) -> dict[str, NodeStatus | None]:
        """Return the latest answer of every other voting or wanted instance; None if it is older than FRESH_S."""
        now, latest = time.monotonic(), dict(self._latest)
        since = max(self._since, now - FRESH_S)
        told = {name: answer for name, (answer, at) in latest.items() if at >= since}
        return {peer.name: told.get(peer.name) for peer in self._settings.peers if self.is_expected(peer)}

    def forget(self) -> None:
        """What was said until now is about data that nobody has any more."""
        self._since = time.monotonic()

    def now(self, member: Member, within_s: float) -> NodeStatus | None:
        """What one member says to a question of this moment; None for silence."""
        with closing(Poller(self._settings, member.host, within_s)) as session:
            answer = self._look(session, member)
        return answer if isinstance(answer, NodeStatus) else None

    def post(self, member: Member, path: str, body: Any, timeout_s: float) -> Future[Any]:
        """A request of the vote; the future gives the JSON answer, or None for silence or an error."""
        return self._posts.submit(self._post, member, path, body, timeout_s)

    def look(self, peer: Member) -> float:
        """Poll one instance, and return the pause until the next poll.

        In a healthy cluster this is a long poll: the other agent answers after a second, or when anything happens.
        """
        if not self.is_expected(peer):
            return UNEXPECTED_S
        at, is_awaited = time.monotonic(), peer.name in self._awaited
        self._awaited.discard(peer.name)
        hold_s = CALM_PERIOD_S if self._pace.is_calm else 0.0
        try:
            answer = self._look(self._sessions[peer.name], peer, hold_s)
        except Interrupted:
            self._pace.alert()
            return 0.0
        # If this process was paused meanwhile, the answer is older than its arrival.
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

    def _look(self, session: Poller, member: Member, hold_s: float = 0.0) -> NodeStatus | Gone | None:
        """Request the status. Raises Interrupted if the connection closes during a long poll."""
        try:
            return NodeStatus.from_json(session.get("status", hold_s))
        except Interrupted:
            raise
        except OSError as error:
            log.debug("%s: %s", member.name, error)
            return Gone() if any(word in str(error) for word in GONE_WORDS) else None
        except ValueError as error:
            log.debug("%s is silent: %s", member.name, error)
            # Another pod may have its address by now, and a connection that is kept would stay with that one.
            session.close()
            return None

    def _post(self, member: Member, path: str, body: Any, timeout_s: float) -> Any:
        try:
            answer = call("POST", self._settings, member.host, path, timeout_s, order=body)
            return answer.json() if answer.ok else None
        except (RequestError, ValueError) as error:
            log.debug("%s does not answer /%s: %s", member.name, path, error)
            return None


class Watcher:
    """What was seen last of the primary that this instance follows.

    That primary's agent reports its epoch and whether replication makes progress. That makes this instance refuse
    votes (failover.md, rule 6). When that agent is silent, or says that its PostgreSQL is down, this instance starts an
    election, long before repmgrd has noticed. `notice` is called when a state is worse than the one before.
    """

    def __init__(
        self,
        sync_standbys: int,
        whom: Callable[[], tuple[Member, Epoch] | None],
        receives: Callable[[], bool],
        notice: Callable[[], None],
    ) -> None:
        self._sync_standbys = sync_standbys
        self._whom = whom
        self._receives = receives
        self._notice = notice
        self._state = PrimaryState.NOBODY
        self._unwell = self._unheard = (0.0, time.monotonic())
        """The seconds without progress, and without an answer as the primary, each with the time of its poll."""
        self._assured: tuple[Epoch, float] | None = None

    @property
    def sight(self) -> Sight:
        """What was seen last."""
        counted = self._unwell if self._state is PrimaryState.ALONE else self._unheard
        return Sight(self._state, _until(counted, time.monotonic())[0])

    @property
    def assured(self) -> Epoch | None:
        """The epoch of the primary that has just reported progress, while this standby streams from it."""
        epoch, at = self._assured or (None, 0.0)
        return epoch if time.monotonic() - at <= ASSURED_S and self._receives() else None

    def forget(self) -> None:
        """The upstream has changed: what was said before is about another one."""
        self._assured, self._state = None, PrimaryState.NOBODY
        self._unwell = self._unheard = (0.0, time.monotonic())

    def heard(self, member: Member, answer: NodeStatus | Gone | None, at: float) -> None:
        """Take in what one member answered, or did not, to a question of the monotonic second `at`."""
        followed = self._whom()
        if followed is None or followed[0] != member:
            return
        state = state_of(answer, followed[1], self._sync_standbys)
        now, is_well = time.monotonic(), state is PrimaryState.WELL
        if self._state is PrimaryState.WELL:
            # It was well until shortly before this answer, however long the poll was held. Standbys must count from the
            # same instant, or the second candidate would not leave time to the first.
            self._unwell = self._unheard = (0.0, max(self._unheard[1], at - PERIOD_S))
        self._unwell = (0.0, at) if is_well else _until(self._unwell, now)
        self._unheard = (0.0, at) if is_well or state is PrimaryState.ALONE else _until(self._unheard, now)
        if is_well:
            self._assured = (followed[1], at)
        if state in (PrimaryState.DOWN, PrimaryState.LEAVING, PrimaryState.GONE):
            self._assured = None
        worse = state is not self._state and state is not PrimaryState.WELL
        self._state = state
        if worse:
            log.info("decision notice: %s, which leads %s: %s", member.name, followed[1], state.value)
            self._notice()


def _until(counted: tuple[float, float], now: float) -> tuple[float, float]:
    """Continue a count of seconds, given with the time of its last poll, up to now."""
    seconds, polled_at = counted
    return seconds + looked_s(polled_at, now), now


def wake_others(settings: Settings) -> None:
    """Tell every member and every pool pod of a new primary, each in a thread of its own."""
    wake_peers(settings)
    for_each_pool(settings, lambda address: _wake_one(settings, address))


def wake_peers(settings: Settings) -> None:
    """Tell every member to look at all others now; one that does not hear it does so by itself soon."""
    for peer in settings.peers:
        threading.Thread(target=_wake_one, args=(settings, peer.host), name="wake", daemon=True).start()


def _wake_one(settings: Settings, address: str) -> None:
    try:
        call("POST", settings, address, "wake", WAKE_S)
    except RequestError as error:
        log.debug("%s was not woken: %s", address, error)
