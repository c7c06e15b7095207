"""Run both sides of an election: a candidate asks for votes, and a voter answers (failover.md, rules 2 and 4 to 9)."""

from __future__ import annotations

import logging
import threading
import time
from collections import Counter
from collections.abc import Iterable, Mapping
from concurrent.futures import FIRST_COMPLETED, Future, wait
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import Any

from ha.backup.lineage import mint
from ha.base.settings import Member, Settings
from ha.failover.actions import Actions
from ha.failover.election_timing import STICKY_S, has_withdrawn, is_outclassed, rival, sticks_to
from ha.failover.peers import Peers
from ha.failover.phases import Phases
from ha.postgres.status import NodeStatus
from ha.quorum.candidacy import Next, Verdict, close, count, lead, next_try, promised_since, start_election
from ha.quorum.record import NEVER, Epoch, Record, Sizes
from ha.quorum.sizes import counting, largest, merged
from ha.quorum.vote import (
    Act,
    Answer,
    Bound,
    Refused,
    Request,
    Silent,
    answer,
    answer_from_json,
    consider,
    request_to_json,
)
from ha.quorum.vote_record import Busy, Voter

__all__ = ["AGAIN_S", "Campaign", "ElectionResult", "VoteHandler", "VoteRequests"]

log = logging.getLogger("ha.vote")
ASK_S = 2.0
"""The timeout of one vote request. The voter stops receiving in 0.1 s, or waits 0.5 s for its lock; at three times a
machine's load that takes up to 2.1 s. No candidate waits for a vote that it does not need, so a long timeout costs
nothing."""
UNCLAIMED_S = 10.0
"""How long a won epoch waits for repmgrd to claim it by its promote_command."""
AGAIN_S = 0.05
"""The pause before a member that answered "not yet" is asked again. It grows by this much each time, or the requests
would keep that member and its machine busy."""
UNHEARD_S = 0.25
"""The longest such pause, and the pause for a member where nothing listens: its pod needs seconds to come back."""
LOCK_S = 0.5
"""How long a voter waits for its lock. The candidate waits 2 s for an answer, and asks a silent voter again."""
STILL_S = 0.5
"""How long a voter waits for a candidate to say whether it still is one. A silent one counts as a candidate."""
FRESH_S = 0.25
"""How old that answer may be: while a request waited for the lock, its candidate may have given up."""


@dataclass(frozen=True)
class ElectionResult:
    """The outcome of an election; `epoch` is the epoch won, or None."""

    epoch: Epoch | None
    why: str


