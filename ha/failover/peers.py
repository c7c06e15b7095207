"""Communicate with the other instances' agents: receive their status, and send them requests.

Each peer has a link (ha/net/link.py) and a thread of its own, so that an unresponsive one delays no other. A status
of None means no response.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Collection
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from typing import Any

from ha.base.poll_interval import CALM_PERIOD_S, Pace
from ha.base.settings import MAX_VOTERS, Member, Settings
from ha.base.timeouts import FRESH_S, SILENT_LINK_S
from ha.failover.status_feed import has_changed
from ha.net.http import Poller, RequestError, call, link_request
from ha.net.link import Link
from ha.postgres.monitoring.status import Gone, NodeStatus, is_steady
from ha.quorum.record import Lost, Memory
from ha.quorum.sizes import largest_known, sizes_that_count
from ha.quorum.vote_record import quorum_of

__all__ = ["PERIOD_S", "Heard", "Peers"]

log = logging.getLogger("ha.peers")
PERIOD_S = 0.25
TIMEOUT_S = 1.0
GONE_WORDS = ("refused", "reset", "Network is unreachable")
"""Errors that show that no agent listens. The last comes from a deleted pod's placeholder address in /etc/hosts."""
Heard = Callable[[Member, "NodeStatus | Gone | None", float], None]
"""Called with a peer, its status or the lack of one, and the time of that result (monotonic seconds)."""


class Requester:
    """Sends requests on a link, one at a time, so that none waits behind a slow one."""

    def __init__(self) -> None:
        self._link: Link | None = None
        self._reply: Future[Any] | None = None
        self._lock = threading.Lock()

    def send(self, request: Any) -> Future[Any] | None:
        """Send the request and return its future, or None if there is no free link."""
        with self._lock:
            link, self._link = self._link, None
            if link is None:
                return None
            self._reply = reply = Future[Any]()
        link.send(request)
        return reply

    def finish(self, body: Any, link: Link | None) -> None:
        """End the open request, if there is one, with this reply. link: the link for the next request."""
        with self._lock:
            reply, self._reply, self._link = self._reply, None, link
        if reply:
            reply.set_result(body)


