"""The /cluster page: the primary, its standbys, where each pooler pod sends writes, and the last failovers.

The data comes from the agents, the processes that supervise each PostgreSQL instance and each pooler pod. The page is
public, so only numbers, known state names and the configured instance names are taken from their answers.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Any

from flask import Blueprint, Flask, current_app, render_template, request, url_for
from flask.typing import ResponseReturnValue

from app.agents import AgentAnswers, Agents
from app.settings import Settings
from app.tls import Tls

__all__ = ["Picture", "failovers", "init_app", "picture"]

bp = Blueprint("cluster", __name__)

REFRESH_S = 1
SHOWN = 5
"""Number of failovers shown. With more, the page would not fit on a phone."""
POOLS = 2
"""The minimum number of pooler pods. Those missing from DNS are shown as down."""
NO_EPOCH = -1
"""Stands for an unknown epoch (the number of a primary's election), and is lower than every real one."""
PHASES = {
    "stood": "detect",
    "won": "elect",
    "promoted": "promote",
    "led": "record",
    "confirmed": "acknowledge",
}
"""The phases of a failover: the agents' name for the end of each phase, and its label on the page."""
STATES = {
    "primary": "primary",
    "promoted": "being promoted",
    "deposed": "deposed",
    "standby": "standby",
    "starting": "starting",
    "stopped": "stopped",
    "empty": "empty",
    "gone": "down",
}
"""An instance's `data-role` attribute, and its label on the page."""
AGENT_STATES = {
    "detached": "detached",
    "candidate": "candidate",
    "switching-over": "switching over",
    "upgrading": "upgrading",
    "resyncing": "resyncing",
    "initializing": "initializing",
}
"""The states of an instance's agent that say more than its role, and their labels, which replace the role's."""
POD = re.compile(r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?")


@dataclass(frozen=True)
class InstanceStatus:
    """The part of an instance's /status that the page uses. `source` is its upstream; `lags` are bytes per standby."""

    role: str
    leads: int
    follows: int
    confirming: int
    source: str
    lags: Mapping[str, int]
    state: str = ""


@dataclass(frozen=True)
class Box:
    """An instance or a pooler pod. `target` is the instance that it streams from or sends writes to."""

    name: str
    role: str
    word: str
    detail: str
    target: str = ""
    lag: int | None = None


@dataclass(frozen=True)
class Wire:
    """An arrow between a box and its target. Positions are in percent of the diagram's width."""

    name: str
    target: str
    here: float
    there: float
    good: bool


@dataclass(frozen=True)
class PhaseBar:
    """A phase of a failover: where its part of the bar begins and how wide it is, in percent."""

    phase: str
    word: str
    seconds: float
    start: float
    width: float


@dataclass(frozen=True)
class Failover:
    """One failover, drawn as a bar."""

    epoch: int
    leader: str
    at: datetime
    total: float
    steps: Sequence[PhaseBar]


@dataclass(frozen=True)
class Picture:
    """Everything that the template draws."""

    at: datetime
    good: bool
    summary: str
    primary: str
    pools: Sequence[Box]
    members: Sequence[Box]
    writes: Sequence[Wire]
    streams: Sequence[Wire]
    failovers: Sequence[Failover]


def picture(names: Sequence[str], seen: AgentAnswers) -> Picture:
    """Build the diagram from the agents' answers. `names` lists all possible instances, from left to right."""
    names = names[: max(map(_number, seen.members.values()), default=0) or None]
    statuses = {name: _status(name, seen.members.get(name)) for name in names}
    heard = {name: one for name, one in statuses.items() if one is not None}
    newest = max((max(one.leads, one.follows) for one in heard.values()), default=NO_EPOCH)
    leading = (
        name for name, one in heard.items() if one.role == "primary" and one.leads == newest > NO_EPOCH
    )
    primary = next(leading, "")
    members = [_member(name, statuses, primary) for name in names]
    pool_answers = [*seen.pools, *[None] * (POOLS - len(seen.pools))]
    pools = sorted(
        (_pool(one, names) for one in pool_answers), key=lambda pool: (pool.role == "gone", pool.name)
    )
    good, summary = _summary(heard, members, pools, primary)
    return Picture(
        at=datetime.fromtimestamp(seen.at, UTC),
        good=good,
        summary=summary,
        primary=primary,
        pools=pools,
        members=members,
        writes=_wires(pools, names, primary),
        streams=_wires(members, names, primary),
        failovers=failovers(names, seen.failovers),
    )


def _status(name: str, raw: Any) -> InstanceStatus | None:
    """Parse an instance's /status. Return None if it is missing, malformed or from another instance."""
    try:
        if raw["name"] != name or raw["role"] not in STATES:
            return None
        streaming = [one for one in raw["replicas"] if one["state"] == "streaming"]
        return InstanceStatus(
            role=raw["role"],
            leads=NO_EPOCH if raw["leads"] is None else int(raw["leads"]),
            follows=NO_EPOCH if raw["following"] is None else int(raw["following"]),
            confirming=int(raw["confirming"]),
            source=str(raw["receiving_from"]) if raw["streaming"] else "",
            lags={str(one["name"]): max(0, int(one["lag_bytes"])) for one in streaming},
            state=str(raw.get("state", "")),
        )
    except (KeyError, TypeError, ValueError, OverflowError):
        return None


def _number(raw: Any) -> int:
    """Return the current or the configured number of instances, whichever is larger, or 0 if /status lacks both."""
    try:
        return max(int(raw["wanted"]["members"]), 0 if raw["leads"] is None else int(raw["started_with"]))
    except (KeyError, TypeError, ValueError, OverflowError):
        return 0


def _member(name: str, statuses: Mapping[str, InstanceStatus | None], primary: str) -> Box:
    box, me = _by_role(name, statuses, primary), statuses[name]
    return replace(box, word=AGENT_STATES.get(me.state, box.word)) if me else box


def _by_role(name: str, statuses: Mapping[str, InstanceStatus | None], primary: str) -> Box:
    me, leader = statuses[name], statuses.get(primary)
    lag = leader.lags.get(name) if leader else None
    if me is None and lag is not None:
        # The primary reports that this standby streams, so only its agent is down.
        return Box(name, "standby", STATES["standby"], "its agent does not answer", primary, lag)
    if me is None:
        return Box(name, "gone", STATES["gone"], "no answer")
    if name == primary:
        few = {0: "no standby acknowledges", 1: "1 standby acknowledges"}
        detail = few.get(me.confirming, f"{me.confirming} standbys acknowledge")
        return Box(name, "primary", STATES["primary"], detail)
    if me.role == "primary":
        role = "promoted" if me.leads == NO_EPOCH else "deposed"
        return Box(name, role, STATES[role], "")
    if me.role != "standby":
        return Box(name, me.role, STATES[me.role], "")
    target = me.source if me.source in statuses and me.source != name else ""
    behind = "streaming" if lag is None else f"{_size(lag)} behind"
    return Box(name, "standby", STATES["standby"], behind if target else "waiting for a primary", target, lag)


def _pool(raw: Any, names: Sequence[str]) -> Box:
    """Parse a pooler pod's /status."""
    try:
        name, believed = raw["name"], raw["primary"]
        if not POD.fullmatch(name):
            raise ValueError(name)
    except (KeyError, TypeError, ValueError):
        return Box("", "gone", STATES["gone"], "no answer")
    if believed in names:
        return Box(name, "pool", "", f"writes to {believed}", believed)
    return Box(name, "pool", "", "waiting for a primary")


def _summary(
    heard: Mapping[str, InstanceStatus], members: Sequence[Box], pools: Sequence[Box], primary: str
) -> tuple[bool, str]:
    """Return whether writes succeed, and a one-line summary of the cluster's state."""
    if not heard:
        return False, "No instance answers."
    if not primary:
        if any(one.role == "promoted" for one in members):
            return False, "A standby is being promoted."
        if len(heard) <= len(members) // 2:
            return False, "Too few instances are left to elect a primary."
        return False, "There is no primary. The standbys are electing one."
    if heard[primary].confirming < (len(members) - 1) // 2:
        return False, f"{primary} is primary and is waiting for its standbys."
    if not any(pool.target == primary for pool in pools):
        return False, f"{primary} is primary. The poolers are switching to it."
    settled = all(primary in (one.name, one.target) for one in (*members, *pools))
    state = "All pods have joined." if settled else "Writes succeed. Not every pod has rejoined yet."
    return True, f"{primary} is primary. {state}"


def failovers(names: Sequence[str], answers: Iterable[Any]) -> list[Failover]:
    """Merge the instances' lists of failovers, newest first, with all bars on one scale."""
    known: dict[int, tuple[str, datetime, dict[str, float]]] = {}
    for one in (one for answer in answers for one in _list(answer)):
        try:
            took = {phase: float(one["seconds"][phase]) for phase in PHASES if phase in one["seconds"]}
            if one["leader"] in names and took and all(0 <= seconds < 86_400 for seconds in took.values()):
                known[int(one["epoch"])] = one["leader"], datetime.fromtimestamp(one["at"], UTC), took
        except (KeyError, TypeError, ValueError, OverflowError, OSError):
            continue
    last = sorted(known.items(), reverse=True)[:SHOWN]
    scale = max((sum(took.values()) for _, (_, _, took) in last), default=0) or 1
    return [
        Failover(epoch, leader, at, sum(took.values()), _steps(took, scale))
        for epoch, (leader, at, took) in last
    ]


def _list(answer: Any) -> list[Any]:
    entries = answer.get("failovers") if isinstance(answer, dict) else None
    return entries if isinstance(entries, list) else []


def _steps(took: Mapping[str, float], scale: float) -> list[PhaseBar]:
    steps, start = [], 0.0
    for phase, seconds in took.items():
        width = seconds / scale * 100
        steps.append(PhaseBar(phase, PHASES[phase], seconds, round(start, 2), round(width, 2)))
        start += width
    return steps


def _wires(row: Sequence[Box], names: Sequence[str], primary: str) -> list[Wire]:
    def place(index: int, boxes: Sequence[Any]) -> float:
        return round((index + 0.5) / len(boxes) * 100, 2)

    return [
        Wire(
            one.name, one.target, place(i, row), place(names.index(one.target), names), one.target == primary
        )
        for i, one in enumerate(row)
        if one.target
    ]


def _size(size: int) -> str:
    """Format bytes in kB up to about 1 MB, so that the unit does not change with every refresh."""
    return f"{size / 1024:.0f} kB" if size < 1000 * 1024 else f"{size / 1024**2:.0f} MB"


class Page:
    """Renders the page once per poll, however many visitors request it."""

    def __init__(self, settings: Settings) -> None:
        self._names = [member.name for member in settings.cluster_members]
        self._agents = Agents(
            settings.cluster_members,
            settings.cluster_pools,
            settings.cluster_token_file,
            Tls.of(settings.url),
        )
        self._made: dict[bool, tuple[AgentAnswers, str]] = {}

    def html(self, *, live: bool) -> str:
        """Return the page for the latest poll. `live` is false while the visitor has paused the refresh."""
        seen = self._agents.latest()
        made = self._made.get(live)
        if made is None or made[0] is not seen:
            shown = render_template("cluster.html", now=picture(self._names, seen), phases=PHASES, live=live)
            made = self._made[live] = seen, shown
        return made[1]


def init_app(app: Flask, settings: Settings) -> None:
    """Add the page and its link, if the settings name any instances."""
    if settings.cluster_members:
        app.extensions["cluster"] = Page(settings)
        app.jinja_env.globals["has_cluster"] = True
        app.register_blueprint(bp)


@bp.get("/cluster")
def show() -> ResponseReturnValue:
    """Show the cluster's current state, without using the database."""
    live = "pause" not in request.args
    page: Page = current_app.extensions["cluster"]
    # Name the URL in the Refresh header. Without it, a browser whose address ends in #main would only scroll to that
    # anchor, and not reload.
    return page.html(live=live), {"Refresh": f"{REFRESH_S}; url={url_for('cluster.show')}"} if live else {}
