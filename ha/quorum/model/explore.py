"""Search all reachable states breadth-first, and print the shortest path to one that violates an invariant."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

from ha.quorum.model.healed import dead_end
from ha.quorum.model.state import NO_EPOCH, Config, Instance, Label, Log, State
from ha.quorum.model.system import System
from ha.quorum.record import Lost

__all__ = ["Result", "Trace", "explore", "show", "summary"]

Trace = tuple[tuple[Label | None, State], ...]
"""The initial healthy state, then each step with the state that it leads to."""


@dataclass(frozen=True)
class Result:
    """The result of one exploration.

    seconds: CPU time. complete: every state within the bounds was visited. why, trace: the violated invariant and the
    shortest path to it. sample: every n-th state, for the recovery check.
    """

    config: Config
    states: int
    depth: int
    seconds: float
    complete: bool
    why: str | None = None
    trace: Trace = ()
    sample: tuple[State, ...] = field(default=(), repr=False)


def explore(
    system: System, *, most: int | None = None, every: int = 0, check_liveness: bool = False
) -> Result:
    """Visit all states within the configuration's bounds. Stop at the first violation, or after `most` states.

    check_liveness: also report a state that cannot elect a primary without the instances in `Config.gone`. Raises
    ValueError if the configuration's prefix contains an impossible step.
    """

    def broken(state: State) -> str | None:
        return system.broken(state.shared) or (dead_end(system, state) if check_liveness else None)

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
    """Return the new states one step beyond the frontier, and the first of them that violates an invariant."""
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
    """Return the steps that lead to `end`.

    The search swaps interchangeable instances. The path is replayed so that each instance keeps one ordinal throughout.
    """
    path = [end]
    while (parent := parents[path[-1]]) is not None:
        path.append(parent)
    trace = list(way)
    for target in reversed(path[:-1]):
        steps = system.successors(trace[-1][1])
        trace.append(next(step for step in steps if system.canonical(step[1]) == target))
    return tuple(trace)


STEP_DESCRIPTIONS = {
    "start_election": "starts an election with epoch {}",
    "try again": "learns cluster sizes from a refusal, and starts an election with epoch {}",
    "change to 3": "is asked to shrink the cluster to three, and starts an election with epoch {}",
    "change to 5": "is asked to grow the cluster to five, and starts an election with epoch {}",
    "discard": "discards an earlier cluster's data, as the primary of epoch {} has its standbys",
    "grant": "votes for epoch {}",
    "lead": "has the votes for epoch {}, and is promoted",
    "lead and die": "has the votes for epoch {}, and dies before its row is written",
    "close": "gives epoch {} up",
    "follow": "follows the primary of epoch {}",
    "finish": "finishes its rewind or clone from the primary of epoch {}, and acknowledges",
    "fetch": "copies a record from another standby",
    "replay": "replays a record",
    "receive": "receives a record of epoch {}'s primary, and acknowledges",
    "reconnect": "reconnects by itself to the same address, where the primary of epoch {} runs now",
    "write": "flushes a client's write, as primary of epoch {}",
    "step down": "stops its primary of epoch {}, and asks the standbys that have all its WAL to take over",
    "take_over": "is asked to take over",
    "crash": "crashes, and starts again",
    "lose": "loses its volume",
}


def show(result: Result) -> str:
    """Return the summary, the numbered steps from the healthy cluster, and the violated invariant."""
    return "\n".join([summary(result), *_steps(result)])


def summary(result: Result) -> str:
    """Return one line with the configuration, the extent of the search and the verdict."""
    end = "every reachable state" if result.complete else f"up to {result.depth} steps"
    verdict = (
        f"BROKEN after {result.depth} steps"
        if result.why
        else "I0 and I1 hold, and the archive has no conflict"
    )
    return f"{result.config.name}: {result.states:,} states, {end}, {result.seconds:.1f} s CPU: {verdict}"


def _steps(result: Result) -> Iterator[str]:
    before: tuple[Instance, ...] = ()
    for number, (label, state) in enumerate(result.trace):
        if label is None:
            yield "  a healthy cluster:"
        else:
            what, ordinal, epoch = label
            yield f"  {number}. instance {ordinal} {STEP_DESCRIPTIONS[what].format(epoch)}"
        for i, instance in enumerate(state.instances):
            if not before or instance is not before[i]:
                yield f"       {i}: {_instance(instance)}"
        before = state.instances
    if result.why:
        yield f"  {result.why}"


def _instance(instance: Instance) -> str:
    if isinstance(instance.record, Lost):
        return "has lost its record"
    parts = [f"promise {instance.record.promise}", f"floor {instance.record.floor}"]
    if len(instance.record.sizes) > 1:
        parts.append(f"sizes {dict(instance.record.sizes)}")
    if instance.holds:
        parts.append(f"holds {', '.join(str(hold) for hold in instance.holds)}")
    if instance.primary:
        parts.append(f"primary of {instance.primary_in_epoch}")
    elif instance.upstream != NO_EPOCH:
        parts.append(f"receives from {instance.upstream}")
    if instance.backlog:
        parts.append(f"{instance.backlog} not replayed")
    parts += [f"voted for {epoch}: {vote.position}" for epoch, vote in instance.sent]
    parts.append(f"log {_log(instance.log)}" if instance.has_complete_data else "its data is incomplete")
    return ", ".join(parts)


def _log(log: Log) -> str:
    return " ".join(str(epoch) if epoch >= 0 else f"({~epoch})" for epoch in log)
