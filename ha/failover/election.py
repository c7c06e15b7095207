"""Both sides of an election: a candidate requests votes, and a voter answers (failover.md, rules 2 and 4 to 9)."""

from __future__ import annotations

import logging
import time
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from concurrent.futures import FIRST_COMPLETED, Future, wait
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import Any

from ha.backup.lineage import mint
from ha.base.settings import Member, Settings
from ha.base.timeouts import LOCK_S, ROUND_S, STICKY_S, VOTE_TIMEOUT_S
from ha.failover.election_timing import (
    has_withdrawn,
    is_disqualified,
    is_election_under_way,
    rival,
    sticks_to,
)
from ha.failover.peers import Peers
from ha.failover.phases import Phases
from ha.failover.server_control import ServerControl
from ha.postgres.monitoring.status import LogOnce, NodeStatus
from ha.quorum.candidacy import Next, Verdict, close, count, lead, next_try, promised_since, start_election
from ha.quorum.record import NEVER, Epoch, Record, Sizes
from ha.quorum.sizes import largest, merged, sizes_that_count
from ha.quorum.vote import (
    Act,
    Answer,
    Bound,
    Facts,
    Refused,
    Request,
    Silent,
    answer,
    answer_from_json,
    consider,
    describe_answer,
    request_to_json,
)
from ha.quorum.vote_record import Busy, Voter

__all__ = ["RETRY_S", "Campaign", "ElectionResult", "VoteHandler", "VoteRequests"]

log = logging.getLogger("ha.vote")
RETRY_S = 0.05
"""The delay before a vote request is repeated to a voter that answered "not yet". It grows by this much each time, or
the requests would keep that voter's machine busy."""
MAX_RETRY_S = 0.25
"""The longest such delay, and the delay for an unreachable voter, whose pod needs seconds to come back."""
STATUS_TIMEOUT_S = 0.5
"""How long a voter waits for a candidate's status. Without a response it assumes that the candidacy is still open."""
FRESH_S = 0.25
"""The maximum age of that status: while a request waited for the vote lock, its candidate may have withdrawn."""


@dataclass(frozen=True)
class ElectionResult:
    """The outcome of an election; `epoch` is the epoch won, or None."""

    epoch: Epoch | None
    why: str


