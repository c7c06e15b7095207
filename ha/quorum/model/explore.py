"""Breadth first through every reachable state, and back along the shortest way to a broken one."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from ha.quorum.model.healed import dead_end
from ha.quorum.model.state import NOBODY, Config, Instance, Label, Log, State
from ha.quorum.model.system import System
from ha.quorum.record import Lost

__all__ = ["Result", "Trace", "explore", "show", "summary"]

Trace = tuple[tuple[Label | None, State], ...]
"""The healthy cluster, then every step and what it led to."""


@dataclass(frozen=True)
class Result:
    """What one exploration saw; seconds of CPU.

    complete: no state within the bounds was left out. why, trace: the invariant that is broken, and the
    shortest way there. sample: every so many-th state, for other questions than the invariants.
    """

    config: Config
    states: int
    depth: int
    seconds: float
    complete: bool
    why: str | None = None
    trace: Trace = ()
    sample: tuple[State, ...] = field(default=(), repr=False)


def explore(system: System, *, most: int | None = None, every: int = 0, way_on: bool = False) -> Result:
    """Look at all states within the configuration's bounds; stop at the first broken one, or at `most` states.

    way_on: a state is broken, too, when no primary comes of it without those that the configuration calls gone.
    Raises ValueError when the configuration's prefix has an impossible step.
    """

    def broken(state: State) -> str | None:
        return system.broken(state.shared) or (dead_end(system, state) if way_on else None)

    begun = time.process_time()
    way = _prefix(system)
    start = system.canonical(way[-1][1])
    parents: dict[State, State | None] = {start: None}
    frontier, depth, end = [start], 0, None
    while frontier and end is None and (most is None or len(parents) < most):
        depth += 1
        frontier, end = _layer(system, parents, frontier, broken)
    return Result(
        config=system.config,
        states=len(parents),
        depth=len(way) - 1 + depth - (end is None),
        seconds=time.process_time() - begun,
        complete=not frontier,
        why=None if end is None else broken(end),
        trace=() if end is None else _trace(system, way, parents, end),
        sample=tuple(parents)[::every] if every else (),
    )


def _layer(
    system: System,
    parents: dict[State, State | None],
    frontier: list[State],
    broken: Callable[[State], str | None],
) -> tuple[list[State], State | None]:
    """All states that are one step further, and the first broken one among them."""
    reached: list[State] = []
    for state in frontier:
        for _, after in system.successors(state):
            after = system.canonical(after)
            if after not in parents:
                parents[after] = state
                reached.append(after)
                if broken(after):
                    return reached, after
    return reached, None


def _prefix(system: System) -> Trace:
    way: list[tuple[Label | None, State]] = [(None, system.start())]
    for label in system.config.prefix:
        steps = dict(system.successors(way[-1][1]))
        if label not in steps:
            raise ValueError(
                f"{system.config.name}: {label} is impossible here; possible are {sorted(steps)}"
            )
        way.append((label, steps[label]))
    return tuple(way)


def _trace(system: System, way: Trace, parents: dict[State, State | None], end: State) -> Trace:
    """Alike instances keep their places in it, whatever was swapped on the way."""
    path = [end]
    while (parent := parents[path[-1]]) is not None:
        path.append(parent)
    trace = list(way)
    for target in reversed(path[:-1]):
        steps = system.successors(trace[-1][1])
        trace.append(next(step for step in steps if system.canonical(step[1]) == target))
    return tuple(trace)


SAYINGS = {
    "start_election": "starts an election with epoch {}",
    "try again": "was told sizes by a refusal, and starts an election with epoch {}",
    "change to 3": "is asked to take over with three members, and starts an election with epoch {}",
    "change to 5": "is asked to take over with five members, and starts an election with epoch {}",
    "discard": "drops what it has of an earlier life, as members confirm to the primary of epoch {}",
    "grant": "grants epoch {}",
    "lead": "has the votes for epoch {}, and leads",
    "lead and die": "has the votes for epoch {}, and dies before its row is written",
    "close": "gives epoch {} up",
    "follow": "turns to the primary of epoch {}",
    "finish": "ends its rewind or clone from the primary of epoch {}, and confirms",
    "replay": "replays a record",
    "receive": "receives a record of epoch {}'s primary, and confirms",
    "reconnect": "reconnects by itself to the same address, where epoch {} leads now",
    "write": "flushes a client's write, as primary of epoch {}",
    "step down": "stops its primary of epoch {}, and asks those that hold everything to take over",
    "take_over": "is asked to take over",
    "crash": "crashes, and starts again",
    "lose": "loses its volume",
}


def show(result: Result) -> str:
    """The whole way, numbered from the healthy cluster; ends with what is broken."""
    return "\n".join([summary(result), *_steps(result)])


def summary(result: Result) -> str:
    """One line: what was explored, how far, and what came out."""
    end = "every reachable state" if result.complete else f"up to {result.depth} steps"
    verdict = (
        f"BROKEN after {result.depth} steps" if result.why else "I0 and I1 hold, and the archive is one line"
    )
    return f"{result.config.name}: {result.states:,} states, {end}, {result.seconds:.1f} s CPU: {verdict}"


def _steps(result: Result) -> Iterator[str]:
    before: tuple[Instance, ...] = ()
    for number, (label, state) in enumerate(result.trace):
        if label is None:
            yield "  a healthy cluster:"
        else:
            what, ordinal, epoch = label
            yield f"  {number}. instance {ordinal} {SAYINGS[what].format(epoch)}"
        for i, instance in enumerate(state.instances):
            if not before or instance is not before[i]:
                yield f"       {i}: {_instance(instance)}"
        before = state.instances
    if result.why:
        yield f"  {result.why}"


def _instance(instance: Instance) -> str:
    if isinstance(instance.memory, Lost):
        return "has lost its record"
    words = [f"promise {instance.memory.promise}", f"floor {instance.memory.floor}"]
    if len(instance.memory.sizes) > 1:
        words.append(f"sizes {dict(instance.memory.sizes)}")
    if instance.holds:
        words.append(f"holds {', '.join(str(hold) for hold in instance.holds)}")
    if instance.primary:
        words.append(f"primary of {instance.leads}")
    elif instance.upstream != NOBODY:
        words.append(f"receives from {instance.upstream}")
    if instance.backlog:
        words.append(f"{instance.backlog} not replayed")
    words += [f"told {epoch}: {position}" for epoch, position in instance.sent]
    words.append(f"log {_log(instance.log)}" if instance.whole else "its data is not whole")
    return ", ".join(words)


def _log(log: Log) -> str:
    return " ".join(str(epoch) if epoch >= 0 else f"({~epoch})" for epoch in log)
