"""Compare WAL histories, and choose between streaming, pg_rewind and a clone (failover.md, rules 3 and 12).

`follow_or_elect.follow` and `candidacy.lead` store the LSN at which an epoch begins before any of its WAL can arrive.
So the epoch of every flushed record is known, even if the primary crashed before it wrote the epoch's row in
`kube_flask.epochs`.

The epoch's row is the row that a new primary first writes to `kube_flask.epochs`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from enum import Enum
from itertools import pairwise

from ha.quorum.record import NEVER, Epoch, Position, Quorum, Record, Term

__all__ = [
    "LSN_ONLY",
    "RejoinMethod",
    "comparable",
    "continues",
    "extends_history",
    "fork_point",
    "lacks_initial_data",
    "noted_timeline",
    "opens_at_once",
    "position",
    "rejoin_method",
    "written",
]


LSN_ONLY = (Term(Epoch(0), -1),)
"""A history with a single writer, so that positions compare by LSN alone. Only for tests that weaken rule 3."""


class RejoinMethod(Enum):
    """How an instance rejoins a primary."""

    STREAM = "its data is the beginning of that history"
    REWIND = "it has left that history on another timeline: pg_rewind, and a clone if that fails"
    CLONE = "pg_rewind would take it for that history: a clone beside the data"
    LINK = "its data is the beginning of that history in an older major version: an upgrade with hard links"


def written(history: Sequence[Term], lsn: int) -> tuple[Term, ...]:
    """Return the terms that wrote WAL up to `lsn`, without those from whose primary no WAL was received."""
    return tuple(term for term in history if term.after < lsn)


def position(record: Record, lsn: int) -> Position:
    """Return the position of an instance that has flushed up to `lsn`."""
    own = written(record.history, lsn)
    return Position(own[-1].epoch if own else NEVER, lsn)


def comparable[K](instances: Mapping[K, tuple[Position, Sequence[Term]]]) -> dict[K, Position]:
    """Return the positions by which these instances are ranked, given each one's position and history (rule 3).

    WAL does not count from the first epoch that the newest of these histories lacks. A later primary was elected
    without that WAL, so none of it was acknowledged. If it counted, it would outrank the rows that a standby has
    received from that later primary and shown to clients, until the standby has a record of the later epoch itself.
    """
    histories = [history for _, history in instances.values()]
    if not all(histories):
        # An agent of release 0.16 sends no history, and ranks whole positions. With another order, none might win.
        return {key: end for key, (end, _) in instances.items()}
    newest = {term.epoch for term in max(histories, key=lambda history: history[-1].epoch, default=())}

    def without_skipped_epochs(end: Position, history: Sequence[Term]) -> Position:
        for previous, term in pairwise(written(history, end.lsn)):
            if term.epoch not in newest:
                return Position(previous.epoch, term.after)
        return end

    return {key: without_skipped_epochs(*instance) for key, instance in instances.items()}


def noted_timeline(record: Record, timeline: int) -> Record:
    """Return the record with the timeline that PostgreSQL chose at this instance's promotion."""
    *older, last = record.history
    return replace(record, history=(*older, Term(last.epoch, last.after, timeline)))


def lacks_initial_data(record: Record, lsn: int, timeline: int) -> bool:
    """Return whether a standby may lack data with which the first primary began (rule 23). timeline: 0 if unknown.

    A standby site's copy becomes a standby without a clone, and may be behind. It has all of that data once it is on
    the first primary's timeline. A major upgrade sets the timeline back to 1, so a former primary always has, and so
    has a standby that is at the beginning of a later epoch.
    """
    reached = written(record.history, lsn + 1)
    return record.leading == NEVER and len(reached) == 1 and 0 < timeline < reached[0].timeline


def opens_at_once(record: Record, quorum: Quorum, *, was_open: bool) -> bool:
    """Return whether a new primary may accept clients before its standbys have acknowledged its WAL.

    A client must never read a row that is lost later (invariant I6). A standby that accepts clients has received all
    its WAL from a primary, and among three instances these two copies outlast every election. Among five they do not.
    After a restart or a fetch, this instance may have WAL that no election has to keep. `ha unlock` skips the wait, and
    warns the operator.
    """
    return record.is_forced or (was_open and quorum.sync_standbys <= 1)


def fork_point(mine: Sequence[Term], theirs: Sequence[Term]) -> int | None:
    """Return the LSN up to which two histories are identical, or None if they have the same terms."""
    for own, other in zip(mine, theirs, strict=False):
        if (own.epoch, own.after) != (other.epoch, other.after):
            return min(own.after, other.after)
    longer = max(mine, theirs, key=len)
    shorter = min(len(mine), len(theirs))
    return longer[shorter].after if len(longer) > shorter else None


def extends_history(mine: Sequence[Term], theirs: Sequence[Term]) -> bool:
    """Return whether `theirs` equals or extends `mine`, including terms that have written no WAL yet."""
    begun = theirs[: len(mine)]
    return [(term.epoch, term.after) for term in mine] == [(term.epoch, term.after) for term in begun]


def continues(mine: Sequence[Term], lsn: int, theirs: Sequence[Term], their_lsn: int) -> bool:
    """Return whether another standby has more WAL, all of which the local history describes already (rule 22).

    Its WAL must end in the last local term. Whatever follows on that timeline is then of the same epoch.
    """
    reached = written(theirs, their_lsn)
    return their_lsn > lsn and len(reached) == len(mine) and extends_history(mine, reached)


def rejoin_method(mine: Sequence[Term], lsn: int, theirs: Sequence[Term]) -> RejoinMethod:
    """Return how an instance that has flushed up to `lsn` rejoins a primary with the history `theirs`."""
    fork = fork_point(mine, theirs)
    if mine and (fork is None or lsn <= fork):
        return RejoinMethod.STREAM
    own = written(mine, lsn)
    shared = {(term.epoch, term.after) for term in theirs}
    numbers = {term.timeline for term in theirs}
    for term in own:
        # pg_rewind compares only timeline numbers, so it would not notice two epochs that share a number.
        if (term.epoch, term.after) not in shared and term.timeline in {0, *numbers}:
            return RejoinMethod.CLONE
    return RejoinMethod.REWIND if own else RejoinMethod.CLONE
