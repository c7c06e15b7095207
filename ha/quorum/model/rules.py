"""The decisions as the model calls them, and with one of them weakened: what it must find a counter-example for."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from operator import attrgetter

from ha.quorum import archivable, candidacy, next_action, recovery, timeline, vote
from ha.quorum.candidacy import EpochState, Verdict
from ha.quorum.next_action import NextAction
from ha.quorum.record import NEVER, Epoch, Lost, Memory, Quorum, Record, Sizes, Term
from ha.quorum.sizes import counting
from ha.quorum.timeline import Way
from ha.quorum.vote import Act, Answer, Bound, Facts, Refused, Request, Silent

__all__ = [
    "REAL",
    "WEAKENED",
    "History",
    "Rules",
]


History = tuple[Term, ...]
Unvoted = Callable[[Quorum, Memory, Facts], Epoch | None]


def _asked(memory: Memory, lsn: int) -> int:
    return max(counting(memory, lsn), default=5)


def _of_its_epoch(quorum: Quorum) -> Quorum:
    return quorum


@dataclass(frozen=True)
class Rules:
    """What decides.

    Three stand for what the agents do. asked: a candidate asks the ordinals below this number. standby_names: whose
    confirmations a primary waits for, and for how many. wal_end: the LSN that a standby compares with a new primary's
    history.

    The last five exist only to be weakened. hasty: a primary asks for five before 3 and 4 have joined.
    stored: the upstream that was followed last comes back with the
    next start of PostgreSQL. unbound: a walreceiver reconnects by itself to whatever runs at that address.
    start, take_over: the epoch with which an instance leads without a vote after a start, or when
    a stopped primary that found it to hold everything asks it to.
    """

    consider: Callable[[Quorum, Memory, Facts, Request], Bound | Refused | Silent] = vote.consider
    answer: Callable[[Memory, Facts, Epoch], Answer] = vote.answer
    start_election: Callable[
        [Quorum, Memory, Facts, tuple[Epoch, ...], Sizes, int | None], Bound | Silent
    ] = candidacy.start_election
    count: Callable[[Quorum, Memory, Facts, Mapping[int, Answer]], Verdict] = candidacy.count
    lead: Callable[[Memory, Facts, Epoch], Bound | Refused | Silent] = candidacy.lead
    close: Callable[[Record], Record] = candidacy.close
    says: Callable[[Memory, Epoch], EpochState] = candidacy.says
    release: Callable[[Record, Mapping[Epoch, EpochState]], Record] = next_action.release
    follow: Callable[[Memory, Epoch, History | None, Sizes], Bound | str] = next_action.follow
    restart: Callable[[Memory], Bound | Lost] = recovery.restart
    rebuild: Callable[[Quorum, Mapping[int, Memory], Mapping[int, int]], Record | str] = (
        recovery.rebuilt_record
    )
    way_back: Callable[[History, int, History], Way] = timeline.way_back
    decide: Callable[..., NextAction] = next_action.next_action
    may_leave: Callable[[int, int], bool] = archivable.may_leave
    asked: Callable[[Memory, int], int] = _asked
    standby_names: Callable[[Quorum], Quorum] = _of_its_epoch
    wal_end: Callable[[Facts], int | None] = attrgetter("wal_end")
    hasty: bool = False
    stored: bool = False
    unbound: bool = False
    start: Unvoted | None = None
    take_over: Unvoted | None = None


REAL = Rules()


See = Callable[[History], History]


def _compare(see: See) -> Rules:
    """Positions are told and compared as if the data had another history."""

    def seen(memory: Memory) -> Memory:
        return replace(memory, history=see(memory.history)) if isinstance(memory, Record) else memory

    def answer(memory: Memory, facts: Facts, epoch: Epoch) -> Answer:
        return vote.answer(seen(memory), facts, epoch)

    def count(quorum: Quorum, memory: Memory, facts: Facts, answers: Mapping[int, Answer]) -> Verdict:
        return candidacy.count(quorum, seen(memory), facts, answers)

    return Rules(answer=answer, count=count)


def _by_timeline(history: History) -> History:
    return tuple(Term(Epoch(term.timeline), term.after) for term in history)


def _by_row(history: History) -> History:
    # The row is the second record of a term: the first one still looks like the term before.
    return tuple(term._replace(after=term.after + (term.epoch > 0)) for term in history)


def _way_by_row(mine: History, lsn: int, theirs: History) -> Way:
    entered = tuple(term for term in mine if term.after + (term.epoch > 0) < lsn)
    return timeline.way_back(_by_row(entered), lsn, _by_row(theirs))


def _way_by_timeline(mine: History, lsn: int, theirs: History) -> Way:
    entered = tuple(term for term in mine if term.after < lsn)
    return timeline.way_back(_by_timeline(entered), lsn, _by_timeline(theirs))


def _forgets_promise(memory: Memory) -> Bound | Lost:
    return recovery.restart(recovery.without_promises(memory) if isinstance(memory, Record) else memory)


def _always_in_place(memory: Memory) -> Bound | Lost:
    bound = recovery.restart(memory)
    if isinstance(bound, Bound) and bound.record.leading != NEVER:
        return Bound(bound.record, (Act.RESUME, Act.WRITE_EPOCH))
    return bound


def _timer(record: Record, words: Mapping[Epoch, EpochState]) -> Record:
    return replace(record, holds=frozenset() if record.asking is None else frozenset({record.asking}))


def _still_receiving(
    quorum: Quorum, memory: Memory, facts: Facts, request: Request
) -> Bound | Refused | Silent:
    bound = vote.consider(quorum, memory, facts, request)
    return Bound(bound.record, (Act.TELL,)) if isinstance(bound, Bound) and not facts.primary else bound


def _receiving_or_not(memory: Memory, facts: Facts, epoch: Epoch) -> Answer:
    return vote.answer(memory, replace(facts, receiving=False), epoch)


def _replayed_position(memory: Memory, facts: Facts, epoch: Epoch) -> Answer:
    return vote.answer(memory, replace(facts, flushed=facts.lsn), epoch)


def _one_hold(quorum: Quorum, memory: Memory, facts: Facts, request: Request) -> Bound | Refused | Silent:
    bound = vote.consider(quorum, memory, facts, request)
    if isinstance(bound, Bound):
        bound = replace(bound, record=replace(bound.record, holds=frozenset({request.epoch})))
    return bound


def _overwritten(quorum: Quorum, memory: Memory, facts: Facts, request: Request) -> Bound | Refused | Silent:
    """The vote is told, and its record lost to one that was made before it."""
    bound = vote.consider(quorum, memory, facts, request)
    return replace(bound, record=memory) if isinstance(bound, Bound) and isinstance(memory, Record) else bound


def _told_all_the_same(memory: Memory, facts: Facts, epoch: Epoch) -> Answer:
    if isinstance(memory, Record):
        memory = replace(memory, promise=max(memory.promise, epoch), holds=memory.holds | {epoch})
    return vote.answer(memory, facts, epoch)


def _visible(quorum: Quorum, memory: Memory, facts: Facts, answers: Mapping[int, Answer]) -> Verdict:
    heard = len(answers) + 1
    return candidacy.count(quorum, memory, facts, answers, forced=heard // 2 + 1)


def _majority(quorum: Quorum, memory: Memory, facts: Facts, answers: Mapping[int, Answer]) -> Verdict:
    return candidacy.count(replace(quorum, sync_standbys=quorum.members), memory, facts, answers)


def _unbound(memory: Memory, epoch: Epoch, history: History | None, sizes: Sizes) -> Bound | str:
    bound = next_action.follow(memory, epoch, history, sizes)
    if isinstance(bound, Bound) and isinstance(memory, Record):
        bound = replace(bound, record=replace(bound.record, floor=memory.floor, promise=memory.promise))
    return bound


def _stays_candidate(
    quorum: Quorum, memory: Memory, facts: Facts, request: Request
) -> Bound | Refused | Silent:
    bound = vote.consider(quorum, memory, facts, request)
    if isinstance(bound, Bound) and isinstance(memory, Record) and memory.asking is not None:
        holds = bound.record.holds | {memory.asking}
        kept = replace(bound.record, asking=memory.asking, closed=memory.closed, holds=holds)
        bound = replace(bound, record=kept)
    return bound


def _unpromised(memory: Memory) -> Memory:
    """A candidate that looks at its own epoch only."""
    if not isinstance(memory, Record) or memory.asking is None:
        return memory
    return replace(memory, promise=memory.asking, holds=frozenset({memory.asking}))


def _counts_anyway(quorum: Quorum, memory: Memory, facts: Facts, answers: Mapping[int, Answer]) -> Verdict:
    return candidacy.count(quorum, _unpromised(memory), facts, answers)


def _leads_anyway(memory: Memory, facts: Facts, epoch: Epoch) -> Bound | Refused | Silent:
    bound = candidacy.lead(_unpromised(memory), facts, epoch)
    if isinstance(bound, Bound) and isinstance(memory, Record):
        holds = memory.holds - {epoch}
        bound = replace(bound, record=replace(bound.record, promise=memory.promise, holds=holds))
    return bound


def _half_cloned() -> Rules:
    def whole(facts: Facts) -> Facts:
        return replace(facts, whole=True)

    return Rules(
        consider=lambda quorum, memory, facts, request: vote.consider(quorum, memory, whole(facts), request),
        answer=lambda memory, facts, epoch: vote.answer(memory, whole(facts), epoch),
    )


def _closed_while_led(memory: Memory, epoch: Epoch) -> EpochState:
    word = candidacy.says(memory, epoch)
    return EpochState.CLOSED if word is EpochState.LED else word


def _closed_while_asking(memory: Memory, epoch: Epoch) -> EpochState:
    word = candidacy.says(memory, epoch)
    return EpochState.CLOSED if word is EpochState.OPEN else word


def _rebuilt_unasked(quorum: Quorum, peers: Mapping[int, Memory], lsns: Mapping[int, int]) -> Record | str:
    return Record()


def _lead_after_all(memory: Memory, facts: Facts, epoch: Epoch) -> Bound | Refused | Silent:
    bound = candidacy.lead(memory, facts, epoch)
    if not isinstance(bound, Bound) or not isinstance(memory, Record):
        return bound
    return replace(bound, record=replace(bound.record, history=(*memory.history, bound.record.history[-1])))


def _next_epoch(quorum: Quorum, memory: Memory, facts: Facts) -> Epoch | None:
    return Epoch.above((memory.highest,), quorum) if isinstance(memory, Record) and facts.whole else None


WEAKENED: Mapping[str, Rules] = {
    "LSNs alone are compared": _compare(lambda history: timeline.LSN_ONLY),
    "a position is (timeline, LSN)": _compare(_by_timeline),
    "a promise is not durable": Rules(restart=_forgets_promise),
    "a granter returns on a timer": Rules(release=_timer),
    "a standby goes on receiving after its grant": Rules(consider=_still_receiving, answer=_receiving_or_not),
    "a voter reports its replayed position": Rules(answer=_replayed_position),
    "divergence is judged by the replayed position": Rules(wal_end=attrgetter("lsn")),
    "a vote is overwritten by an older decision": Rules(consider=_overwritten, answer=_told_all_the_same),
    "a majority of the visible is enough": Rules(count=_visible),
    "a majority of the members is enough": Rules(count=_majority),
    "following does not bind": Rules(follow=_unbound),
    "a candidate grants a higher epoch and still promotes": Rules(
        consider=_stays_candidate, count=_counts_anyway, lead=_leads_anyway
    ),
    "a cold start needs no vote": Rules(start=_next_epoch),
    "a handoff needs no vote": Rules(take_over=_next_epoch),
    "a stored upstream reconnects after a restart": Rules(stored=True),
    "a half-cloned instance votes": _half_cloned(),
    "an open candidacy is called closed": Rules(says=_closed_while_asking),
    "a leader calls its epoch closed": Rules(says=_closed_while_led),
    "a later grant ends the holds before it": Rules(consider=_one_hold),
    "an instance that lost its record asks nobody": Rules(rebuild=_rebuilt_unasked),
    "a deposed primary restarts in place": Rules(restart=_always_in_place),
    "divergence is seen by timelines": Rules(way_back=_way_by_timeline),
    "a term that was followed in vain stays recorded": Rules(lead=_lead_after_all),
    "the epoch is read from its row alone": replace(_compare(_by_row), way_back=_way_by_row),
    "a receiver reconnects whatever the epoch": Rules(unbound=True),
    "a primary archives what nobody has confirmed": Rules(may_leave=lambda end, released: True),
}