class Campaign:
    """Runs this instance's candidacies, one at a time, until it leads or gives up."""

    def __init__(
        self, settings: Settings, voter: Voter, actions: Actions, peers: Peers, phases: Phases
    ) -> None:
        self._settings = settings
        self._voter = voter
        self._actions = actions
        self._peers = peers
        self._phases = phases
        self._failpoints = settings.failpoints
        self._one = threading.Lock()
        self._won_at = 0.0

    def run(
        self,
        why: str,
        seen: tuple[Epoch, ...] = (),
        handoff: Epoch | None = None,
        forced: int | None = None,
        members: int | None = None,
    ) -> ElectionResult:
        """Start an election and, if the votes suffice, lead. Raises CommandFailed, psycopg2.Error from the promotion.

        forced: how many votes are enough because an operator said so. members: the number that the handoff names.
        """
        outcome = self.win(why, seen, handoff, forced, members)
        return outcome if outcome.epoch is None else self.lead(outcome.epoch, forced=forced is not None)

    def win(
        self,
        why: str,
        seen: tuple[Epoch, ...] = (),
        handoff: Epoch | None = None,
        forced: int | None = None,
        members: int | None = None,
    ) -> ElectionResult:
        """Gather the votes for an epoch, and keep it open for `lead`."""
        if forced is None and is_outclassed(damage := self._actions.damage, self._peers.ask()):
            return ElectionResult(None, f"this instance cannot open its databases: {damage}")
        # An operator waits for a candidacy that is under way.
        if not self._one.acquire(timeout=0 if forced is None else UNCLAIMED_S):
            return ElectionResult(None, "this node is a candidate already")
        try:
            return self._win(why, seen, handoff, forced, members)
        finally:
            self._one.release()

    def lead(self, epoch: Epoch, *, forced: bool = False) -> ElectionResult:
        """Check again under the lock, record that this instance leads, and promote (rule 8)."""
        with self._voter.alone():
            bound = lead(self._voter.memory, self._actions.facts(), epoch, forced=forced)
            if not isinstance(bound, Bound):
                return ElectionResult(None, bound.why)
            self._voter.keep(self._renamed(bound.record) if forced else bound.record)
            # Only now: the others start no election against one that says it leads, for longer than it is held.
            self._failpoints.hold("hold-before-promote", self._actions.beat)
            self._actions.promote(epoch)
            return ElectionResult(epoch, f"promoted as primary of {epoch}")

    def _renamed(self, record: Record) -> Record:
        """Give the record a new lineage: the archive may hold WAL that only the missing members had."""
        if not self._settings.backup.on:
            return record
        return replace(record, lineage=mint(datetime.now(UTC), [record.lineage]))

    def close_unclaimed(self) -> None:
        """Close an epoch that was won for repmgrd and not claimed; called at every tick."""
        if time.monotonic() - self._won_at < UNCLAIMED_S or not self._one.acquire(blocking=False):
            return
        try:
            self._close()
        finally:
            self._one.release()

    def won(self) -> Epoch | None:
        """Return the epoch that this instance has won and does not lead yet."""
        memory = self._voter.memory
        return (
            memory.asking
            if isinstance(memory, Record) and time.monotonic() - self._won_at < UNCLAIMED_S
            else None
        )

    def _win(
        self,
        why: str,
        seen: tuple[Epoch, ...],
        handoff: Epoch | None,
        forced: int | None,
        members: int | None,
    ) -> ElectionResult:
        began, last = time.monotonic(), None
        sizes: Sizes = ()
        while True:
            with self._voter.alone():
                if last is not None and (promised := promised_since(self._voter.memory, last)):
                    return ElectionResult(None, promised)
                if self._actions.resuming:
                    return ElectionResult(None, "this node has won already, and is about to be promoted")
                # PostgreSQL would write that timeline into the history of its own.
                if why_not := self._actions.forget_unreached():
                    return ElectionResult(None, f"this node starts anew first: {why_not}")
                # Others leave a candidate alone as soon as they can see one.
                bound = start_election(
                    self._voter.quorum, self._voter.memory, self._actions.last_facts(), seen, sizes, members
                )
                if not isinstance(bound, Bound):
                    return ElectionResult(None, bound.why)
                self._voter.keep(bound.record)
                self._actions.detach()
            self._phases.stamp("stood")
            last = epoch = bound.record.promise
            log.info("decision stand with %s: %s", epoch, why)
            asking = VoteRequests(Request(epoch, handoff, bound.record.sizes), forced)
            step, verdict = self._ask(asking, self._voters(bound.record), began)
            if step is Next.LEAD:
                self._won_at = time.monotonic()
                self._phases.stamp("won")
                log.info("won %s in %.2f s: %s", epoch, time.monotonic() - began, verdict.why)
                return ElectionResult(epoch, verdict.why)
            self._close()
            log.info("gave up %s: %s", epoch, verdict.why)
            if step is not Next.AGAIN:
                return ElectionResult(None, verdict.why)
            refusals = [a for a in asking.answers.values() if isinstance(a, Refused)]
            seen, sizes = tuple(a.seen for a in refusals), merged(*(a.sizes for a in refusals))
            time.sleep(AGAIN_S)

    def _voters(self, record: Record) -> tuple[Member, ...]:
        """Return the other members under every cluster size that counts.

        An older LSN gives more of them, never fewer.
        """
        return self._settings.resized(max(counting(record, self._actions.status().lsn))).peers

    def _ask(self, asking: VoteRequests, voters: tuple[Member, ...], began: float) -> tuple[Next, Verdict]:
        """Ask all voters until the outcome is clear, without waiting for votes that are not needed."""
        for peer in voters:
            self._send(asking, peer)
        verdict = Verdict(False, "nobody has answered yet", own=True)
        while True:
            done, _ = wait(asking.futures, timeout=AGAIN_S, return_when=FIRST_COMPLETED)
            # Only when there is news: a count looks at PostgreSQL, under the lock that votes are given with.
            if asking.hear(done) or verdict.own or not self._is_candidate_with(asking.request.epoch):
                verdict = self._count(asking)
            step = next_try(verdict, asking.answers, time.monotonic() - began)
            if step is not Next.WAIT:
                return step, verdict
            if not asking.futures:
                time.sleep(AGAIN_S)
            self._ask_again(asking, voters)

    def _ask_again(self, asking: VoteRequests, voters: tuple[Member, ...]) -> None:
        """Ask again the voters whose pause after "not yet" is over; meanwhile another's answer may be enough."""
        for peer in voters:
            if asking.due(peer, time.monotonic()):
                self._send(asking, peer)

    def _send(self, asking: VoteRequests, peer: Member) -> None:
        asking.asked[peer.ordinal] = time.monotonic()
        asking.futures[self._peers.post(peer, "vote", request_to_json(asking.request), ASK_S)] = peer

    def _is_candidate_with(self, epoch: Epoch) -> bool:
        memory = self._voter.memory
        return isinstance(memory, Record) and memory.asking == epoch == memory.promise

    def _count(self, asking: VoteRequests) -> Verdict:
        if self._failpoints.on("gate-open"):
            return Verdict(True, "failpoint gate-open: nobody's vote counts")
        with self._voter.alone():
            facts = self._actions.facts()
            if facts.receiving:
                self._actions.detach()
            return count(self._voter.quorum, self._voter.told, facts, asking.answers, asking.forced)

    def _close(self) -> None:
        with self._voter.alone():
            if isinstance(self._voter.memory, Record) and self._voter.memory.asking is not None:
                self._voter.keep(close(self._voter.memory))


