"""The actions that decide.py can choose and executor.py executes."""

from __future__ import annotations

import math
from dataclasses import dataclass
from enum import Enum

from ha.decider.requests import RestoreStep, Upgrade
from ha.decider.state import State
from ha.failover.scaling import Plan
from ha.failover.start_decision import Resume, StartStandby
from ha.postgres.monitoring.status import NodeStatus
from ha.quorum.record import Epoch, Record
from ha.site.decide import Do, SiteAction

__all__ = [
    "Action",
    "Cancel",
    "Cause",
    "Disown",
    "Elect",
    "Fetch",
    "Follow",
    "Persist",
    "Reclone",
    "Refuse",
    "Restart",
    "Start",
    "Step",
    "StepDown",
    "SwitchOver",
    "Verify",
    "Wait",
    "kind_of",
    "operation_of",
]


class Step(Enum):
    """The actions without parameters."""

    REPORT_EXIT = "report that PostgreSQL has exited, and delay its next start"
    RESYNC = "run the planned rewind or clone"
    INITIALIZE = "create the cluster's data with initdb or from a backup, and start PostgreSQL"
    RESUME_PROMOTION = "promote a PostgreSQL that was restarted during its promotion"
    FINISH_PROMOTION = "write the epoch's row, and announce the new primary"
    STOP_UNAUTHORISED = "stop a PostgreSQL that was promoted manually"
    DROP_PARTIAL_RECORD = "stop PostgreSQL, and remove the partial record at the end of its WAL"
    ADMIT_CLIENTS = "open pg_hba.conf for clients"
    RENEW_LOGIN = "reconnect the walreceiver with the current role"
    RECEIVE_WAL = "receive WAL in the agent, or switch back to the walreceiver"
    DETACH = "stop fetching WAL from another standby"
    RELEASE_RESERVE = "release part of the space that is preallocated for a full volume"
    EXIT = "end the main loop"


class Cause(Enum):
    """Why a primary switches over. Each cause has its own retry delay."""

    OPERATOR = "on request"
    TERMINATION = "before shutdown"
    DISK_SPACE = "for lack of disk space"
    CORRUPTION = "because of corrupt pages"
    DAMAGE = "because it cannot open its databases"
    SCALING = "for scaling"


@dataclass(frozen=True)
class Wait:
    """Change nothing, and decide again within `within_s`. A new `why` is logged."""

    why: str = ""
    within_s: float = math.inf


@dataclass(frozen=True)
class Refuse:
    """Answer a request with an error message."""

    why: str


@dataclass(frozen=True)
class Cancel:
    """Have the long operation end at its next safe point."""

    why: str


@dataclass(frozen=True)
class Persist:
    """Write the vote record."""

    record: Record


@dataclass(frozen=True)
class Start:
    """Start PostgreSQL."""

    how: Resume | StartStandby


@dataclass(frozen=True)
class Restart:
    """Stop a standby, which then starts again."""

    why: str
    immediate: bool = False


@dataclass(frozen=True)
class StepDown:
    """Stop a primary immediately."""

    why: str


@dataclass(frozen=True)
class Follow:
    """Stream from that primary, or plan the rewind or clone that this needs.

    lacks_wal: the data will never become consistent. record: replaces a lost vote record.
    """

    ordinal: int
    lacks_wal: bool = False
    record: Record | None = None


@dataclass(frozen=True)
class Fetch:
    """Copy WAL from this standby, which has more but cannot become primary."""

    source: str


@dataclass(frozen=True)
class Reclone:
    """Stop a standby, and plan a clone from the primary that it follows. is_repair: count it as a repair attempt."""

    why: str
    primary: NodeStatus
    is_repair: bool = False


@dataclass(frozen=True)
class Disown:
    """Stop PostgreSQL, and give up data and a vote record that are from another cluster."""

    why: str


@dataclass(frozen=True)
class Elect:
    """Run an election, and promote PostgreSQL if it is won. `Campaign.run` explains the parameters.

    is_requested: by an operator, another agent or repmgrd, rather than by this agent's failure detector.
    """

    why: str
    seen: tuple[Epoch, ...]
    handoff: Epoch | None = None
    forced: int | None = None
    members: int | None = None
    is_requested: bool = True
    without: tuple[str, ...] = ()


@dataclass(frozen=True)
class SwitchOver:
    """Make a standby the primary: `to`, or the best one. `why` is logged as the decision."""

    cause: Cause
    to: str | None = None
    why: str = ""
    scaling: Plan | None = None


@dataclass(frozen=True)
class Verify:
    """Ask these instances to verify their checksums."""

    names: tuple[str, ...]


Action = (
    Step
    | Wait
    | Refuse
    | Cancel
    | Persist
    | Start
    | Restart
    | StepDown
    | Follow
    | Fetch
    | Reclone
    | Disown
    | Elect
    | SwitchOver
    | Verify
    | Upgrade
    | RestoreStep
    | SiteAction
)
SITE_OPERATIONS = {
    **dict.fromkeys((Do.RETIRE, Do.ARCHIVE, Do.KEEP, Do.DELETE, Do.SET_ASIDE), State.RETIRING),
    Do.FOLLOW: State.REPLAYING,
    Do.PROMOTE: State.ACTIVATING,
}


def operation_of(action: Action) -> State | None:
    """Return the state in which a long operation runs, or None for an action that ends within the tick."""
    match action:
        case SwitchOver():
            return State.SWITCHING_OVER
        case Upgrade():
            return State.UPGRADING
        case Step.RESYNC:
            return State.RESYNCING
        case Step.INITIALIZE:
            return State.INITIALIZING
        case SiteAction(do):
            return SITE_OPERATIONS.get(do)
    return None


def kind_of(action: Action) -> object:
    """Return the key under which an action's attempts are counted. A requested election causes no back-off."""
    match action:
        case Step():
            return action
        case SwitchOver(cause):
            return cause
        case SiteAction(do):
            return do
        case Elect(is_requested=True):
            return None
    return type(action)