class Peers:
    """The client for the other instances' agents. It works while PostgreSQL is down on either side.

    news: called when a peer's status has changed.
    """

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
        self._requesters = {peer.name: Requester() for peer in settings.peers}
        self._sessions = {peer.name: Poller(settings, peer.host, TIMEOUT_S) for peer in settings.peers}
        self._latest: dict[str, tuple[NodeStatus, float]] = {}
        self._addresses: dict[str, str] = {}
        """The IP address at which each peer last had a link."""
        self._since = 0.0
        self._posts = ThreadPoolExecutor(max_workers=4 * len(settings.members), thread_name_prefix="post")

    def poll_now(self) -> None:
        """Poll the peers without a link now."""
        self._pace.alert()
        for event in self.poll_events.values():
            event.set()

    def extend(self, wanted: int, own: Memory, lsn: int) -> None:
        """Set which ordinals to poll: the configured ones, and those that still vote according to any vote record."""
        self._own = own
        theirs = [
            n
            for one in self.voter_statuses().values()
            if one
            for n in sizes_that_count(one.vote_record, one.lsn)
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
        records = {peer.ordinal: one.vote_record for peer in peers if (one := answers[peer.name])}
        known = largest_known(self._quorum.resized(self._reach), self._own, records)
        return {peer.name: answers[peer.name] for peer in peers if peer.ordinal < known}

    def all_statuses(self) -> dict[str, NodeStatus | None]:
        """Return the cached status of every other voting or configured instance; None if it is older than FRESH_S."""
        now, latest = time.monotonic(), dict(self._latest)
        since = max(self._since, now - FRESH_S)
        fresh = {name: answer for name, (answer, at) in latest.items() if at >= since}
        return {peer.name: fresh.get(peer.name) for peer in self._settings.peers if self.is_expected(peer)}

    def names_at(self, addresses: Collection[str]) -> frozenset[str]:
        """Return the names of the peers whose links lead to these IP addresses."""
        return frozenset(name for name, address in dict(self._addresses).items() if address in addresses)

    def forget(self) -> None:
        """Invalidate all cached statuses. After a restore they describe data that no instance has any more."""
        self._since = time.monotonic()

    def fetch_status(self, member: Member, within_s: float) -> NodeStatus | None:
        """Fetch one instance's status now, bypassing the cache. Return None if it does not respond."""
        with closing(Poller(self._settings, member.host, within_s)) as session:
            try:
                return NodeStatus.from_json(session.get("status"))
            except (OSError, ValueError) as error:
                log.debug("%s: %s", member.name, error)
                return None

    def post(self, member: Member, path: str, body: Any, timeout_s: float) -> Future[Any]:
        """Send a POST in the background. The future yields the JSON response, or None on an error.

        timeout_s applies only without a link. On a link, a request lasts as long as the peer sends heartbeats.
        """
        requester = self._requesters.get(member.name)
        sent = requester.send(link_request(self._settings, path, body)) if requester else None
        return sent or self._posts.submit(self._post, member, path, body, timeout_s)

    def poll(self, peer: Member) -> float:
        """Request a peer's status, and receive its next ones while its link lasts. Return the pause after that."""
        at, session, link = time.monotonic(), self._sessions[peer.name], None
        try:
            raw, link = session.subscribe("status")
            self._store(peer, NodeStatus.from_json(raw), at)
            self._receive(peer, link)
        except (OSError, ValueError) as error:
            log.debug("%s: %s", peer.name, error)
            # Another pod may have taken over this IP address, and an open connection would keep reaching that pod.
            session.close()
            is_gone = isinstance(error, OSError) and any(word in str(error) for word in GONE_WORDS)
            # After a broken link, only a new connection shows whether the agent still listens.
            if not link:
                self._store(peer, Gone() if is_gone else None, at)
        finally:
            if link:
                link.close()
                self._requesters[peer.name].finish(None, None)
        return max(0.0 if link else 0.02, PERIOD_S - (time.monotonic() - at))

    def _receive(self, peer: Member, link: Link) -> None:
        """Handle a link's messages until it is silent or not needed. Raises OSError and ValueError."""
        requester, heard_at = self._requesters[peer.name], time.monotonic()
        requester.finish(None, link)
        self._addresses[peer.name] = link.address
        while self.is_expected(peer):
            due_at = max(time.monotonic(), heard_at + CALM_PERIOD_S)
            messages = link.receive(due_at + TIMEOUT_S - time.monotonic())
            # If this process was paused meanwhile, the messages are older than their arrival time.
            now = time.monotonic()
            if not messages:
                self._store(peer, None, due_at)
            if now - heard_at >= SILENT_LINK_S:
                return
            for message in messages:
                match message:
                    case {"status": raw}:
                        heard_at = now
                        self._store(peer, NodeStatus.from_json(raw), min(now, due_at + PERIOD_S))
                    case {"reply": body}:
                        requester.finish(body, link)

    def _store(self, peer: Member, answer: NodeStatus | Gone | None, at: float) -> None:
        before, _ = self._latest.get(peer.name, (None, 0.0))
        status = answer if isinstance(answer, NodeStatus) else None
        if status:
            self._latest[peer.name] = (status, at)
        elif answer:
            self._latest.pop(peer.name, None)
        self._heard(peer, answer, at)
        if not (status and is_steady(status)):
            self._pace.alert()
        if answer and has_changed(before, status):
            self._news()

    def _post(self, member: Member, path: str, body: Any, timeout_s: float) -> Any:
        try:
            answer = call("POST", self._settings, member.host, path, timeout_s, order=body)
            return answer.json() if answer.ok else None
        except (RequestError, ValueError) as error:
            log.debug("%s does not respond to /%s: %s", member.name, path, error)
            return None