@dataclass
class VoteRequests:
    """The pending vote requests of one epoch, and the answers so far."""

    request: Request
    forced: int | None = None
    futures: dict[Future[Any], Member] = field(default_factory=dict)
    answers: dict[int, Answer] = field(default_factory=dict)
    asked: dict[int, float] = field(default_factory=dict)
    """When each voter was asked last, by ordinal, on the monotonic clock."""
    put_off: Counter[int] = field(default_factory=Counter)
    """How often each voter has answered "not yet"."""

    def hear(self, done: Iterable[Future[Any]]) -> bool:
        """Store the answers of finished requests, and return whether any is new."""
        new = {self.futures.pop(future).ordinal: answer_from_json(future.result()) for future in done}
        known = {ordinal: self.answers.get(ordinal) for ordinal in new}
        self.answers.update(new)
        self.put_off.update(o for o, answer in new.items() if isinstance(answer, Silent) and answer.heard)
        return any(
            answer != known[ordinal] and (not isinstance(answer, Silent) or answer.heard)
            for ordinal, answer in new.items()
        )

    def due(self, peer: Member, now: float) -> bool:
        """Return whether to ask this voter again, which has neither granted nor refused."""
        answer = self.answers.get(peer.ordinal)
        if not isinstance(answer, Silent) or peer in self.futures.values():
            return False
        pause_s = min(AGAIN_S * self.put_off[peer.ordinal], UNHEARD_S) if answer.heard else UNHEARD_S
        return now - self.asked[peer.ordinal] >= pause_s


class VoteHandler:
    """Answers candidates in the HTTP server's threads: it decides, records, stops receiving WAL, and replies."""

    def __init__(self, settings: Settings, voter: Voter, actions: Actions, peers: Peers) -> None:
        self._settings = settings
        self._voter = voter
        self._actions = actions
        self._peers = peers
        self._voted, self._voted_at = NEVER, 0.0

    def vote(self, request: Request) -> Answer:
        """Answer one vote request. After Silent the candidate asks again, and this instance stays bound meanwhile."""
        # Before the lock, for which everything else here waits: whom this asks may be silent.
        statuses = {epoch: self._ask(epoch) for epoch in self._depends_on(request)}
        heard_at = time.monotonic()
        try:
            with self._voter.alone(LOCK_S):
                if statuses and time.monotonic() - heard_at > FRESH_S:
                    return Silent("this node was busy, and what others have said is old by now")
                given = self._vote(request, statuses)
        except Busy as busy:
            return Silent(str(busy))
        log.info(
            "asked for %s%s: %s", request.epoch, " by a handoff" if request.handoff is not None else "", given
        )
        return given

    def _vote(self, request: Request, statuses: Mapping[Epoch, NodeStatus | None]) -> Answer:
        """Decide under the lock. statuses: what the candidates of these epochs have just reported."""
        voter, actions = self._voter, self._actions
        if not statuses.keys() >= self._depends_on(request):
            return Silent("this vote has begun to depend on another candidate")
        held = self._held(request.epoch)
        is_kept = held is not None and sticks_to(held, statuses[held], time.monotonic() - self._voted_at)
        decided = self._consider(request, held if is_kept else None)
        if not isinstance(decided, Bound):
            return decided
        if Act.STOP_PRIMARY in decided.acts and has_withdrawn(statuses[request.epoch], request.epoch):
            return Silent(f"the candidate of {request.epoch} has given it up")
        voter.keep(decided.record)
        if request.epoch != self._voted:
            self._voted, self._voted_at = request.epoch, time.monotonic()
        if Act.STOP_PRIMARY in decided.acts:
            log.warning("this node is primary and grants %s: immediate stop", request.epoch)
            actions.stop(f"it granted {request.epoch}", immediate=True)
        actions.detach()
        return answer(voter.told, actions.facts(), request.epoch)

    def _depends_on(self, request: Request) -> set[Epoch]:
        """Return the epochs whose candidates to ask first: one that holds this vote, one that would stop a primary."""
        held, decided = self._held(request.epoch), self._consider(request, None)
        stops = isinstance(decided, Bound) and Act.STOP_PRIMARY in decided.acts
        return ({held} if held is not None else set()) | ({request.epoch} if stops else set())

    def _consider(self, request: Request, voted_for: Epoch | None) -> Bound | Refused | Silent:
        facts = replace(self._actions.last_facts(), voted_for=voted_for)
        return consider(self._voter.quorum, self._voter.memory, facts, request)

    def _held(self, asked: Epoch) -> Epoch | None:
        """Return the epoch of another candidate that this instance voted for a moment ago."""
        held = rival(self._voter.memory, asked, largest(self._voter.memory) or len(self._settings.members))
        is_fresh = held == self._voted and time.monotonic() - self._voted_at < STICKY_S
        return held if is_fresh else None

    def _ask(self, epoch: Epoch) -> NodeStatus | None:
        """Ask the candidate of an epoch for its status: two may just have settled it, or one may have withdrawn."""
        return self._peers.now(self._voter.owner(epoch), STILL_S)
