"""The durable state of a move, and the decisions that follow from it.

The state is one row in the platform's database. Every write waits for the synchronous standbys, so a former primary
cannot act on a state that the next primary lacks.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, fields
from typing import Any, Literal

from ha.move.scope import Session, quoted

__all__ = ["State", "is_restored", "load", "may_close_again", "next_step", "parsed", "route", "save"]

Phase = Literal[
    "checking",
    "copying",
    "following",
    "switching",
    "switched",
    "reopening",
    "reopened",
    "stopping",
    "stopped",
]
Step = Literal["claim", "check", "follow", "discard", "resume", "go back", "reopen", "finish", "wait"]
GUARD_S = 24 * 3600.0
TABLE = """
CREATE TABLE IF NOT EXISTS kube_flask.move (one boolean PRIMARY KEY DEFAULT true CHECK (one), state jsonb NOT NULL)
"""
SAVE = "INSERT INTO kube_flask.move VALUES (true, %s) ON CONFLICT (one) DO UPDATE SET state = excluded.state"


@dataclass(frozen=True)
class State:
    """What any primary must know to continue or undo the move. Each change is recorded before it is made."""

    name: str
    """The name of everything that this move creates on the source. It has a random suffix."""
    databases: Mapping[str, str]
    """The name on the source of each database that moves."""
    phase: Phase = "checking"
    lineage: str = ""
    address: str = ""
    """The IP address at which the source's primary was last found."""
    roles: Sequence[str] = field(default_factory=list)
    """The applications' roles, which are closed on the target until the switch."""
    closed: Sequence[str] = field(default_factory=list)
    """The roles that the switch closes on the source."""
    copies: int = 0
    is_loaded: bool = False
    """Whether the target may have copied data or a loader."""
    is_published: bool = False
    """Whether the source may have a publication, a slot or a reader."""
    result: str = ""
    """The outcome of the comparison at the switch."""
    is_equal: bool = False
    has_differed: bool = False
    """Neither this nor `is_equal` is set if the comparison did not finish."""
    switched_at: float = 0.0
    timeline: str = ""
    """The source's timeline at the switch, or when it was last seen after that."""
    failover_off_until: float = 0.0
    """Unless this is 0, `ha move restart` may have turned the source's failover off. It stays off until this time."""
    may_be_paused: bool = False
    """Whether the mover has given up turning the source's failover on again on every instance."""
    altered: Sequence[str] = field(default_factory=list)
    """The parameters that `ha move restart` has set on the source."""
    failed_pause: str = ""
    """Why the last pause failed. While this is set, `move.switch` begins no other one."""
    schemas: Mapping[str, str] = field(default_factory=dict)
    """A hash of each database's schema here at the switch."""
    copies_back: bool = False
    """Whether the phase `reopening` copies later writes to the source."""
    failed_reopen: str = ""
    """Why the last `ha move reopen` was undone."""
    was_open: bool = False
    """Whether the closed roles could log in to the source at some time after the switch."""
    probe_role: str = ""
    """The role that may have a stand-in on the source, whatever move.probe_role says by now."""

    @property
    def is_decided(self) -> bool:
        """Whether one side has the applications for good: the move was switched, stopped or reopened."""
        return self.phase in ("switched", "stopped") or (self.phase == "reopened" and not self.closed)

    @property
    def is_finished(self) -> bool:
        """Whether the move is decided, and its objects are gone from both sides."""
        return self.is_decided and not (self.is_loaded or self.is_published)

    @property
    def holds_clients(self) -> bool:
        """Whether both sides may be closed, so that a new primary makes the clients wait."""
        return self.phase in ("switching", "reopening", "reopened") and not self.is_decided

    def has_switched(self, databases: Mapping[str, str]) -> bool:
        """Return whether this move has switched one of these databases.

        The settings then still mean this move. Their list grows with each newly declared database unless
        `move.databases` is set, and the source's clients must go on being relayed here.
        """
        return self.phase == "switched" and bool(self.databases.items() & databases.items())


def may_close_again(state: State, timeline: str, now: float) -> bool:
    """Return whether roles that can log in on the source after the switch got there by its failover.

    A standby that was disconnected during the switch lacks the closed roles. Otherwise an operator has opened them to
    go back, and must not be locked out of the database in use.
    """
    return timeline != state.timeline and now - state.switched_at < GUARD_S


def is_restored(state: State, lineage: str) -> bool:
    """Return whether the state comes from a backup or survived `ha unlock`, and so may predate a switch."""
    return not state.is_decided and state.lineage not in ("", lineage)


def next_step(state: State | None, databases: Mapping[str, str], lineage: str, *, has_copy: bool) -> Step:
    """Return what the mover does next. `databases` are those of the settings, and `has_copy` is about this agent."""
    if state is None:
        return "claim"
    if is_restored(state, lineage):
        return "wait"
    if state.failover_off_until:
        return "resume"
    if state.is_finished and state.databases != databases and not state.has_switched(databases):
        return "claim"
    if state.phase in ("switched", "reopening"):
        return "finish" if state.phase == "switched" else "go back"
    if state.closed:
        return "reopen"
    if state.is_decided:
        return "wait"
    if state.phase in ("copying", "following") and has_copy:
        return "follow"
    return "check" if state.phase == "checking" and not (state.is_loaded or state.is_published) else "discard"


def route(state: State | None, lineage: str, port: int, *, hold: bool, hold_s: float = 0.0) -> dict[str, Any]:
    """Return where the pooler pods lead the moving databases' clients (ha/pgpool/move_route.py). Empty means here.

    `hold_s` is the time limit of a hold that may take longer than a switch.
    """
    if state is None or state.phase == "switched" or not state.address:
        return {}
    if state.lineage not in ("", lineage):
        # A restored copy of this deployment, such as a staging system, must not write to the real source.
        return {}
    source = {"address": state.address, "port": port} | ({"hold_s": hold_s} if hold and hold_s else {})
    return {"databases": dict(state.databases), "roles": list(state.roles), "hold": hold, **source}


def load(home: Session) -> State | None:
    """Return the state after writing it again, which shows that the standbys have it."""
    home.rows(TABLE)
    found = home.rows("UPDATE kube_flask.move SET state = state RETURNING state")
    return parsed(found[0][0]) if found else None


def parsed(stored: Mapping[str, Any]) -> State:
    """Return a state that any release has stored. Earlier ones record a difference only in the message."""
    known = {one.name for one in fields(State)}
    values = {"has_differed": "DIFFERED" in stored.get("result", ""), **stored}
    return State(**{key: value for key, value in values.items() if key in known})


def save(home: Session, state: State, *, opened: Sequence[str] = ()) -> None:
    """Write the state. The same transaction lets the roles in `opened` log in."""
    logins = "".join(f"ALTER ROLE {quoted(role)} LOGIN; " for role in opened)
    home.rows(logins.replace("%", "%%") + SAVE, (json.dumps(asdict(state)),))
