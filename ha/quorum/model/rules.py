"""The decision functions that the model calls, and weakened versions for which it must find counterexamples."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, replace
from operator import attrgetter

from ha.quorum import archivable, candidacy, follow_or_elect, recovery, timeline, vote
from ha.quorum.candidacy import EpochState, Verdict
from ha.quorum.follow_or_elect import NextAction
from ha.quorum.record import NEVER, Epoch, Lost, Memory, Quorum, Record, Sizes, Term
from ha.quorum.sizes import sizes_that_count
from ha.quorum.timeline import RejoinMethod
from ha.quorum.vote import Act, Answer, Bound, Facts, Granted, Refused, Request, Silent

__all__ = [
    "REAL",
    "WEAKENED",
    "History",
    "Rules",
]


History = tuple[Term, ...]
Unvoted = Callable[[Quorum, Memory, Facts], Epoch | None]


def _asked(record: Memory, lsn: int) -> int:
    return max(sizes_that_count(record, lsn), default=5)


def _of_its_epoch(quorum: Quorum) -> Quorum:
    return quorum


@dataclass(frozen=True)
class Rules:
    """The decision functions of one exploration; by default those of the real agent.

    Three fields model agent code outside ha.quorum. asked: a candidate requests votes from the ordinals below this
    number. standby_names: which standbys a primary waits for, and how many. wal_end: the LSN that a standby compares
    with a new primary's history.

    The last five fields only introduce bugs. hasty: a primary grows the cluster to five before 3 and 4 have joined.
    stored: the last upstream survives a restart of PostgreSQL. unbound: a walreceiver reconnects by itself to any
    primary at the same address. start, take_over: return an epoch in which an instance is promoted without an election,
    after a restart or in a switchover.
    """

    consider: Callable[[Quorum, Memory, Facts, Request], Bound | Refused | Silent] = vote.consider
    answer: Callable[[Memory, Facts, Epoch], Answer] = vote.answer
    start_election: Callable[
        [Quorum, Memory, Facts, tuple[Epoch, ...], Sizes, int | None], Bound | Silent
    ] = candidacy.start_election
    count: Callable[[Quorum, Memory, Facts, Mapping[int, Answer]], Verdict] = candidacy.count
    lead: Callable[[Memory, Facts, Epoch], Bound | Refused | Silent] = candidacy.lead
    close: Callable[[Record], Record] = candidacy.close
    says: Callable[[Memory, Epoch], EpochState] = candidacy.epoch_state
    release: Callable[[Record, Mapping[Epoch, EpochState]], Record] = follow_or_elect.release
    follow: Callable[[Memory, Epoch, History | None, Sizes], Bound | str] = follow_or_elect.follow
    restart: Callable[[Memory], Bound | Lost] = recovery.restart
    rebuild: Callable[[Quorum, Mapping[int, Memory], Mapping[int, int], Collection[int]], Record | str] = (
        recovery.rebuilt_record
    )
    way_back: Callable[[History, int, History], RejoinMethod] = timeline.rejoin_method
    may_fetch: Callable[[History, int, History, int], bool] = timeline.continues
    decide: Callable[..., NextAction] = follow_or_elect.next_action
    may_leave: Callable[[int, int], bool] = archivable.may_archive
    asked: Callable[[Memory, int], int] = _asked
    standby_names: Callable[[Quorum], Quorum] = _of_its_epoch
    wal_end: Callable[[Facts], int | None] = attrgetter("wal_end")
    hasty: bool = False
    stored: bool = False
    unbound: bool = False
    start: Unvoted | None = None
    take_over: Unvoted | None = None


REAL = Rules()


Distortion = Callable[[History], History]


def _compare(distort: Distortion) -> Rules:
    """Return rules that compute and compare positions from a history distorted by `distort`."""

    def seen(record: Memory) -> Memory:
        return replace(record, history=distort(record.history)) if isinstance(record, Record) else record

    def answer(record: Memory, facts: Facts, epoch: Epoch) -> Answer:
        return vote.answer(seen(record), facts, epoch)

    def count(quorum: Quorum, record: Memory, facts: Facts, answers: Mapping[int, Answer]) -> Verdict:
        return candidacy.count(quorum, seen(record), facts, answers)

    return Rules(answer=answer, count=count)


def _by_timeline(history: History) -> History:
    return tuple(Term(Epoch(term.timeline), term.after) for term in history)


def _by_row(history: History) -> History:
    # Pretend that an epoch begins at its row in `kube_flask.epochs`, which is a new primary's second WAL record. The
    # first WAL record is then wrongly attributed to the previous epoch.
    return tuple(term._replace(after=term.after + (term.epoch > 0)) for term in history)


def _way_by_row(mine: History, lsn: int, theirs: History) -> RejoinMethod:
    entered = tuple(term for term in mine if term.after + (term.epoch > 0) < lsn)
    return timeline.rejoin_method(_by_row(entered), lsn, _by_row(theirs))


def _way_by_timeline(mine: History, lsn: int, theirs: History) -> RejoinMethod:
    entered = tuple(term for term in mine if term.after < lsn)
    return timeline.rejoin_method(_by_timeline(entered), lsn, _by_timeline(theirs))


def _forgets_promise(record: Memory) -> Bound | Lost:
    return recovery.restart(recovery.without_promises(record) if isinstance(record, Record) else record)


def _always_in_place(record: Memory) -> Bound | Lost:
    bound = recovery.restart(record)
    if isinstance(bound, Bound) and bound.record.leading != NEVER:
        return Bound(bound.record, (Act.RESUME,))
    return bound


def _timer(record: Record, states: Mapping[Epoch, EpochState]) -> Record:
    return replace(record, holds=frozenset() if record.asking is None else frozenset({record.asking}))


def _still_receiving(
    quorum: Quorum, record: Memory, facts: Facts, request: Request
) -> Bound | Refused | Silent:
    bound = vote.consider(quorum, record, facts, request)
    return Bound(bound.record) if isinstance(bound, Bound) and not facts.primary else bound


def _receiving_or_not(record: Memory, facts: Facts, epoch: Epoch) -> Answer:
    return vote.answer(record, replace(facts, receiving=False), epoch)


def _replayed_position(record: Memory, facts: Facts, epoch: Epoch) -> Answer:
    return vote.answer(record, replace(facts, flushed=facts.lsn), epoch)


def _without_history(record: Memory, facts: Facts, epoch: Epoch) -> Answer:
    given = vote.answer(record, facts, epoch)
    return replace(given, history=()) if isinstance(given, Granted) else given


def _one_hold(quorum: Quorum, record: Memory, facts: Facts, request: Request) -> Bound | Refused | Silent:
    bound = vote.consider(quorum, record, facts, request)
    if isinstance(bound, Bound):
        bound = replace(bound, record=replace(bound.record, holds=frozenset({request.epoch})))
    return bound


def _overwritten(quorum: Quorum, record: Memory, facts: Facts, request: Request) -> Bound | Refused | Silent:
    """Vote, but keep the old vote record, as if a concurrent decision had overwritten the new one."""
    bound = vote.consider(quorum, record, facts, request)
    return replace(bound, record=record) if isinstance(bound, Bound) and isinstance(record, Record) else bound


def _answers_anyway(record: Memory, facts: Facts, epoch: Epoch) -> Answer:
    if isinstance(record, Record):
        record = replace(record, promise=max(record.promise, epoch), holds=record.holds | {epoch})
    return vote.answer(record, facts, epoch)


def _visible(quorum: Quorum, record: Memory, facts: Facts, answers: Mapping[int, Answer]) -> Verdict:
    respondents = len(answers) + 1
    return candidacy.count(quorum, record, facts, answers, forced=respondents // 2 + 1)


def _majority(quorum: Quorum, record: Memory, facts: Facts, answers: Mapping[int, Answer]) -> Verdict:
    return candidacy.count(replace(quorum, sync_standbys=quorum.members), record, facts, answers)


def _unbound(record: Memory, epoch: Epoch, history: History | None, sizes: Sizes) -> Bound | str:
    bound = follow_or_elect.follow(record, epoch, history, sizes)
    if isinstance(bound, Bound) and isinstance(record, Record):
        bound = replace(bound, record=replace(bound.record, floor=record.floor, promise=record.promise))
    return bound


def _stays_candidate(
    quorum: Quorum, record: Memory, facts: Facts, request: Request
) -> Bound | Refused | Silent:
    bound = vote.consider(quorum, record, facts, request)
    if isinstance(bound, Bound) and isinstance(record, Record) and record.asking is not None:
        holds = bound.record.holds | {record.asking}
        base = replace(bound.record, asking=record.asking, closed=record.closed, holds=holds)
        bound = replace(bound, record=base)
    return bound


def _unpromised(record: Memory) -> Memory:
    """Return the vote record as if this candidate had voted only for itself, and for no other candidate."""
    if not isinstance(record, Record) or record.asking is None:
        return record
    return replace(record, promise=record.asking, holds=frozenset({record.asking}))


def _counts_anyway(quorum: Quorum, record: Memory, facts: Facts, answers: Mapping[int, Answer]) -> Verdict:
    return candidacy.count(quorum, _unpromised(record), facts, answers)


def _leads_anyway(record: Memory, facts: Facts, epoch: Epoch) -> Bound | Refused | Silent:
    bound = candidacy.lead(_unpromised(record), facts, epoch)
    if isinstance(bound, Bound) and isinstance(record, Record):
        holds = record.holds - {epoch}
        bound = replace(bound, record=replace(bound.record, promise=record.promise, holds=holds))
    return bound


def _half_cloned() -> Rules:
    def complete(facts: Facts) -> Facts:
        return replace(facts, has_complete_data=True)

    return Rules(
        consider=lambda quorum, record, facts, request: vote.consider(
            quorum, record, complete(facts), request
        ),
        answer=lambda record, facts, epoch: vote.answer(record, complete(facts), epoch),
    )


def _closed_while_led(record: Memory, epoch: Epoch) -> EpochState:
    state = candidacy.epoch_state(record, epoch)
    return EpochState.CLOSED if state is EpochState.LED else state


def _closed_while_asking(record: Memory, epoch: Epoch) -> EpochState:
    state = candidacy.epoch_state(record, epoch)
    return EpochState.CLOSED if state is EpochState.OPEN else state


def _rebuilt_unasked(*_: object) -> Record | str:
    return Record()


def _rebuilt_from_any(quorum: Quorum, peers: Mapping[int, Memory], *_: object) -> Record | str:
    return recovery.rebuilt_record(
        quorum, {o: r if isinstance(r, Record) else Record() for o, r in peers.items()}
    )


def _lead_after_all(record: Memory, facts: Facts, epoch: Epoch) -> Bound | Refused | Silent:
    bound = candidacy.lead(record, facts, epoch)
    if not isinstance(bound, Bound) or not isinstance(record, Record):
        return bound
    return replace(bound, record=replace(bound.record, history=(*record.history, bound.record.history[-1])))


def _next_epoch(quorum: Quorum, record: Memory, facts: Facts) -> Epoch | None:
    return (
        Epoch.above((record.highest,), quorum)
        if isinstance(record, Record) and facts.has_complete_data
        else None
    )


WEAKENED: Mapping[str, Rules] = {
    "LSNs alone are compared": _compare(lambda history: timeline.LSN_ONLY),
    "a position is (timeline, LSN)": _compare(_by_timeline),
    "WAL of a skipped epoch counts": Rules(answer=_without_history),
    "a promise is not durable": Rules(restart=_forgets_promise),
    "a hold ends on a timer": Rules(release=_timer),
    "a standby keeps receiving WAL after its vote": Rules(
        consider=_still_receiving, answer=_receiving_or_not
    ),
    "a voter reports its replayed position": Rules(answer=_replayed_position),
    "divergence is judged by the replayed position": Rules(wal_end=attrgetter("lsn")),
    "a vote is overwritten by an older decision": Rules(consider=_overwritten, answer=_answers_anyway),
    "a majority of the reachable instances is enough": Rules(count=_visible),
    "a simple majority is enough": Rules(count=_majority),
    "following does not raise the floor": Rules(follow=_unbound),
    "a candidate votes for a higher epoch and still promotes": Rules(
        consider=_stays_candidate, count=_counts_anyway, lead=_leads_anyway
    ),
    "a cold start needs no vote": Rules(start=_next_epoch),
    "a switchover needs no vote": Rules(take_over=_next_epoch),
    "a stored upstream reconnects after a restart": Rules(stored=True),
    "a half-cloned instance votes": _half_cloned(),
    "an open election is reported as closed": Rules(says=_closed_while_asking),
    "a primary reports its epoch as closed": Rules(says=_closed_while_led),
    "a later vote ends earlier holds": Rules(consider=_one_hold),
    "a lost record is replaced by an empty one": Rules(rebuild=_rebuilt_unasked),
    "any number of records may be missing in a rebuild": Rules(rebuild=_rebuilt_from_any),
    "a standby fetches WAL of any history": Rules(may_fetch=lambda _, lsn, __, theirs: theirs > lsn),
    "a deposed primary restarts in place": Rules(restart=_always_in_place),
    "divergence is seen by timelines": Rules(way_back=_way_by_timeline),
    "a term without WAL stays in the history": Rules(lead=_lead_after_all),
    "the epoch is read from its row alone": replace(_compare(_by_row), way_back=_way_by_row),
    "a receiver reconnects whatever the epoch": Rules(unbound=True),
    "a primary archives unacknowledged WAL": Rules(may_leave=lambda end, released: True),
}
