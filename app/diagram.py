"""Turn the agents' answers into the boxes and arrows of the /cluster page.

The page is public, so only numbers, known state names and pod names are taken from the answers.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from app.agents import Answer, Poll, existing
from ha.status.model import InstanceStatus

__all__ = ["Box", "Diagram", "diagram"]

POOLERS = 2
"""The least number of pooler pods of a cluster with failover. Those missing from DNS are shown as down."""
NO_EPOCH = -1
"""Stands for an unknown epoch (the number of a primary's election), and is lower than every real one."""
ROLES = {
    "primary": "primary",
    "promoted": "being promoted",
    "deposed": "deposed",
    "standby": "standby",
    "starting": "starting",
    "stopped": "stopped",
    "empty": "empty",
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
LATE = "answer is late"


@dataclass(frozen=True)
class Replication:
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
    """An instance or a pooler pod. `target` is the instance that it streams from or sends writes to.

    `key` selects its answers in the poll, and must not be shown. A late box has the last known facts.
    """

    name: str
    role: str
    word: str
    detail: str
    target: str = ""
    lag: int | None = None
    key: str = ""
    is_late: bool = False
    answers: bool = True

    @property
    def votes(self) -> bool:
        """Return whether this instance is a voting one."""
        return not InstanceStatus(self.name).is_read_replica


@dataclass(frozen=True)
class Wire:
    """An arrow between a box and its target. Positions are in percent of the diagram's width."""

    name: str
    target: str
    here: float
    there: float
    good: bool


@dataclass(frozen=True)
class Diagram:
    """The boxes and arrows. `acknowledging` is the number of standbys that acknowledge the primary's commits."""

    primary: str
    acknowledging: int
    poolers: Sequence[Box]
    instances: Sequence[Box]
    writes: Sequence[Wire]
    streams: Sequence[Wire]

    @property
    def voters(self) -> list[Box]:
        """Return the voting instances."""
        return [box for box in self.instances if box.votes]


def diagram(possible: Sequence[str], poll: Poll) -> Diagram:
    """Build the diagram. `possible` lists all instances that a cluster can have, from left to right."""
    names = existing(possible, poll.instances.values()) or []
    answers = {name: poll.instances.get(name, Answer(is_late=True)) for name in names}
    statuses = {
        name: None if answer.has_failed else _status(name, answer.body) for name, answer in answers.items()
    }
    heard = {name: status for name, status in statuses.items() if status}
    newest = max((max(status.leads, status.follows) for status in heard.values()), default=NO_EPOCH)
    leading = (
        name
        for name, status in heard.items()
        if status.role == "primary" and status.leads == newest > NO_EPOCH
    )
    primary = next(leading, "")
    instances = [_with_age(_instance(name, statuses, primary), name, answers[name]) for name in names]
    poolers = [_with_age(_pooler(answer, names), address, answer) for address, answer in poll.poolers.items()]
    if sum(box.votes for box in instances) > 1 and not any(box.is_late for box in poolers):
        poolers += [_gone("")] * (POOLERS - len(poolers))
    poolers.sort(key=lambda box: (not box.name, box.name))
    return Diagram(
        primary=primary,
        acknowledging=heard[primary].confirming if primary else 0,
        poolers=poolers,
        instances=instances,
        writes=_wires(poolers, names, primary),
        streams=_wires(instances, names, primary),
    )


def _status(name: str, raw: Any) -> Replication | None:
    """Parse an instance's /status. Return None if it is missing, malformed or from another instance."""
    try:
        if raw["name"] != name or raw["role"] not in ROLES:
            return None
        streaming = [replica for replica in raw["replicas"] if replica["state"] == "streaming"]
        return Replication(
            role=raw["role"],
            leads=NO_EPOCH if raw["leads"] is None else int(raw["leads"]),
            follows=NO_EPOCH if raw["following"] is None else int(raw["following"]),
            confirming=int(raw["confirming"]),
            source=str(raw["receiving_from"]) if raw["streaming"] else "",
            lags={str(replica["name"]): max(0, int(replica["lag_bytes"])) for replica in streaming},
            state=str(raw["state"]),
        )
    except (KeyError, TypeError, ValueError, OverflowError):
        return None


def _gone(name: str) -> Box:
    return Box(name, "gone", "down", "no answer", answers=False)


def _with_age(box: Box, key: str, answer: Answer) -> Box:
    if not answer.is_late:
        return replace(box, key=key)
    if box.role == "gone":
        box = replace(box, role="unknown", word="unknown")
    return replace(box, key=key, detail=LATE, is_late=True)


def _instance(name: str, statuses: Mapping[str, Replication | None], primary: str) -> Box:
    status, of_primary = statuses[name], statuses.get(primary)
    lag = of_primary.lags.get(name) if of_primary else None
    if status:
        box = _by_role(name, status, primary, lag, has_source=status.source in statuses)
        return replace(box, word=AGENT_STATES.get(status.state, box.word))
    if lag is not None:
        # The primary reports that this standby streams, so only its agent is down.
        return Box(name, "standby", "standby", "its agent does not answer", primary, lag, answers=False)
    if any(other and other.source == name for other in statuses.values()):
        return Box(name, "unknown", "unknown", "its agent does not answer", answers=False)
    return _gone(name)


def _by_role(name: str, status: Replication, primary: str, lag: int | None, *, has_source: bool) -> Box:
    if name == primary:
        few = {0: "no standby acknowledges", 1: "1 standby acknowledges"}
        return Box(
            name,
            "primary",
            "primary",
            few.get(status.confirming, f"{status.confirming} standbys acknowledge"),
        )
    if status.role == "primary":
        role = "promoted" if status.leads == NO_EPOCH else "deposed"
        return Box(name, role, ROLES[role], "")
    if status.role != "standby":
        return Box(name, status.role, ROLES[status.role], "")
    if not has_source:
        return Box(name, "standby", "standby", "not streaming", lag=lag)
    return Box(
        name, "standby", "standby", "streaming" if lag is None else f"{_size(lag)} behind", status.source, lag
    )


def _pooler(answer: Answer, names: Sequence[str]) -> Box:
    body = answer.body or {}
    name, primary = str(body.get("name", "")), body.get("primary")
    if answer.has_failed or not POD.fullmatch(name):
        return _gone("")
    if primary in names:
        return Box(name, "pool", "", f"writes to {primary}", str(primary))
    return Box(name, "pool", "", "waiting for a primary" if primary is None else "")


def _wires(row: Sequence[Box], names: Sequence[str], primary: str) -> list[Wire]:
    def place(index: int, boxes: Sequence[Any]) -> float:
        return round((index + 0.5) / len(boxes) * 100, 2)

    return [
        Wire(
            box.name, box.target, place(i, row), place(names.index(box.target), names), box.target == primary
        )
        for i, box in enumerate(row)
        if box.target
    ]


def _size(size: int) -> str:
    """Format bytes in kB up to about 1 MB, so that the unit does not change with every refresh."""
    if size < 1000 * 1024:
        return f"{size / 1024:.0f} kB"
    return f"{size / 1024**2:.0f} MB" if size < 1000 * 1024**2 else f"{size / 1024**3:.1f} GB"
