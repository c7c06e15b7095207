"""The voter's side of an election, and the JSON of requests and answers (failover.md, rules 4 to 6, 18 and 20).

`consider` decides whether to vote. `answer` reports the WAL position once the voter has stopped receiving.

The epoch's row is the row that a new primary first writes to `kube_flask.epochs`.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from enum import Enum
from typing import Any

from ha.quorum.record import (
    NEVER,
    STRIDE,
    Epoch,
    Lost,
    Memory,
    Position,
    Quorum,
    Record,
    Sizes,
    Term,
    history_from_json,
    sizes_from_json,
    sizes_to_json,
)
from ha.quorum.sizes import MIN_CLUSTER_SIZE, lacks, newest, sizes_that_count
from ha.quorum.timeline import position

__all__ = [
    "Act",
    "Answer",
    "Bound",
    "Facts",
    "Granted",
    "Peer",
    "Refused",
    "Request",
    "Silent",
    "answer",
    "answer_from_json",
    "answer_to_json",
    "consider",
    "describe_answer",
    "request_from_json",
    "request_to_json",
]


class Act(Enum):
    """A step that the agent takes after it has stored the record. Each step finishes before the next begins.

    The model checker interprets the same steps; test_agent_follows_acts.py checks that the agent performs them.
    """

    STOP_PRIMARY = "stop the postmaster immediately; it restarts as a standby without an upstream"
    DETACH = "clear primary_conninfo, wait until the startup process has reread it and no walreceiver is left"
    RESUME = "may restart as the primary of its epoch; without this step it starts as a standby"


@dataclass(frozen=True)
class Facts:
    """What an agent knows about its own PostgreSQL when it takes a decision.

    has_complete_data: no clone or rewind is unfinished. receiving: an upstream is configured, or a walreceiver still
    runs. following: the epoch of that upstream. replayed: all local WAL is replayed. lsn: the replay LSN, or a
    primary's flush LSN. flushed: the end of the last complete record in pg_wal, on a standby that has stopped receiving
    but is still replaying; else None.

    confirming: on a primary, the number of standbys whose replication advanced in the last 3 s. progressing_epoch: on a
    streaming standby, the epoch of the primary that has just reported progress. settling: it was promoted so recently
    that its standbys may still be connecting. voted_for: the epoch of another candidate that has this instance's vote
    and may be about to win.
    """

    primary: bool = False
    has_complete_data: bool = True
    receiving: bool = False
    following: Epoch | None = None
    replayed: bool = True
    lsn: int = 0
    confirming: int = 0
    progressing_epoch: Epoch | None = None
    settling: bool = False
    voted_for: Epoch | None = None
    flushed: int | None = None

    @property
    def wal_end(self) -> int | None:
        """The LSN at which the local WAL ends, replayed or not; None while that is not known."""
        return self.lsn if self.replayed else self.flushed


NOWHERE = Position(NEVER, 0)


@dataclass(frozen=True)
class Peer:
    """The status that another instance last reported. Instances that did not answer have no `Peer`.

    primary_in_epoch: set only once it has written the epoch's row. has_complete_data, replayed: as in `Facts`.
    receiving: it had an upstream when it reported, so it may have more WAL by now. confirming: the number of voting
    standbys that acknowledge its commits. lsn: a lower bound of its LSN, or 0 if unknown. why_unfit: why it starts no
    election. lost_earlier: it had no vote record already before any of the other statuses was taken.
    """

    ordinal: int
    vote_record: Memory
    primary_in_epoch: Epoch | None = None
    position: Position = NOWHERE
    has_complete_data: bool = True
    replayed: bool = True
    receiving: bool = False
    confirming: int = 0
    lsn: int = 0
    why_unfit: str = ""
    lost_earlier: bool = False


@dataclass(frozen=True)
class Request:
    """A candidate's request for a vote.

    handoff: in a switchover, the epoch of the stopped primary that chose this candidate. sizes: the cluster sizes in
    the candidate's record, including that of this epoch.
    """

    epoch: Epoch
    handoff: Epoch | None = None
    sizes: Sizes = ()


@dataclass(frozen=True)
class Bound:
    """A positive decision: store `record`, then perform `acts` in order, all while holding the decision lock."""

    record: Record
    acts: tuple[Act, ...] = ()


@dataclass(frozen=True)
class Granted:
    """A vote. The voter receives no WAL from an older primary while this election is open, so its position is fixed.

    size: the cluster size that the voter recorded for this epoch. history: the voter's, also the terms of which it has
    no WAL yet. An agent of release 0.16 sends none.
    """

    epoch: Epoch
    position: Position
    size: int = 0
    history: tuple[Term, ...] = ()


@dataclass(frozen=True)
class Refused:
    """A refused vote. `seen` is the highest epoch that the voter knows, so that the candidate can retry above it.

    taken: another instance is primary or about to be promoted, so the candidate should not retry. sizes: the voter's
    cluster sizes, if the candidate lacks one of them.
    """

    why: str
    seen: Epoch
    taken: bool = False
    sizes: Sizes = ()


@dataclass(frozen=True)
class Silent:
    """Neither a vote nor a refusal; it counts like no answer.

    heard: the voter did answer and may vote shortly. False if no valid answer arrived.
    """

    why: str
    heard: bool = True


Answer = Granted | Refused | Silent


def consider(quorum: Quorum, record: Memory, facts: Facts, request: Request) -> Bound | Refused | Silent:
    """Decide whether to vote for the requested epoch. Call this under the lock that also guards promotions.

    After performing the acts of a `Bound`, reply with `answer`. A repeated request for the same epoch is granted again.
    """
    if isinstance(record, Lost):
        return Silent(record.why)
    if not facts.has_complete_data:
        return Silent("a clone or rewind is unfinished")
    epoch = request.epoch
    granted = epoch == record.promise and epoch in record.holds
    if epoch <= record.promise and not granted:
        return Refused(f"this instance has promised epoch {record.promise}", record.highest)
    if not granted and (why := _why_no_election(quorum, facts, request)):
        return Refused(why, record.highest, taken=facts.primary or facts.voted_for is not None)
    sizes = _sizes_to_record(quorum, record, facts.lsn, request)
    if isinstance(sizes, Refused):
        return sizes
    base = record if granted else record.without_candidacy()
    updated = replace(base, promise=epoch, holds=base.holds | {epoch}, sizes=sizes)
    stop = (Act.STOP_PRIMARY,) if facts.primary else ()
    return Bound(updated, (*stop, Act.DETACH))


def _sizes_to_record(quorum: Quorum, record: Record, lsn: int, request: Request) -> Sizes | Refused:
    """Return the cluster sizes to store with this vote (rule 18), or the refusal if they rule the vote out."""
    # Refuse a candidate that a scale-down has removed. A vote for it would make elections need a quorum of the old,
    # larger cluster again, although the removed pods may be terminating.
    # Ordinals 1 and 2 may have missed the growth from one instance, and never remove each other.
    members = max(sizes_that_count(record, lsn), default=STRIDE)
    if request.epoch.owner(STRIDE) >= max(members, MIN_CLUSTER_SIZE if quorum.ordinal else 0):
        return Refused("the candidate is not a voting instance at any current cluster size", record.highest)
    if lacks(request.sizes, record.sizes):
        return Refused(
            "the candidate does not know one of this voter's cluster sizes",
            record.highest,
            sizes=record.sizes,
        )
    return request.sizes


def _why_no_election(quorum: Quorum, facts: Facts, request: Request) -> str | None:
    """Return why no election is needed, or None (rule 6). A switchover request overrides a standby's objections."""
    if facts.primary and facts.confirming >= quorum.sync_standbys:
        return f"this instance is primary, and {facts.confirming} standbys acknowledge its commits"
    if facts.primary and facts.settling:
        # Otherwise a standby that is late to notice the new primary would depose it.
        return "this instance was promoted moments ago"
    if facts.progressing_epoch is not None and facts.progressing_epoch != request.handoff:
        return f"the primary of epoch {facts.progressing_epoch} reports that its standbys acknowledge commits"
    if facts.voted_for is not None and request.handoff is None:
        # Two winners in a row would make clients wait for a second promotion.
        return f"this instance has just voted for epoch {facts.voted_for}"
    return None


