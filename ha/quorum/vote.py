"""Decide as a voter how to answer a candidate (failover.md, rules 4 to 6, 18 and 20).

`consider` decides and binds, `answer` tells the position. Requests and answers travel as JSON.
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
    sizes_from_json,
    sizes_to_json,
)
from ha.quorum.sizes import counting, lacks, newest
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
    "request_from_json",
    "request_to_json",
]


class Act(Enum):
    """What the agent does after the record is durable, in the order given, each only when the last is done."""

    STOP_PRIMARY = "stop the postmaster at once; it starts again as a standby without upstream"
    DETACH = "clear primary_conninfo, wait until no walreceiver is left and the startup process has reread it"
    TELL = "answer with the position, once the end of the local WAL is known"
    ASK = "ask every other member"
    PROMOTE = "promote, by repmgr"
    WRITE_EPOCH = "write the epoch's row and flush it; only then say that this instance leads"
    CONNECT = "stream from that primary, over a slot that exists only for its epoch"
    START_STANDBY = "start with standby.signal and an empty primary_conninfo"
    RESUME = "start in place; promote first where the end-of-recovery record was not reached"
    SERVE_CONFIRMED = "let clients in only when k standbys have confirmed the LSN it started from"


@dataclass(frozen=True)
class Facts:
    """What an agent knows about its own PostgreSQL at the moment of a decision.

    whole: no clone or rewind is unfinished. receiving: an upstream is set, or a walreceiver process is left;
    following: the epoch it was set for. replayed: all local WAL is replayed. lsn: the end of the replayed
    WAL, or of a primary's flushed WAL. flushed: the end of the last whole record in pg_wal, where a standby that has
    stopped receiving has not replayed it yet; else None. confirming: on a primary, the standbys with which replication
    has made progress in the last 3 s. assured: on a standby that streams, the epoch of the primary that has just
    reported progress. settling: it became primary so recently that its standbys may still be connecting. voted_for: the
    epoch of another candidate that has this instance's vote and may be about to become primary.
    """

    primary: bool = False
    whole: bool = True
    receiving: bool = False
    following: Epoch | None = None
    replayed: bool = True
    lsn: int = 0
    confirming: int = 0
    assured: Epoch | None = None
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
    """Another member as it described itself a moment ago; those that are silent are not in the list.

    leads: the epoch whose row it has written and as whose primary it runs now. whole, replayed: as in Facts.
    receiving: it had an upstream when it told its position, and may hold more by now. confirming: the members that
    confirm to it. lsn: it has at least so much; 0 where it cannot tell.
    """

    ordinal: int
    memory: Memory
    leads: Epoch | None = None
    position: Position = NOWHERE
    whole: bool = True
    replayed: bool = True
    receiving: bool = False
    confirming: int = 0
    lsn: int = 0


@dataclass(frozen=True)
class Request:
    """A candidate asks for a vote; handoff is the epoch of a primary that has stopped and wants this one.

    sizes: those of its record, with this epoch's; an older agent sends none.
    """

    epoch: Epoch
    handoff: Epoch | None = None
    sizes: Sizes = ()


@dataclass(frozen=True)
class Bound:
    """Make `record` durable, then do these acts, and keep the lock until they are done."""

    record: Record
    acts: tuple[Act, ...]


@dataclass(frozen=True)
class Granted:
    """The vote, with all the history that this instance will hold for as long as it is bound.

    size: the number of members that it has recorded for this epoch; an older agent records none.
    """

    epoch: Epoch
    position: Position
    size: int = 0


@dataclass(frozen=True)
class Refused:
    """A refusal; `seen` is the highest epoch this instance knows, for the candidate's next one.

    taken: another instance leads or is about to, so that a new candidacy would only be in its way.
    sizes: the voter's, where the candidate lacks one of them.
    """

    why: str
    seen: Epoch
    taken: bool = False
    sizes: Sizes = ()


@dataclass(frozen=True)
class Silent:
    """Neither yes nor no: counts like no answer.

    heard: it did answer, and may grant in a moment; False where no answer came.
    """

    why: str
    heard: bool = True


Answer = Granted | Refused | Silent


def consider(quorum: Quorum, memory: Memory, facts: Facts, request: Request) -> Bound | Refused | Silent:
    """Decide whether to vote for the epoch, under the lock that also serves promotions.

    Bound's acts end with TELL, which is `answer`. Asked again for what it granted, it binds itself again.
    """
    if isinstance(memory, Lost):
        return Silent(memory.why)
    if not facts.whole:
        return Silent("a clone or rewind is unfinished")
    epoch = request.epoch
    granted = epoch == memory.promise and epoch in memory.holds
    if epoch <= memory.promise and not granted:
        return Refused(f"this node has promised {memory.promise}", memory.highest)
    if not granted and (why := _working(quorum, facts, request)):
        return Refused(why, memory.highest, taken=facts.primary or facts.voted_for is not None)
    sizes = _sizes_to_record(memory, facts.lsn, request)
    if not isinstance(sizes, tuple):
        return sizes
    kept = memory if granted else memory.without_candidacy()
    record = replace(kept, promise=epoch, holds=kept.holds | {epoch}, sizes=sizes)
    stop = (Act.STOP_PRIMARY,) if facts.primary else ()
    return Bound(record, (*stop, Act.DETACH, Act.TELL))


def _sizes_to_record(record: Record, lsn: int, request: Request) -> Sizes | Refused | Silent:
    """Return the sizes that a vote records (rule 18), or why they forbid the vote."""
    if not request.sizes:
        if len(record.sizes) > 1:
            return Silent("the candidate's agent is too old to know that the number of members has changed")
        return tuple((members, request.epoch) for members, _ in record.sizes)
    # A vote for a former member would make its number count again, although its pod may be about to end.
    if request.epoch.owner(STRIDE) >= max(counting(record, lsn), default=STRIDE):
        return Refused("the candidate is no member under any number that counts here", record.highest)
    if lacks(request.sizes, record.sizes):
        return Refused("the candidate lacks a number of members", record.highest, sizes=record.sizes)
    return request.sizes


def _working(quorum: Quorum, facts: Facts, request: Request) -> str | None:
    """Return why no election is needed (rule 6); a primary that stopped for a switchover may still ask for one."""
    if facts.primary and facts.confirming >= quorum.sync_standbys:
        return f"this node is primary with {facts.confirming} standbys confirming"
    if facts.primary and facts.settling:
        # Else a new primary would fall to a standby that was late to notice it.
        return "this node leads only since a moment"
    if facts.assured is not None and facts.assured != request.handoff:
        return f"the primary of epoch {facts.assured} says that its standbys confirm"
    if facts.voted_for is not None and request.handoff is None:
        # Two winners in a row would cost the clients a second promotion.
        return f"this node has just voted for {facts.voted_for}"
    return None


def answer(memory: Memory, facts: Facts, epoch: Epoch) -> Answer:
    """Return the answer to a candidate that this instance is bound to; after Silent it asks again."""
    if isinstance(memory, Lost):
        return Silent(memory.why)
    if memory.promise != epoch or epoch not in memory.holds:
        return Refused(f"this node has promised {memory.promise} meanwhile", memory.highest)
    if facts.primary or facts.receiving:
        return Silent("the primary here is still stopping, or a walreceiver is left")
    if not facts.whole or facts.wal_end is None:
        return Silent("the end of the local WAL is not known yet")
    return Granted(epoch, position(memory, facts.wal_end), newest(memory))


def request_to_json(request: Request) -> dict[str, Any]:
    """Return the body of POST /vote."""
    return {"epoch": request.epoch, "handoff": request.handoff, **sizes_to_json(request.sizes)}


def request_from_json(raw: Any) -> Request:
    """Parse a vote request. Raises ValueError when it is none."""
    try:
        handoff = raw["handoff"]
        return Request(
            _epoch(raw["epoch"]), None if handoff is None else _epoch(handoff), sizes_from_json(raw)
        )
    except (KeyError, TypeError) as error:
        raise ValueError(f"not a request for a vote: {error}") from error


def answer_to_json(answer: Answer) -> dict[str, Any]:
    """Return what POST /vote returns."""
    match answer:
        case Granted(epoch, position, size):
            return {"granted": epoch, "position": list(position), **({"size": size} if size else {})}
        case Refused(why, seen, taken, sizes):
            return {"refused": why, "seen": seen, "taken": taken, **sizes_to_json(sizes)}
        case Silent(why):
            return {"silent": why}


def answer_from_json(raw: Any) -> Answer:
    """Parse a voter's answer; what cannot be parsed counts as silence."""
    try:
        if "granted" in raw:
            epoch, lsn = raw["position"]
            return Granted(
                _epoch(raw["granted"]), Position(_epoch(epoch), _epoch(lsn)), int(_epoch(raw.get("size", 0)))
            )
        if "refused" in raw:
            return Refused(
                str(raw["refused"]), _epoch(raw["seen"]), raw.get("taken") is True, sizes_from_json(raw)
            )
        return Silent(str(raw["silent"]))
    except (KeyError, TypeError, ValueError):
        return Silent("no answer" if raw is None else "an answer that is none", heard=False)


def _epoch(value: Any) -> Epoch:
    if not isinstance(value, int) or isinstance(value, bool):
        raise TypeError(f"{value!r} is not a whole number")
    return Epoch(value)
