"""The candidate's side of an election: start, count the votes, then promote or give up.

Each attempt has its own epoch, which ends either promoted or permanently closed (failover.md, rules 2, 7 to 9 and 19).

A hold is a vote in an election that may still be won; it forbids the voter to follow an older primary. N is the number
of voting instances (the cluster size), and k the number of standbys that must acknowledge a commit.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from enum import Enum

from ha.quorum.record import NEVER, Epoch, Lost, Memory, Quorum, Record, Sizes, Term
from ha.quorum.sizes import merged, proposed, sizes_that_count
from ha.quorum.timeline import comparable, written
from ha.quorum.vote import Act, Answer, Bound, Facts, Granted, Refused, Silent, answer

__all__ = [
    "RETRY_FOR_S",
    "WAIT_FOR_S",
    "YIELD_AFTER_S",
    "EpochState",
    "Next",
    "Verdict",
    "close",
    "count",
    "epoch_state",
    "lead",
    "next_try",
    "promised_since",
    "start_election",
]

RETRY_FOR_S = 2.0
"""How long a refused candidate retries with new epochs (rule 6).

A voter refuses for a short time after its primary last reported replication progress. The retries outlast that time.
"""
WAIT_FOR_S = 4.0
"""How long a candidate waits for votes if none was refused. A former primary must first restart as a standby."""

YIELD_AFTER_S = 1.5
"""How long a candidate waits for undecided voters once one voter has reported more WAL than the candidate has.

A voter needs up to 1 s to stop receiving WAL before it can vote.
"""


def start_election(
    quorum: Quorum,
    record: Memory,
    facts: Facts,
    seen: Iterable[Epoch] = (),
    sizes: Sizes = (),
    members: int | None = None,
) -> Bound | Silent:
    """Start an election with an epoch above all in the record and in `seen`, and vote for this instance.

    sizes: the cluster sizes that voters returned with their refusals. members: the new number of voting instances, if
    this is a switchover that changes it (rule 21).
    """
    if isinstance(record, Lost):
        return Silent(record.why)
    if facts.primary or not facts.has_complete_data:
        return Silent("this instance is primary" if facts.primary else "a clone or rewind is unfinished")
    known = record.sizes or ((quorum.members, record.promise),)
    base = replace(record.without_candidacy(), sizes=merged(known, sizes))
    own = proposed(quorum, base)
    if own is None or quorum.ordinal >= (members or own):
        return Silent("this is not a voting instance")
    epoch = Epoch.above((record.highest, *seen, *(at for _, at in base.sizes)), quorum)
    sizes = merged(base.sizes, ((members or own, epoch),))
    updated = replace(base, promise=epoch, asking=epoch, holds=base.holds | {epoch}, sizes=sizes)
    return Bound(updated, (Act.DETACH,))


@dataclass(frozen=True)
class Verdict:
    """The result of counting votes: whether the candidate may be promoted, and why.

    lost: waiting for more answers cannot help. ended: this instance has since voted for another candidate. behind: a
    voter has more WAL, so its vote does not count and it may start an election itself. own: this instance is not ready,
    whatever the voters answer.
    """

    allowed: bool
    why: str
    lost: bool = False
    ended: bool = False
    behind: bool = False
    own: bool = False


def count(
    quorum: Quorum, record: Memory, facts: Facts, answers: Mapping[int, Answer], forced: int | None = None
) -> Verdict:
    """Count the answers to this instance's election, keyed by ordinal (rules 7 and 19).

    A voter that is ahead of the candidate does not count, but it is no veto: the proof only needs N-k voters that are
    not ahead. So an isolated former primary with unacknowledged WAL cannot block an election. forced: set by `ha
    unlock` to the number of votes that suffice, the candidate's included, under the new epoch's cluster size alone.
    """
    epoch = record.asking if isinstance(record, Record) else None
    if epoch is None:
        return Verdict(False, "this instance has no open election", lost=True, ended=True)
    own = answer(record, facts, epoch)
    if not isinstance(own, Granted):
        return Verdict(
            False, f"the candidate is not ready: {own.why}", lost=isinstance(own, Refused), own=True
        )
    if not facts.replayed:
        # The new epoch begins where replay ends, and a promotion would wait for the replay anyway.
        return Verdict(False, "the candidate is not ready: not all local WAL is replayed", own=True)
    numbers = sizes_that_count(record, facts.lsn) or (quorum.members,)
    for ordinal, other in answers.items():
        if isinstance(other, Refused) and ordinal < max(numbers):
            return Verdict(False, f"ordinal {ordinal} refused: {other.why}", lost=True)
    verdicts = [
        _count_under(quorum.resized(members), own, answers, forced)
        for members in (numbers if forced is None else (own.size or quorum.members,))
    ]
    if all(verdict.allowed for verdict in verdicts):
        return Verdict(True, "; ".join(verdict.why for verdict in verdicts))
    return min(verdicts, key=lambda verdict: (verdict.allowed, not verdict.lost))


def _count_under(quorum: Quorum, own: Granted, answers: Mapping[int, Answer], forced: int | None) -> Verdict:
    """Count the votes for one cluster size (rule 7). Ordinals at or above that size have no vote."""
    epoch, answers = own.epoch, {o: a for o, a in answers.items() if o < quorum.members}
    given = {o: a for o, a in answers.items() if isinstance(a, Granted) and a.epoch == epoch}
    ends = comparable({o: (a.position, a.history) for o, a in {**given, quorum.ordinal: own}.items()})
    own_end = ends[quorum.ordinal]
    ahead = [end for end in ends.values() if end > own_end]
    votes = len(given) - len(ahead) + (quorum.ordinal < quorum.members)
    needed = quorum.needed if forced is None else forced
    if ahead and (votes < needed or forced is not None):
        undecided = sum(isinstance(a, Silent) and a.heard for a in answers.values())
        lost = forced is not None or votes + undecided < needed
        return Verdict(False, f"a voter is ahead: {max(ahead)} against {own_end}", lost, behind=True)
    by = "" if forced is None else " (forced by `ha unlock`)"
    verdict = (
        f"{votes} of {quorum.members} voted for epoch {epoch} and are not ahead, {needed} are needed{by}"
    )
    return Verdict(votes >= needed, verdict)


class Next(Enum):
    """What a candidate does next, after an answer or a period without one."""

    LEAD = "lead"
    WAIT = "wait for more answers"
    AGAIN = "close this epoch and try again with a new one"
    GIVE_UP = "close this epoch"


def next_try(verdict: Verdict, answers: Mapping[int, Answer], candidate_s: float) -> Next:
    """Decide a candidate's next step. candidate_s: seconds since its first attempt, retries included."""
    if verdict.allowed:
        return Next.LEAD
    if not verdict.lost:
        return Next.WAIT if candidate_s < (YIELD_AFTER_S if verdict.behind else WAIT_FOR_S) else Next.GIVE_UP
    if verdict.ended or candidate_s >= RETRY_FOR_S:
        # This instance may have voted for another candidate, which a higher epoch would depose if it wins.
        return Next.GIVE_UP
    refused = [a for a in answers.values() if isinstance(a, Refused)]
    # Do not retry if another instance is primary or about to be promoted: follow that one instead.
    return Next.AGAIN if refused and not any(a.taken for a in refused) else Next.GIVE_UP


