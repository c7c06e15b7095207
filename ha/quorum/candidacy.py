"""Decide as a candidate: ask for votes, count them, and lead or give up (failover.md, rules 2, 7 to 9 and 19).

One candidacy is one epoch, which ends as led or as closed for good.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from enum import Enum

from ha.quorum.record import NEVER, Epoch, Lost, Memory, Quorum, Record, Sizes, Term
from ha.quorum.sizes import counting, merged, proposed
from ha.quorum.timeline import written
from ha.quorum.vote import Act, Answer, Bound, Facts, Granted, Refused, Silent, answer

__all__ = [
    "ASK_FOR_S",
    "WAIT_FOR_S",
    "YIELD_AFTER_S",
    "EpochState",
    "Next",
    "Verdict",
    "close",
    "count",
    "lead",
    "next_try",
    "promised_since",
    "says",
    "start_election",
]

ASK_FOR_S = 2.0
"""How long a refused candidate asks again with new epochs (rule 6): longer than an assurance lives (1 s)."""
WAIT_FOR_S = 4.0
"""How long a candidate without a refusal waits for votes: a former primary must first start as a standby."""

YIELD_AFTER_S = 1.5
"""How long one that is behind a voter waits for those that answer "not yet": they detach in less than 1 s."""


def start_election(
    quorum: Quorum,
    memory: Memory,
    facts: Facts,
    seen: Iterable[Epoch] = (),
    sizes: Sizes = (),
    members: int | None = None,
) -> Bound | Silent:
    """Take a new epoch above everything known here or `seen` at the peers, and bind this instance to it.

    sizes: what voters have told with their refusals. members: the number that a primary hands over with (rule 21).
    """
    if isinstance(memory, Lost):
        return Silent(memory.why)
    if facts.primary or not facts.whole:
        return Silent("it is primary" if facts.primary else "a clone or rewind is unfinished")
    known = memory.sizes or ((quorum.members, memory.promise),)
    kept = replace(memory.without_candidacy(), sizes=merged(known, sizes))
    own = proposed(quorum, kept)
    if own is None or quorum.ordinal >= (members or own):
        return Silent("it is no member")
    epoch = Epoch.above((memory.highest, *seen, *(at for _, at in kept.sizes)), quorum)
    sizes = merged(kept.sizes, ((members or own, epoch),))
    record = replace(kept, promise=epoch, asking=epoch, holds=kept.holds | {epoch}, sizes=sizes)
    return Bound(record, (Act.DETACH, Act.ASK))


@dataclass(frozen=True)
class Verdict:
    """Whether a candidate may lead.

    lost: waiting for more answers cannot help. ended: this instance has voted for another candidate meanwhile.
    behind: a voter has more, so that its vote does not count, and it might be a candidate itself. own: this instance
    is not ready, whatever the others answer.
    """

    allowed: bool
    why: str
    lost: bool = False
    ended: bool = False
    behind: bool = False
    own: bool = False


def count(
    quorum: Quorum, memory: Memory, facts: Facts, answers: Mapping[int, Answer], forced: int | None = None
) -> Verdict:
    """Count the other members' answers to this instance's candidacy, keyed by ordinal (rules 7 and 19).

    A voter that is ahead does not count, and does no harm where the others are enough: the argument needs N-k voters
    that the winner is not behind. So a primary that was cut off, and holds what nobody confirmed, prevents no election.
    forced: so many votes under its own number are enough, this instance's included, because an operator said so.
    """
    epoch = memory.asking if isinstance(memory, Record) else None
    if epoch is None:
        return Verdict(False, "this node has no candidacy", lost=True, ended=True)
    own = answer(memory, facts, epoch)
    if not isinstance(own, Granted):
        return Verdict(False, f"its own vote: {own.why}", lost=isinstance(own, Refused), own=True)
    if not facts.replayed:
        # Its epoch begins where its replay ends, and a promotion would wait for the replay anyway.
        return Verdict(False, "its own vote: not all local WAL is replayed", own=True)
    numbers = counting(memory, facts.lsn) or (quorum.members,)
    for ordinal, other in answers.items():
        if isinstance(other, Refused) and ordinal < max(numbers):
            return Verdict(False, f"ordinal {ordinal} refused: {other.why}", lost=True)
    assert isinstance(memory, Record)
    if len(memory.sizes) > 1:
        # An older agent has not recorded this epoch's number, and would not tell the next candidate of it.
        answers = {o: a for o, a in answers.items() if not isinstance(a, Granted) or a.size == own.size}
    verdicts = [
        _count_under(quorum.resized(members), own, answers, forced)
        for members in (numbers if forced is None else (own.size or quorum.members,))
    ]
    if all(verdict.allowed for verdict in verdicts):
        return Verdict(True, "; ".join(verdict.why for verdict in verdicts))
    return min(verdicts, key=lambda verdict: (verdict.allowed, not verdict.lost))


def _count_under(quorum: Quorum, own: Granted, answers: Mapping[int, Answer], forced: int | None) -> Verdict:
    """Count the votes under one number of members (rule 7); an instance outside has no vote."""
    epoch, answers = own.epoch, {o: a for o, a in answers.items() if o < quorum.members}
    given = [a for a in answers.values() if isinstance(a, Granted) and a.epoch == epoch]
    ahead = [a.position for a in given if a.position > own.position]
    votes = len(given) - len(ahead) + (quorum.ordinal < quorum.members)
    needed = quorum.needed if forced is None else forced
    if ahead and (votes < needed or forced is not None):
        undecided = sum(isinstance(a, Silent) and a.heard for a in answers.values())
        lost = forced is not None or votes + undecided < needed
        return Verdict(False, f"a voter is ahead: {max(ahead)} against {own.position}", lost, behind=True)
    by = "" if forced is None else " by the operator's word"
    verdict = f"{votes} of {quorum.members} granted {epoch} and are not ahead, {needed} are needed{by}"
    return Verdict(votes >= needed, verdict)


class Next(Enum):
    """What a candidate does after an answer, or after a while without one."""

    LEAD = "lead"
    WAIT = "wait for more answers"
    AGAIN = "close this epoch and try again with a new one"
    GIVE_UP = "close this epoch"


def next_try(verdict: Verdict, answers: Mapping[int, Answer], candidate_s: float) -> Next:
    """Decide a candidate's next step. candidate_s: the seconds since it became one, over all epochs of the attempt."""
    if verdict.allowed:
        return Next.LEAD
    if not verdict.lost:
        return Next.WAIT if candidate_s < (YIELD_AFTER_S if verdict.behind else WAIT_FOR_S) else Next.GIVE_UP
    if verdict.ended or candidate_s >= ASK_FOR_S:
        # The candidate that it voted for may win any moment: a higher epoch now would depose that one.
        return Next.GIVE_UP
    refused = [a for a in answers.values() if isinstance(a, Refused)]
    # Where another instance leads, or is about to, there is one to follow.
    return Next.AGAIN if refused and not any(a.taken for a in refused) else Next.GIVE_UP


