"""Builds fault schedules from a random seed, or from a history for replay. No I/O.

A history is the log of all events of one run. A role, such as `primary`, names a fault's target by its function.
"""

from __future__ import annotations

import random
import re
from collections.abc import Iterable, Mapping, Sequence
from fnmatch import fnmatchcase

from kube_flask.chaos.events import Event, FaultMark, Run, Sample
from kube_flask.chaos.experiment import FaultStep
from kube_flask.chaos.faults.kinds import KINDS, Aim

AT_ONCE = 3
HOLD_S = (5.0, 30.0)
SPREAD_S = 5.0
"""All faults of a schedule start within this time."""
MAX_DRAWS = 20
"""Random draws per schedule. If too many of them conflict, the schedule has fewer faults."""
_MEMBERS = ("primary", "standby", "other-standby")
ROLES: Mapping[Aim, tuple[str, ...]] = {
    # The primary is listed twice, so it is drawn twice as often: its faults matter most.
    "member": ("primary", *_MEMBERS),
    "node": ("primary", *_MEMBERS),
    "pool": ("pgpool-a", "pgpool-b"),
    "link": (
        "primary>standby",
        "standby>primary",
        "primary<>standby",
        "primary<>other-standby",
        "standby<>other-standby",
        "primary<>standbys",
        "primary>standbys",
        "standbys>primary",
    ),
    "cluster": ("cluster",),
}
Aimed = tuple[str, str]
"""A kind of fault and its target."""
Plan = tuple[FaultStep, ...]
"""Faults in injection order. A role in `on` is resolved at injection time."""


def random_plan(
    seed: int, number: int = 0, *, kinds: Sequence[str] = tuple(KINDS), at_once: int = AT_ONCE
) -> Plan:
    """Return schedule `number` of a seed: one to `at_once` faults, of which the first starts immediately.

    The same arguments give the same schedule on any machine. Raises ValueError for an unknown kind.
    """
    _check(kinds)
    rng = random.Random(f"{seed}/{number}")
    size, chosen = rng.randint(1, at_once), list[Aimed]()
    for _ in range(MAX_DRAWS):
        kind = rng.choice(kinds)
        on = rng.choice(ROLES[KINDS[kind].aims_at])
        if len(chosen) < size and not any(clash((kind, on), other) for other in chosen):
            chosen.append((kind, on))
    chosen.sort(key=lambda it: KINDS[it[0]].last)
    offsets = [0.0, *sorted(round(rng.uniform(0, SPREAD_S), 2) for _ in chosen[1:])]
    holds = [0.0 if KINDS[kind].heals_itself else round(rng.uniform(*HOLD_S), 2) for kind, _ in chosen]
    return tuple(
        FaultStep(kind=kind, on=on, after_s=after_s, hold_s=hold_s)
        for (kind, on), after_s, hold_s in zip(chosen, offsets, holds, strict=True)
    )


def single_plan(seed: int, number: int, *, kinds: Sequence[str] = tuple(KINDS)) -> Plan:
    """Return a schedule with one fault. `number` counts from 1 through successive shuffles of all kinds.

    After N shuffles, every kind has occurred N times. Raises ValueError for an unknown kind.
    """
    _check(kinds)
    decks, card = divmod(number - 1, len(kinds))
    deck = list(kinds)
    random.Random(f"{seed}/deck/{decks}").shuffle(deck)
    return random_plan(seed, number, kinds=[deck[card]], at_once=1)


def _check(kinds: Sequence[str]) -> None:
    unknown = [kind for kind in kinds if kind not in KINDS]
    if unknown or not kinds:
        raise ValueError(
            f"There is no fault {', '.join(unknown) or 'to choose from'}; there are {', '.join(KINDS)}."
        )


def ends(on: str) -> set[str]:
    """Return the roles and names in a target, for example both ends of a link."""
    return set(re.split(r"<>|>", on.replace("standbys", "standby>other-standby")))


def clash(one: Aimed, other: Aimed) -> bool:
    """Return whether either fault would prevent the other from being injected or healed."""
    return one == other or _excludes(one, other) or _excludes(other, one)


def _excludes(one: Aimed, other: Aimed) -> bool:
    kind = KINDS[one[0]]
    meets = kind.takes_node and bool(ends(one[1]) & ends(other[1]))
    return meets or any(fnmatchcase(other[0], names) for names in kind.excludes)


def plan_of(events: Iterable[Event]) -> Plan:
    """Return the schedule of the faults in a history, with the first fault at time 0.

    Instance names are replaced by their roles at injection time, where the samples show them, because the same instance
    may have another role in the replay. A fault that was never healed gets a hold time of 0.
    """
    members: tuple[str, ...] = ()
    primary: list[tuple[float, str]] = []
    marks: list[FaultMark] = []
    for event in events:
        match event:
            case Run():
                members = event.members
            case FaultMark():
                marks.append(event)
            case Sample(role="primary"):
                primary.append((event.at, event.member))
    marks.sort(key=lambda mark: mark.at)
    pools = sorted({mark.on for mark in marks if _aim(mark) == "pool"})
    injects = [mark for mark in marks if mark.action == "inject"]
    heals = [mark for mark in marks if mark.action == "heal"]
    steps = []
    for inject in injects:
        heal = next((heal for heal in heals if (heal.name, heal.on) == (inject.name, inject.on)), inject)
        if heal is not inject:
            heals.remove(heal)
        primary_then = max((seen for seen in primary if seen[0] <= inject.at), default=(0.0, ""))[1]
        after_s, hold_s = round(inject.at - injects[0].at, 2), round(heal.at - inject.at, 2)
        on = _target_as_role(inject, members, primary_then, pools)
        steps.append(FaultStep(kind=inject.name, on=on, after_s=after_s, hold_s=hold_s))
    return tuple(steps)


def _target_as_role(mark: FaultMark, members: Sequence[str], primary: str, pools: Sequence[str]) -> str:
    aim = _aim(mark)
    if aim == "cluster":
        return "cluster"
    if aim == "pool":
        names = ROLES["pool"]
        return mark.on if mark.on in names else names[min(pools.index(mark.on), len(names) - 1)]
    standbys = [member for member in members if member != primary]
    roles = dict(zip((primary, *standbys), _MEMBERS, strict=False)) if primary in members else {}
    return re.sub(r"[^<>,]+", lambda it: roles.get(it[0], it[0]), mark.on)


def _aim(mark: FaultMark) -> Aim | None:
    return KINDS[mark.name].aims_at if mark.name in KINDS else None
