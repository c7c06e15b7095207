"""Which standby starts the election. Every standby computes the same order from the same statuses.

The order affects only downtime: the vote decides whether a candidate may become primary.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from ha.base.settings import Member
from ha.failover.election_timing import is_being_promoted
from ha.postgres.monitoring.status import NodeStatus
from ha.quorum.record import Position, Quorum, Record, Term
from ha.quorum.sizes import proposed
from ha.quorum.timeline import comparable, position

__all__ = ["rank"]

SMALL_BACKLOG_BYTES = 1 << 20
"""A standby replays this much WAL in milliseconds."""


def rank(quorum: Quorum, me: NodeStatus, others: Sequence[NodeStatus]) -> int:
    """Return how many of the other instances are better candidates than this standby.

    A candidate must be able to win. Then one with quicker logins is better, then one without replay lag, then one that
    would not soon switch over for corrupt pages or for space, then one with more WAL, and then the lower ordinal.
    """
    voters = [
        me,
        *(one for one in others if one.in_recovery and one.has_complete_data and _is_voting(quorum, one)),
    ]
    ends = comparable({one.name: _wal_of(one) for one in voters})
    # The status of a standby that still streams is behind the times. Otherwise each of two would rank itself first.
    ends |= {one.name: max(ends[one.name], ends[me.name]) for one in voters if one.streaming}

    def merit(one: NodeStatus) -> tuple[bool, tuple[int, ...], Position, int]:
        votes = sum(end <= ends[one.name] for end in ends.values())
        can_win = votes >= min(quorum.needed, len(voters))
        is_short = one.disk_space is not None and one.disk_space.is_short
        health = -one.login_rank, not _lags(one), not one.corrupt, not is_short
        return can_win, health, ends[one.name], -Member(one.name).ordinal

    rivals = (one for one in voters if not one.why_unfit and not _has_won(one, me))
    return sum(merit(one) > merit(me) for one in rivals)


def _is_voting(quorum: Quorum, one: NodeStatus) -> bool:
    theirs = replace(quorum, ordinal=Member(one.name).ordinal)
    return isinstance(one.vote_record, Record) and proposed(theirs, one.vote_record) is not None


def _has_won(one: NodeStatus, me: NodeStatus) -> bool:
    """Return whether a standby has had its turn. The wait for its promotion has a limit of its own."""
    assert isinstance(one.vote_record, Record)
    assert isinstance(me.vote_record, Record)
    return is_being_promoted(one) and one.vote_record.leading > me.vote_record.floor


def _wal_of(one: NodeStatus) -> tuple[Position, tuple[Term, ...]]:
    """Return where a standby's WAL ends, and its history. Unlike the replay LSN, that end is final without a stream."""
    record = one.vote_record
    assert isinstance(record, Record)
    return Position(position(record, one.lsn).epoch, max(one.lsn, one.received)), record.history


def _lags(one: NodeStatus) -> bool:
    """Return whether a standby has much WAL to replay. After a restart, the amount is not known."""
    return not one.has_replayed_all_wal and (
        one.paused or not 0 <= one.received - one.lsn <= SMALL_BACKLOG_BYTES
    )