def promised_since(memory: Memory, epoch: Epoch) -> str | None:
    """Return why a candidate whose `epoch` was closed does not try again: it has voted for another one meanwhile.

    That one may win any moment, and a higher epoch would depose it.
    """
    if isinstance(memory, Record) and memory.promise > epoch:
        return f"this node has promised {memory.promise} since it stood with {epoch}"
    return None


def lead(memory: Memory, facts: Facts, epoch: Epoch, *, forced: bool = False) -> Bound | Refused | Silent:
    """Rule 8: under the lock that also serves votes, look again, and only then promote.

    A higher epoch that was granted or followed meanwhile has ended the candidacy, and is seen here.
    forced: with fewer votes than are needed, because an operator said so.
    """
    if isinstance(memory, Lost):
        return Silent(memory.why)
    if memory.promise != epoch or memory.asking != epoch:
        return Refused(f"this node has promised {memory.promise} meanwhile", memory.highest)
    # Its floor now forbids all that its holds did: every one of them is at most the promise.
    record = replace(
        memory,
        asking=None,
        leading=epoch,
        floor=epoch,
        holds=frozenset(),
        history=(*written(memory.history, facts.lsn), Term(epoch, facts.lsn)),
        forced=epoch if forced else NEVER,
    )
    return Bound(record, (Act.PROMOTE, Act.WRITE_EPOCH))


def close(record: Record) -> Record:
    """Rule 9: give the candidacy up, durably, before telling any other."""
    return record.without_candidacy()


class EpochState(Enum):
    """What becomes of an epoch, as its owner tells those that hold it."""

    OPEN = "may still be led"
    CLOSED = "was never led and never will be"
    LED = "was led, or one above it"
    UNKNOWN = "its owner does not know it"


def says(memory: Memory, epoch: Epoch) -> EpochState:
    """Return the state of one of this instance's own epochs (rule 9); only CLOSED lets a hold end."""
    if isinstance(memory, Lost):
        return EpochState.UNKNOWN
    if epoch <= memory.leading:
        return EpochState.LED
    if epoch <= memory.closed:
        return EpochState.CLOSED
    return EpochState.OPEN if epoch == memory.asking else EpochState.UNKNOWN
