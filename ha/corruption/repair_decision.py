"""Decide how an instance with corrupt pages is repaired: a primary switches over, and a standby is recloned.

An instance is verified if a checksum scan that began after the damage was found has read all its pages without error.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from ha.base.settings import Member
from ha.postgres.monitoring.status import Answers, NodeStatus, is_steady, primary_of

__all__ = [
    "MAX_ATTEMPTS",
    "NO_INTACT_COPY",
    "SUSPENDED",
    "WINDOW_S",
    "Reclone",
    "RepairStep",
    "SwitchOver",
    "Verify",
    "Wait",
    "decide_repair",
    "describe",
]

MAX_ATTEMPTS, WINDOW_S = 3, 24 * 3600.0
"""An instance attempts at most this many reclones, and as many switchovers, within the window."""
SUSPENDED = "automatic repair is suspended"
"""Do not reword this: agents search for it in each other's notes, so that they do not wait for such an instance."""
NO_INTACT_COPY = (
    "no instance has an intact copy, so nothing is changed: if there is a backup, restore it with "
    "`kube-flask restore --in-place --at TIME`, or one table with `kube-flask restore --table NAME --at TIME`"
)


@dataclass(frozen=True)
class Wait:
    """Change nothing."""

    why: str


@dataclass(frozen=True)
class Verify:
    """Ask these instances to verify their checksums."""

    names: tuple[str, ...]


@dataclass(frozen=True)
class SwitchOver:
    """Make this verified standby the primary."""

    to: str


@dataclass(frozen=True)
class Reclone:
    """Replace this standby's data."""


RepairStep = Wait | Verify | SwitchOver | Reclone


def decide_repair(
    me: NodeStatus, answers: Answers, voters: Collection[str], known_s: float, attempts: int
) -> RepairStep:
    """Return the next step for an instance that has corrupt pages.

    answers: the statuses of all other instances. voters: the names of the other voting instances.
    known_s: how long ago the damage was found. attempts: its attempts in its present role within WINDOW_S.
    """
    others = {name: status for name, status in answers.items() if status}
    intact = [status for status in others.values() if _is_intact(status)]
    if len(others) == len(answers) and all(status.corrupt or status.damage for status in others.values()):
        return Wait(NO_INTACT_COPY)
    if attempts >= MAX_ATTEMPTS:
        hours = WINDOW_S / 3600
        return Wait(f"{SUSPENDED} after {attempts} attempts in {hours:.0f} hours: replace this volume")
    # With another voting instance down, a switchover or reclone could stop writes.
    down = [name for name in sorted(voters) if name not in others or not _is_working(others[name])]
    if down or not is_steady(me):
        return Wait(f"the repair waits until {', '.join(down) or me.name} is in service")
    successors = [status for status in intact if status.name in voters and status.role == "standby"]
    if me.role == "primary":
        if not successors:
            return Wait("the repair waits for an intact voting standby")
        verified = _verified(successors, known_s)
        return SwitchOver(verified[0]) if verified else Verify(tuple(each.name for each in successors))
    if why := _why_not_reclone(me, others, voters, has_successor=bool(successors)):
        return Wait(why)
    if not intact:
        return Wait("the repair waits for an intact instance")
    return Reclone() if _verified(intact, known_s) else Verify(tuple(each.name for each in intact))


def describe(step: RepairStep) -> str:
    """Return what the repair does or waits for, as `ha status` shows it."""
    match step:
        case Wait(why):
            return why
        case Verify(names):
            return f"the repair waits for the checksum scan of {' or '.join(names)}"
        case SwitchOver(to):
            return f"the repair begins with a switchover to {to}"
    return "it will be recloned"


def _is_working(status: NodeStatus) -> bool:
    return is_steady(status) and not status.paused


def _is_intact(status: NodeStatus) -> bool:
    return _is_working(status) and not status.corrupt


def _verified(statuses: Sequence[NodeStatus], known_s: float) -> list[str]:
    """Return the verified instances by name, with those that are low on disk space last."""
    found = [each for each in statuses if each.verified_ago_s is not None and each.verified_ago_s <= known_s]
    found.sort(key=lambda each: (bool(each.disk_space and each.disk_space.is_short), each.name))
    return [each.name for each in found]


def _why_not_reclone(
    me: NodeStatus, others: Mapping[str, NodeStatus], voters: Collection[str], *, has_successor: bool
) -> str | None:
    """Return why it is not this standby's turn, or why writes need it."""
    primary = primary_of(others)
    if primary is None or primary.primary_in_epoch != me.following:
        return "the repair waits for a primary"
    streaming = {replica.name for replica in primary.replicas if replica.state == "streaming"}
    if missing := sorted(set(voters) - streaming - {primary.name}):
        return f"the repair waits until {', '.join(missing)} is in service"
    queued = [each for each in others.values() if each.corrupt and SUSPENDED not in each.note]
    if primary in queued and has_successor:
        return f"the repair waits for the switchover from {primary.name}"
    mine = Member(me.name).ordinal
    earlier = [each.name for each in queued if each is not primary and Member(each.name).ordinal < mine]
    return f"the repair waits until {min(earlier)} is repaired" if earlier else None