class Campaign:
    """Runs the elections in which this instance is the candidate. Only the decider calls it."""

    def __init__(
        self, settings: Settings, voter: Voter, control: ServerControl, peers: Peers, phases: Phases
    ) -> None:
        self._settings = settings
        self._voter = voter
        self._control = control
        self._peers = peers
        self._phases = phases
        self._failpoints = settings.failpoints

    def run(
        self,
        why: str,
        seen: tuple[Epoch, ...] = (),
        handoff: Epoch | None = None,
        forced: int | None = None,
        members: int | None = None,
        without: Collection[str] = (),
    ) -> ElectionResult:
        """Run an election, and promote if it is won. Raises CommandFailed and psycopg2.Error from the promotion.

        seen: epochs that the new one must exceed. handoff: the epoch of the primary that requests a switchover. forced:
        the number of votes that suffices for `ha unlock`. members: the new number of voting instances, if the
        election changes it. without: the instances whose WAL the operator gives up; their votes are not requested.
        """
        if forced is None and is_disqualified(damage := self._control.damage, self._peers.voter_statuses()):
            return ElectionResult(None, f"this instance cannot open its databases: {damage}")
        return self._win(why, seen, handoff, forced, members, without)

    def lead(self, epoch: Epoch, facts: Facts, *, forced: bool = False) -> ElectionResult:
        """Recheck under the vote lock, record this instance as primary, and promote (failover.md, rule 8).

        facts: those with which the votes were counted. The epoch begins at their LSN.
        """
        with self._voter.locked():
            bound = lead(self._voter.record, facts, epoch, forced=forced)
            if not isinstance(bound, Bound):
                return ElectionResult(None, bound.why)
            self._voter.persist(
                self._with_new_lineage(replace(bound.record, unlocked=epoch)) if forced else bound.record
            )
            # This test failpoint delays the promotion only after the win is recorded. Other instances then see the win,
            # and hold back their own elections for longer than the delay lasts.
            self._failpoints.hold("hold-before-promote", self._control.beat)
            self._control.promote(epoch)
            return ElectionResult(epoch, f"promoted as primary of {epoch}")

    def _with_new_lineage(self, record: Record) -> Record:
        """Start a new lineage (a separate history in the backup repository) after a forced promotion.

        The old lineage's WAL archive may hold WAL that only the missing instances had.
        """
        if not self._settings.backup.on:
            return record
        return replace(record, lineage=mint(datetime.now(UTC), [record.lineage]))

    def _win(
        self,
        why: str,
        seen: tuple[Epoch, ...],
        handoff: Epoch | None,
        forced: int | None,
        members: int | None,
        without: Collection[str],
    ) -> ElectionResult:
        began, last = time.monotonic(), None
        # `ha unlock` can promote the standby of a single instance, which votes under no size that it has on record.
        record = self._voter.record
        sizes: Sizes = ((members, record.floor),) if members and forced and isinstance(record, Record) else ()
        while True:
            with self._voter.locked():
                if last is not None and (promised := promised_since(self._voter.record, last)):
                    return ElectionResult(None, promised)
                if self._control.resuming:
                    return ElectionResult(None, "this instance has won already, and is about to be promoted")
                # On promotion PostgreSQL would write an unreached timeline into the history of its new one.
                if why_not := self._control.stop_if_timeline_unreached():
                    return ElectionResult(None, f"this instance must restart first: {why_not}")
                # Record the candidacy without querying PostgreSQL first. The sooner other instances see the candidacy,
                # the less likely they are to start competing elections.
                bound = start_election(
                    self._voter.quorum, self._voter.record, self._control.last_facts(), seen, sizes, members
                )
                if not isinstance(bound, Bound):
                    return ElectionResult(None, bound.why)
                self._voter.persist(bound.record)
                self._control.announce()
                self._control.detach()
            self._phases.stamp("stood")
            last = epoch = bound.record.promise
            log.info("decision stand with %s: %s", epoch, why)
            pending = VoteRequests(Request(epoch, handoff, bound.record.sizes), forced)
            voters = tuple(peer for peer in self._voters(bound.record) if peer.name not in without)
            step, verdict = self._collect_votes(pending, voters, began)
            if step is Next.LEAD:
                history = bound.record.history
                previous = self._voter.owner(history[-1].epoch).name if history else ""
                self._phases.elected("failover" if handoff is None else "switchover", previous)
                log.info("won %s in %.2f s: %s", epoch, time.monotonic() - began, verdict.why)
                return self.lead(epoch, pending.own, forced=forced is not None)
            self._close()
            log.info("lost the election for epoch %s: %s", epoch, verdict.why)
            if step is not Next.AGAIN:
                return ElectionResult(None, verdict.why)
            refusals = [a for a in pending.answers.values() if isinstance(a, Refused)]
            seen, sizes = tuple(a.seen for a in refusals), merged(*(a.sizes for a in refusals))
            time.sleep(RETRY_S)

    def _voters(self, record: Record) -> tuple[Member, ...]:
        """Return the other voting instances, for the largest cluster size that needs a quorum (failover.md, rule 19).

        A cached LSN is safe here: an older LSN gives more voters, never fewer.
        """
        return self._settings.resized(max(sizes_that_count(record, self._control.status().lsn))).peers

    def _collect_votes(
        self, pending: VoteRequests, voters: tuple[Member, ...], began: float
    ) -> tuple[Next, Verdict]:
        """Request votes until the outcome is clear, without waiting for votes that are not needed."""
        for peer in voters:
            self._send(pending, peer)
        # The candidate reads its own position while the voters work on theirs.
        verdict = self._count(pending)
        while True:
            self._control.beat()
            done, _ = wait(pending.futures, timeout=RETRY_S, return_when=FIRST_COMPLETED)
            # Count only when something may have changed, because counting holds the vote lock.
            if (
                pending.store_answers(done)
                or verdict.own
                or not self._is_candidate_with(pending.request.epoch)
            ):
                verdict = self._count(pending)
            step = self._next_step(pending, verdict, time.monotonic() - began)
            if step is not Next.WAIT:
                return step, verdict
            if not pending.futures:
                time.sleep(RETRY_S)
            self._retry_requests(pending, voters)

    def _next_step(self, pending: VoteRequests, verdict: Verdict, candidate_s: float) -> Next:
        """Decide how the election goes on. A new election would be no quicker than a slow one."""
        step, statuses = next_try(verdict, pending.answers, candidate_s), self._peers.voter_statuses()
        if step is Next.AGAIN and pending.request.handoff is None and pending.forced is None:
            return Next.GIVE_UP if is_election_under_way(statuses.values(), pending.request.epoch) else step
        if step is Next.GIVE_UP and not (verdict.lost or verdict.behind) and candidate_s < ROUND_S:
            able = sum(one.in_recovery and one.has_complete_data for one in statuses.values() if one)
            return Next.WAIT if able + 1 >= self._voter.quorum.needed else step
        return step

    def _retry_requests(self, pending: VoteRequests, voters: tuple[Member, ...]) -> None:
        """Repeat the request to undecided voters whose delay is over, without blocking on any of them."""
        for peer in voters:
            if pending.due(peer, time.monotonic()):
                self._send(pending, peer)

    def _send(self, pending: VoteRequests, peer: Member) -> None:
        pending.sent_at[peer.ordinal] = time.monotonic()
        pending.futures[self._peers.post(peer, "vote", request_to_json(pending.request), VOTE_TIMEOUT_S)] = (
            peer
        )

    def _is_candidate_with(self, epoch: Epoch) -> bool:
        memory = self._voter.record
        return isinstance(memory, Record) and memory.asking == epoch == memory.promise

    def _count(self, pending: VoteRequests) -> Verdict:
        with self._voter.locked():
            # Without an upstream and with all WAL replayed, the position is final (failover.md, rule 4).
            if pending.own.receiving or not (pending.own.replayed and self._control.standby):
                pending.own = self._control.facts()
            if pending.own.receiving:
                self._control.detach()
            if self._failpoints.on("gate-open"):
                return Verdict(True, "failpoint gate-open: the vote is bypassed")
            answers = {ordinal: self._as_counted(ordinal, one) for ordinal, one in pending.answers.items()}
            return count(self._voter.quorum, self._voter.voting_record, pending.own, answers, pending.forced)

    def _as_counted(self, ordinal: int, given: Answer) -> Answer:
        """Expect no vote soon from a stopped PostgreSQL. A candidate that is behind then makes way at once."""
        if not isinstance(given, Silent):
            return given
        status = self._peers.all_statuses().get(self._settings.member_at(ordinal).name)
        return replace(given, heard=False) if status and status.role == "stopped" else given

    def _close(self) -> None:
        with self._voter.locked():
            if isinstance(self._voter.record, Record) and self._voter.record.asking is not None:
                self._voter.persist(close(self._voter.record))


