"""Tell whose history an instance's data is, and how it gets onto a primary's (failover.md, rules 3 and 12).

Where an epoch begins is recorded before its first byte can arrive (`follow`, `lead`), so that the epoch of every
flushed record is known even when the primary died before its epoch's row was in the WAL.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from enum import Enum

from ha.quorum.record import NEVER, Epoch, Position, Quorum, Record, Term

__all__ = [
    "LSN_ONLY",
    "Way",
    "fork_point",
    "is_own_end",
    "noted_timeline",
    "opens_at_once",
    "position",
    "way_back",
    "went_on",
    "written",
]


LSN_ONLY = (Term(Epoch(0), -1),)
"""The history of data whose writers are not told apart: its position is an LSN alone. Exists to be weakened."""


class Way(Enum):
    """How an instance gets onto a primary's history."""

    STREAM = "its data is the beginning of that history"
    REWIND = "it has left that history on another timeline: pg_rewind, and a clone if that fails"
    CLONE = "pg_rewind would take it for that history: a clone beside the data"


def written(history: Sequence[Term], lsn: int) -> tuple[Term, ...]:
    """Return the terms that wrote data up to `lsn`: an instance may have followed a primary and received nothing."""
    return tuple(term for term in history if term.after < lsn)


def position(record: Record, lsn: int) -> Position:
    """Return the position of an instance that has flushed up to `lsn`."""
    own = written(record.history, lsn)
    return Position(own[-1].epoch if own else NEVER, lsn)


def noted_timeline(record: Record, timeline: int) -> Record:
    """Return the record with the timeline that PostgreSQL chose at this instance's promotion."""
    *older, last = record.history
    return replace(record, history=(*older, Term(last.epoch, last.after, timeline)))


def is_own_end(record: Record, quorum: Quorum) -> bool:
    """Return whether a new primary wrote the end of its data itself, when it was primary before.

    Then no other instance need have that end. What a standby received is on the primary that wrote it, too.
    """
    wrote = position(record, record.history[-1].after).epoch
    # Under whichever number that epoch had.
    numbers = [members for members, epoch in record.sizes if epoch >= wrote] or [quorum.members]
    return wrote == NEVER or any(wrote.owner(members) == quorum.ordinal for members in numbers)


def opens_at_once(record: Record, quorum: Quorum, *, resuming: bool) -> bool:
    """Return whether a new primary lets clients in before its standbys have confirmed.

    Not to what it wrote itself in an earlier epoch: after its restart all of that can be read, and only standbys that
    confirm show that it stays (I6). An operator who made it lead has been told so.
    """
    return record.is_forced or not (resuming or is_own_end(record, quorum))


def fork_point(mine: Sequence[Term], theirs: Sequence[Term]) -> int | None:
    """Return the LSN up to which both histories are one; None when neither has left the other."""
    for own, other in zip(mine, theirs, strict=False):
        if (own.epoch, own.after) != (other.epoch, other.after):
            return min(own.after, other.after)
    longer = max(mine, theirs, key=len)
    shorter = min(len(mine), len(theirs))
    return longer[shorter].after if len(longer) > shorter else None


def went_on(mine: Sequence[Term], theirs: Sequence[Term]) -> bool:
    """Return whether `theirs` is `mine`, or began with it, up to the last term of which nothing is written yet."""
    begun = theirs[: len(mine)]
    return [(term.epoch, term.after) for term in mine] == [(term.epoch, term.after) for term in begun]


def way_back(mine: Sequence[Term], lsn: int, theirs: Sequence[Term]) -> Way:
    """Return how data flushed up to `lsn` gets onto the primary's history `theirs`."""
    fork = fork_point(mine, theirs)
    if mine and (fork is None or lsn <= fork):
        return Way.STREAM
    own = written(mine, lsn)
    shared = {(term.epoch, term.after) for term in theirs}
    numbers = {term.timeline for term in theirs}
    for term in own:
        # pg_rewind knows numbers only: the same one for two epochs looks to it like one history.
        if (term.epoch, term.after) not in shared and term.timeline in {0, *numbers}:
            return Way.CLONE
    return Way.REWIND if own else Way.CLONE