def answer(record: Memory, facts: Facts, epoch: Epoch) -> Answer:
    """Return the answer for the candidate that has this instance's vote. After Silent the candidate retries."""
    if isinstance(record, Lost):
        return Silent(record.why)
    if record.promise != epoch or epoch not in record.holds:
        return Refused(f"this instance has since promised epoch {record.promise}", record.highest)
    if facts.primary or facts.receiving:
        return Silent("this instance is still stopping as primary, or still has a walreceiver")
    if not facts.has_complete_data or facts.wal_end is None:
        return Silent("the end of the local WAL is not known yet")
    return Granted(epoch, position(record, facts.wal_end), newest(record), record.history)


def describe_answer(given: Answer) -> str:
    """Return the answer in words, for the voter's log."""
    if isinstance(given, Granted):
        return f"voted for it, with WAL up to {given.position}"
    return f"{'refused' if isinstance(given, Refused) else 'no vote yet'}, because {given.why}"


def request_to_json(request: Request) -> dict[str, Any]:
    """Return the body of POST /vote."""
    return {"epoch": request.epoch, "handoff": request.handoff, **sizes_to_json(request.sizes)}


def request_from_json(raw: Any) -> Request:
    """Parse a vote request. Raises ValueError if it is malformed."""
    try:
        handoff = raw["handoff"]
        return Request(
            _epoch(raw["epoch"]), None if handoff is None else _epoch(handoff), sizes_from_json(raw)
        )
    except (KeyError, TypeError) as error:
        raise ValueError(f"not a request for a vote: {error}") from error


def answer_to_json(answer: Answer) -> dict[str, Any]:
    """Return the response body of POST /vote."""
    match answer:
        case Granted(epoch, position, size, history):
            vote = {"granted": epoch, "position": list(position), "history": [list(term) for term in history]}
            return {**vote, **({"size": size} if size else {})}
        case Refused(why, seen, taken, sizes):
            return {"refused": why, "seen": seen, "taken": taken, **sizes_to_json(sizes)}
        case Silent(why):
            return {"silent": why}


def answer_from_json(raw: Any) -> Answer:
    """Parse a voter's answer. A malformed answer counts as no answer."""
    try:
        if "granted" in raw:
            epoch, lsn = raw["position"]
            return Granted(
                _epoch(raw["granted"]),
                Position(_epoch(epoch), _epoch(lsn)),
                int(_epoch(raw.get("size", 0))),
                history_from_json(raw.get("history", ())),
            )
        if "refused" in raw:
            return Refused(
                str(raw["refused"]), _epoch(raw["seen"]), raw.get("taken") is True, sizes_from_json(raw)
            )
        return Silent(str(raw["silent"]))
    except (KeyError, TypeError, ValueError):
        return Silent("no answer" if raw is None else "a malformed answer", heard=False)


def _epoch(value: Any) -> Epoch:
    if not isinstance(value, int) or isinstance(value, bool):
        raise TypeError(f"{value!r} is not a whole number")
    return Epoch(value)