@dataclass
class VoteRequests:
    """The pending vote requests of one epoch, and the answers so far."""

    request: Request
    forced: int | None = None
    own: Facts = field(default_factory=lambda: Facts(receiving=True))
    """The candidate's state at the last count."""
    futures: dict[Future[Any], Member] = field(default_factory=dict)
    answers: dict[int, Answer] = field(default_factory=dict)
    sent_at: dict[int, float] = field(default_factory=dict)
    """When each voter was last sent a request, by ordinal, on the monotonic clock."""
    deferrals: Counter[int] = field(default_factory=Counter)
    """How often each voter has answered "not yet"."""

    def store_answers(self, done: Iterable[Future[Any]]) -> bool:
        """Store the answers of finished requests, and return whether any is new."""
        new = {self.futures.pop(future).ordinal: answer_from_json(future.result()) for future in done}
        known = {ordinal: self.answers.get(ordinal) for ordinal in new}
        self.answers.update(new)
        self.deferrals.update(o for o, answer in new.items() if isinstance(answer, Silent) and answer.heard)
        return any(
            answer != known[ordinal] and (not isinstance(answer, Silent) or answer.heard)
            for ordinal, answer in new.items()
        )

    def due(self, peer: Member, now: float) -> bool:
        """Return whether to repeat the request to a voter that has neither voted nor refused."""
        answer = self.answers.get(peer.ordinal)
        if not isinstance(answer, Silent) or peer in self.futures.values():
            return False
        pause_s = min(RETRY_S * self.deferrals[peer.ordinal], MAX_RETRY_S) if answer.heard else MAX_RETRY_S
        return now - self.sent_at[peer.ordinal] >= pause_s


