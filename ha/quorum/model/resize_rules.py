"""Weakened versions of the resizing rules 17 to 21. The model must find a counterexample for each."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

from ha.quorum import candidacy, follow_or_elect, recovery, vote
from ha.quorum.candidacy import Verdict
from ha.quorum.follow_or_elect import NextAction
from ha.quorum.model.rules import History, Rules
from ha.quorum.record import Epoch, Memory, Quorum, Record, Sizes
from ha.quorum.sizes import MIN_CLUSTER_SIZE, merged, newest, sizes_of, sizes_that_count
from ha.quorum.vote import Answer, Bound, Facts, Peer, Refused, Request, Silent

__all__ = ["WEAKENED"]

Considered = Bound | Refused | Silent
PeerRecords = Mapping[int, Memory]


def _with(record: Memory, sizes: Sizes) -> Memory:
    return replace(record, sizes=sizes) if isinstance(record, Record) else record


def _recording(bound: Bound, sizes: Sizes) -> Bound:
    return replace(bound, record=replace(bound.record, sizes=sizes))


def _elected_under(numbers: Callable[[Record], Sequence[int]]) -> Rules:
    def count(quorum: Quorum, record: Memory, facts: Facts, answers: Mapping[int, Answer]) -> Verdict:
        assert isinstance(record, Record)
        records = [_with(record, ((members, record.promise),)) for members in numbers(record)]
        verdicts = [candidacy.count(quorum, each, facts, answers) for each in records]
        return min(verdicts, key=lambda verdict: verdict.allowed)

    return Rules(count=count)


def _forgets_the_old(record: Memory, facts: Facts, epoch: Epoch) -> Considered:
    return candidacy.lead(_with(record, ((newest(record), epoch),)), facts, epoch)


def _accepts_missing_sizes(quorum: Quorum, record: Memory, facts: Facts, request: Request) -> Considered:
    return vote.consider(
        quorum, record, facts, replace(request, sizes=merged(request.sizes, sizes_of(record)))
    )


def _not_recorded(quorum: Quorum, record: Memory, facts: Facts, request: Request) -> Considered:
    bound = vote.consider(quorum, record, facts, request)
    return _recording(bound, sizes_of(record)) if isinstance(bound, Bound) else bound


def _sizes_not_adopted(record: Memory, epoch: Epoch, history: History | None, sizes: Sizes) -> Bound | str:
    return follow_or_elect.follow(record, epoch, history, sizes_of(record))


def _outsiders_vote(quorum: Quorum, record: Memory, facts: Facts, answers: Mapping[int, Answer]) -> Verdict:
    lowest = (ordinal for ordinal in range(5) if ordinal != quorum.ordinal)
    return candidacy.count(quorum, record, facts, dict(zip(lowest, answers.values(), strict=False)))


def _any_candidate(quorum: Quorum, record: Memory, facts: Facts, request: Request) -> Considered:
    five = tuple(size for size in request.sizes if size[0] == 5)
    return vote.consider(quorum, _with(record, merged(sizes_of(record), five)), facts, request)


def _former_members(quorum: Quorum, record: Memory, facts: Facts, request: Request) -> Considered:
    # Weaken the vote: with LSN 0, the voter treats every cluster size that it has ever recorded as still in force.
    return vote.consider(quorum, record, replace(facts, lsn=0), request)


def _asks_its_primary(quorum: Quorum, peers: PeerRecords, *_: object) -> Record | str:
    return recovery.rebuilt_record(quorum, dict.fromkeys(peers, peers[0]))


def _asks_members(quorum: Quorum, peers: PeerRecords, lsns: Mapping[int, int], _: object) -> Record | str:
    members = max(n for o in range(MIN_CLUSTER_SIZE) for n in sizes_that_count(peers[o], lsns.get(o)))
    return recovery.rebuilt_record(quorum, {o: record for o, record in peers.items() if o < members}, lsns)


def _waits_for_the_newest(
    quorum: Quorum, peers: PeerRecords, lsns: Mapping[int, int], _: object
) -> Record | str:
    members = newest(Record(sizes=merged(*map(sizes_of, peers.values()))))
    return recovery.rebuilt_record(quorum, {**dict.fromkeys(range(members, 5), Record()), **peers}, lsns)


def _with_distorted_peers(distort: Callable[[Peer], Peer]) -> Rules:
    def decide(
        quorum: Quorum, record: Memory, facts: Facts, peers: Sequence[Peer], *, election_due: bool
    ) -> NextAction:
        respondents = [distort(peer) for peer in peers]
        return follow_or_elect.next_action(quorum, record, facts, respondents, election_due=election_due)

    return Rules(decide=decide)


def _knows_five(peer: Peer) -> Peer:
    return replace(
        peer, vote_record=_with(peer.vote_record, merged(sizes_of(peer.vote_record), ((5, Epoch(-1)),)))
    )


WEAKENED: Mapping[str, Rules] = {
    "only the new size needs a quorum": _elected_under(lambda record: [newest(record)]),
    "the others elect without the single instance": _elected_under(lambda record: [newest(record)]),
    "only the old size needs a quorum": _elected_under(
        lambda record: [min(record.sizes, key=lambda s: s[1])[0]]
    ),
    "the old size stops counting with the election": Rules(lead=_forgets_the_old),
    "the old size stops counting when the new primary is followed": _elected_under(sizes_that_count),
    "a voter accepts a candidate that lacks a size": Rules(consider=_accepts_missing_sizes),
    "a vote does not record the sizes": Rules(consider=_not_recorded),
    "a standby does not adopt its primary's sizes": Rules(follow=_sizes_not_adopted),
    "a non-voting instance's vote counts": Rules(count=_outsiders_vote),
    "a non-voting instance acknowledges commits": Rules(
        standby_names=lambda quorum: replace(quorum, members=5)
    ),
    "ANY k follows the settings": Rules(standby_names=lambda quorum: quorum.resized(3)),
    "an empty instance asks its primary only": Rules(rebuild=_asks_its_primary),
    "an empty instance asks voting instances only": Rules(rebuild=_asks_members),
    "an empty instance waits for the newest size only": Rules(rebuild=_waits_for_the_newest),
    "any instance may be a candidate": Rules(consider=_any_candidate),
    "any primary may be followed": _with_distorted_peers(_knows_five),
    "a candidate asks non-voting instances": Rules(asked=lambda record, lsn: 5),
    "the cluster grows before 3 and 4 stream": Rules(hasty=True),
    "a non-voting instance follows too early": _with_distorted_peers(
        lambda peer: replace(peer, confirming=2)
    ),
    "a removed instance may be a candidate": Rules(consider=_former_members),
}
