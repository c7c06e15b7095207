"""/cluster: who is primary, who streams from whom, what each pgpool believes, and the last failovers.

From the agents' answers to what is shown. The page is public: of an answer only numbers, known words and the names of
the settings get onto it.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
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
"""Failovers; a phone shows the whole page then."""
POOLS = 2
"""A platform has as many at least, also while name servers know fewer."""
NOBODY = -1
"""Below every epoch."""
PHASES = {"stood": "notice", "won": "vote", "promoted": "promote", "led": "record", "confirmed": "confirm"}
"""What a failover's time went into: what the agents call the end of each phase, and what people read."""
STATES = {
    "primary": "primary",
    "promoted": "takes over",
    "deposed": "deposed",
    "standby": "standby",
    "starting": "starting",
    "stopped": "stopped",
    "empty": "empty",
    "gone": "gone",
}
"""data-role of a member, and what people read."""
POD = re.compile(r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?")


@dataclass(frozen=True)
class MemberStatus:
    """What counts here of a member's own account. source: whom it streams from. lags: bytes, by standby."""

    role: str
    leads: int
    follows: int
    confirming: int
    source: str
    lags: Mapping[str, int]


@dataclass(frozen=True)
class Box:
    """A member or a pool. target: whom a pool sends writes to, or whom a member streams from."""

    name: str
    role: str
    word: str
    detail: str
    target: str = ""
    lag: int | None = None


@dataclass(frozen=True)
class Wire:
    """What joins a box and its target; their places are in percent of the picture's width."""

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
    """One bar."""

    epoch: int
    leader: str
    at: datetime
    total: float
    steps: Sequence[PhaseBar]


@dataclass(frozen=True)
class Picture:
    """All that the template draws."""

    at: datetime
    good: bool
    sentence: str
    primary: str
    pools: Sequence[Box]
    members: Sequence[Box]
    writes: Sequence[Wire]
    streams: Sequence[Wire]
    failovers: Sequence[Failover]


def picture(names: Sequence[str], seen: AgentAnswers) -> Picture:
    """Decide what is shown. names: the possible members, in the order of their places."""
    names = names[: max(map(_number, seen.members.values()), default=0) or None]
    statuses = {name: _status(name, seen.members.get(name)) for name in names}
    heard = {name: one for name, one in statuses.items() if one is not None}
    newest = max((max(one.leads, one.follows) for one in heard.values()), default=NOBODY)
    leading = (name for name, one in heard.items() if one.role == "primary" and one.leads == newest > NOBODY)
    primary = next(leading, "")
    members = [_member(name, statuses, primary) for name in names]
    pool_answers = [*seen.pools, *[None] * (POOLS - len(seen.pools))]
    pools = sorted(
        (_pool(one, names) for one in pool_answers), key=lambda pool: (pool.role == "gone", pool.name)
    )
    good, sentence = _sentence(heard, members, pools, primary)
    return Picture(
        at=datetime.fromtimestamp(seen.at, UTC),
        good=good,
        sentence=sentence,
        primary=primary,
        pools=pools,
        members=members,
        writes=_wires(pools, names, primary),
        streams=_wires(members, names, primary),
        failovers=failovers(names, seen.failovers),
    )


def _status(name: str, raw: Any) -> MemberStatus | None:
    """Read a member's /status; None for silence, for somebody else's, and for what is none."""
    try:
        if raw["name"] != name or raw["role"] not in STATES:
            return None
        streaming = [one for one in raw["replicas"] if one["state"] == "streaming"]
        return MemberStatus(
            role=raw["role"],
            leads=NOBODY if raw["leads"] is None else int(raw["leads"]),
            follows=NOBODY if raw["following"] is None else int(raw["following"]),
            confirming=int(raw["confirming"]),
            source=str(raw["receiving_from"]) if raw["streaming"] else "",
            lags={str(one["name"]): max(0, int(one["lag_bytes"])) for one in streaming},
        )
    except (KeyError, TypeError, ValueError, OverflowError):
        return None


def _number(raw: Any) -> int:
    """Read how many members there are or are to be; 0 where a /status does not tell."""
    try:
        return max(int(raw["wanted"]["members"]), 0 if raw["leads"] is None else int(raw["started_with"]))
    except (KeyError, TypeError, ValueError, OverflowError):
        return 0


def _member(name: str, statuses: Mapping[str, MemberStatus | None], primary: str) -> Box:
    me, leader = statuses[name], statuses.get(primary)
    lag = leader.lags.get(name) if leader else None
    if me is None and lag is not None:
        # Its PostgreSQL is well: the primary says so.
        return Box(name, "standby", STATES["standby"], "its agent is silent", primary, lag)
    if me is None:
        return Box(name, "gone", STATES["gone"], "no answer")
    if name == primary:
        few = {0: "no standby confirms", 1: "1 standby confirms"}
        return Box(
            name, "primary", STATES["primary"], few.get(me.confirming, f"{me.confirming} standbys confirm")
        )
    if me.role == "primary":
        role = "promoted" if me.leads == NOBODY else "deposed"
        return Box(name, role, STATES[role], "")
    if me.role != "standby":
        return Box(name, me.role, STATES[me.role], "")
    target = me.source if me.source in statuses and me.source != name else ""
    behind = "streams" if lag is None else f"{_size(lag)} behind"
    return Box(name, "standby", STATES["standby"], behind if target else "looks for a primary", target, lag)


def _pool(raw: Any, names: Sequence[str]) -> Box:
    """Read a pool's /status."""
    try:
        name, believed = raw["name"], raw["primary"]
        if not POD.fullmatch(name):
            raise ValueError(name)
    except (KeyError, TypeError, ValueError):
        return Box("", "gone", STATES["gone"], "no answer")
    if believed in names:
        return Box(name, "pool", "", f"writes to {believed}", believed)
    return Box(name, "pool", "", "looks for a primary")


def _sentence(
    heard: Mapping[str, MemberStatus], members: Sequence[Box], pools: Sequence[Box], primary: str
) -> tuple[bool, str]:
    """Say in a line whether writes go through, and what is missing."""
    if not heard:
        return False, "No member answers."
    if not primary:
        if any(one.role == "promoted" for one in members):
            return False, "A standby takes over."
        if len(heard) <= len(members) // 2:
            return False, "Too few members are left to elect a primary."
        return False, "There is no primary. The others elect one."
    if heard[primary].confirming < (len(members) - 1) // 2:
        return False, f"{primary} is primary and waits for its standbys."
    if not any(pool.target == primary for pool in pools):
        return False, f"{primary} is primary. The pools turn to it."
    settled = all(primary in (one.name, one.target) for one in (*members, *pools))
    return True, f"{primary} is primary. " + ("All is well." if settled else "What was lost comes back.")


def failovers(names: Sequence[str], answers: Iterable[Any]) -> list[Failover]:
    """Merge what the members tell: the newest first, all bars to one scale."""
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
    """Return a size of the same unit as long as it is small: what moves every second is hard to read."""
    return f"{size / 1024:.0f} kB" if size < 1000 * 1024 else f"{size / 1024**2:.0f} MB"


class Page:
    """The page as HTML, made once for each look."""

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
        """Return the newest; live: it says that it refreshes itself."""
        seen = self._agents.seen()
        made = self._made.get(live)
        if made is None or made[0] is not seen:
            shown = render_template("cluster.html", now=picture(self._names, seen), phases=PHASES, live=live)
            made = self._made[live] = seen, shown
        return made[1]


def init_app(app: Flask, settings: Settings) -> None:
    """Add the page and the link to it, where the settings name members."""
    if settings.cluster_members:
        app.extensions["cluster"] = Page(settings)
        app.jinja_env.globals["has_cluster"] = True
        app.register_blueprint(bp)


@bp.get("/cluster")
def show() -> ResponseReturnValue:
    """Show the cluster now. It never asks the database."""
    live = "pause" not in request.args
    page: Page = current_app.extensions["cluster"]
    # With its address, or a browser that is at #main would stay there and load nothing.
    return page.html(live=live), {"Refresh": f"{REFRESH_S}; url={url_for('cluster.show')}"} if live else {}