class VoteHandler:
    """Answers vote requests in the HTTP server's threads: decides, records the vote, stops receiving WAL, replies."""

    def __init__(self, settings: Settings, voter: Voter, control: ServerControl, peers: Peers) -> None:
        self._settings = settings
        self._voter = voter
        self._control = control
        self._peers = peers
        self._voted, self._voted_at = NEVER, 0.0
        self._once = LogOnce(log)

    def vote(self, request: Request) -> Answer:
        """Answer one vote request. Silent means "not yet": the candidate retries, and a recorded vote stays binding."""
        # Fetch the candidates' statuses before taking the vote lock: a request may time out, and would block the agent.
        statuses = {epoch: self._candidate_status(epoch) for epoch in self._depends_on(request)}
        heard_at = time.monotonic()
        try:
            with self._voter.locked(LOCK_S):
                if statuses and time.monotonic() - heard_at > FRESH_S:
                    return Silent("this instance was busy, and the candidates' statuses are stale")
                given = self._vote(request, statuses)
        except (Busy, OSError) as error:
            return Silent(str(error))
        switchover = "" if request.handoff is None else " (switchover)"
        self._once.say(f"vote request for epoch {request.epoch}{switchover}: {describe_answer(given)}")
        return given

    def _vote(self, request: Request, statuses: Mapping[Epoch, NodeStatus | None]) -> Answer:
        """Decide on the vote under the vote lock. statuses: the candidate's status for each epoch in `_depends_on`."""
        voter, control = self._voter, self._control
        if not statuses.keys() >= self._depends_on(request):
            return Silent("this vote now depends on the status of another candidate")
        held = self._recent_rival(request.epoch)
        sticks = held is not None and sticks_to(held, statuses[held], time.monotonic() - self._voted_at)
        decided = self._consider(request, held if sticks else None)
        if not isinstance(decided, Bound):
            return decided
        if Act.STOP_PRIMARY in decided.acts and has_withdrawn(statuses[request.epoch], request.epoch):
            return Silent(f"the candidate for epoch {request.epoch} has withdrawn")
        voter.persist(decided.record)
        if request.epoch != self._voted:
            self._voted, self._voted_at = request.epoch, time.monotonic()
        if Act.STOP_PRIMARY in decided.acts:
            log.warning("this instance is primary and votes for epoch %s: immediate stop", request.epoch)
            control.stop(f"it voted for epoch {request.epoch}", immediate=True)
        control.detach()
        return answer(voter.voting_record, control.facts(), request.epoch)

    def _depends_on(self, request: Request) -> set[Epoch]:
        """Return the epochs whose candidates must be queried before this vote.

        These are the epoch of another candidate that this instance has just voted for, and the requested epoch if the
        vote would stop PostgreSQL as primary here.
        """
        held, decided = self._recent_rival(request.epoch), self._consider(request, None)
        stops = isinstance(decided, Bound) and Act.STOP_PRIMARY in decided.acts
        return ({held} if held is not None else set()) | ({request.epoch} if stops else set())

    def _consider(self, request: Request, voted_for: Epoch | None) -> Bound | Refused | Silent:
        facts = replace(self._control.last_facts(), voted_for=voted_for)
        return consider(self._voter.quorum, self._voter.record, facts, request)

    def _recent_rival(self, requested: Epoch) -> Epoch | None:
        """Return the epoch of another candidate that this instance voted for moments ago, if any."""
        held = rival(
            self._voter.record, requested, largest(self._voter.record) or len(self._settings.members)
        )
        is_fresh = held == self._voted and time.monotonic() - self._voted_at < STICKY_S
        return held if is_fresh else None

    def _candidate_status(self, epoch: Epoch) -> NodeStatus | None:
        """Fetch the status of an epoch's candidate, which may have won or withdrawn since its request."""
        return self._peers.fetch_status(self._voter.owner(epoch), STATUS_TIMEOUT_S)