def promised_since(record: Memory, epoch: Epoch) -> str | None:
    """Return a reason not to retry after `epoch` if this instance has since voted for another candidate, else None.

    That candidate may be about to win, and a higher epoch would depose it.
    """
    if isinstance(record, Record) and record.promise > epoch:
        return f"this instance has promised epoch {record.promise} since its election for epoch {epoch}"
    return None


def lead(record: Memory, facts: Facts, epoch: Epoch, *, forced: bool = False) -> Bound | Refused | Silent:
    """Check once more that `epoch` is still open, and return the record to store before the promotion (rule 8).

    Call this under the lock that also guards votes. Voting for or following a higher epoch ends the election, and is
    detected here. forced: `ha unlock` allowed the promotion without a quorum.
    """
    if isinstance(record, Lost):
        return Silent(record.why)
    if record.promise != epoch or record.asking != epoch:
        return Refused(f"this instance has since promised epoch {record.promise}", record.highest)
    # Drop the holds (votes in elections that may still be won). None is for an epoch above this one, so the new floor
    # (the oldest epoch that this instance may follow) already forbids every primary that they forbade.
    updated = replace(
        record,
        asking=None,
        leading=epoch,
        floor=epoch,
        holds=frozenset(),
        history=(*written(record.history, facts.lsn), Term(epoch, facts.lsn)),
        forced=epoch if forced else NEVER,
    )
    return Bound(updated)


def close(record: Record) -> Record:
    """Return the record with the open election given up. Store the record before any peer learns of it (rule 9)."""
    return record.without_candidacy()


class EpochState(Enum):
    """The state of an epoch, as its candidate reports it to the instances that voted for it."""

    OPEN = "may still be led"
    CLOSED = "was never led and never will be"
    LED = "was led, or one above it"
    UNKNOWN = "its owner does not know it"


def epoch_state(record: Memory, epoch: Epoch) -> EpochState:
    """Return the state of one of this instance's own epochs (rule 9).

    Only CLOSED allows the instances that voted for the epoch to follow an older primary again.
    """
    if isinstance(record, Lost):
        return EpochState.UNKNOWN
    if epoch <= record.leading:
        return EpochState.LED
    if epoch <= record.closed:
        return EpochState.CLOSED
    return EpochState.OPEN if epoch == record.asking else EpochState.UNKNOWN
