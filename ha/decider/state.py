"""The states of an instance, and the transitions between them. docs/design/failover.md has the diagram."""

from __future__ import annotations

from collections.abc import Mapping
from enum import Enum

from ha.quorum.record import Epoch, Memory, Record

__all__ = ["TRANSITIONS", "State", "postgres_state"]


class State(Enum):
    """What an instance is doing. The values appear in `ha status`, in a metric and on the page /cluster.

    The state is derived and never stored, so it cannot disagree with PostgreSQL. Those after PRIMARY are long
    operations. An instance runs at most one of them at a time, and reports it instead of PostgreSQL's state.
    The last three occur only with the setting `site`.
    """

    STOPPED = "stopped"
    DETACHED = "detached"
    FOLLOWING = "following"
    CANDIDATE = "candidate"
    PROMOTING = "promoting"
    PRIMARY = "primary"
    SWITCHING_OVER = "switching-over"
    UPGRADING = "upgrading"
    RESYNCING = "resyncing"
    INITIALIZING = "initializing"
    RETIRING = "retiring"
    REPLAYING = "replaying"
    ACTIVATING = "activating"

    @property
    def replaces_data(self) -> bool:
        """Whether this long operation writes the data directory, so that PostgreSQL must stay down."""
        return self in (State.RESYNCING, State.INITIALIZING, State.REPLAYING, State.ACTIVATING)


TRANSITIONS: Mapping[State, Mapping[State, str]] = {
    State.STOPPED: {
        State.DETACHED: "starts as a standby",
        State.PROMOTING: "resumes its epoch",
        State.RESYNCING: "needs a rewind or clone",
        State.INITIALIZING: "all volumes are empty",
        State.RETIRING: "its site retires",
        State.REPLAYING: "its site is a standby",
        State.ACTIVATING: "its site takes over",
    },
    State.DETACHED: {
        State.FOLLOWING: "finds a primary",
        State.CANDIDATE: "finds no primary",
        State.PROMOTING: "resumes its promotion",
    },
    State.FOLLOWING: {State.DETACHED: "votes", State.CANDIDATE: "the primary fails or switches over"},
    State.CANDIDATE: {State.DETACHED: "loses", State.PROMOTING: "wins"},
    State.PROMOTING: {State.PRIMARY: "has recorded its epoch", State.DETACHED: "the promotion fails"},
    State.PRIMARY: {
        State.SWITCHING_OVER: "a switchover is due",
        State.UPGRADING: "ha upgrade",
        State.RETIRING: "its site retires",
    },
    State.SWITCHING_OVER: {
        State.PRIMARY: "no standby can take over",
        State.DETACHED: "has restarted to vote",
        State.FOLLOWING: "follows its successor",
        State.CANDIDATE: "its successor does not answer",
        State.PROMOTING: "a single instance grows",
    },
    State.UPGRADING: {
        State.PRIMARY: "is upgraded, or refused",
        State.DETACHED: "is not elected again",
        State.FOLLOWING: "is replaced",
        State.CANDIDATE: "is abandoned in its election",
        State.PROMOTING: "is abandoned in its promotion",
    },
    State.RESYNCING: {},
    State.INITIALIZING: {State.PROMOTING: "after initdb or a restore"},
    State.RETIRING: {State.PRIMARY: "the switch is refused"},
    State.REPLAYING: {},
    State.ACTIVATING: {},
}
"""The next states of each state, with the cause. In addition, every state can end in STOPPED."""


def postgres_state(
    record: Memory,
    *,
    is_running: bool,
    as_primary: bool,
    primary_in_epoch: Epoch | None,
    following: Epoch | None,
) -> State:
    """Return the state of the local PostgreSQL, whether or not a long operation runs."""
    if not is_running:
        return State.STOPPED
    if as_primary:
        return State.PROMOTING if primary_in_epoch is None else State.PRIMARY
    if isinstance(record, Record) and record.asking is not None:
        return State.CANDIDATE
    return State.DETACHED if following is None else State.FOLLOWING
