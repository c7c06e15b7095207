"""Names the pairs of a condition and an event, and draws their order from a seed. No I/O."""

from __future__ import annotations

import random
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from kube_flask.chaos.events import Event, FaultMark, Run
from kube_flask.chaos.experiment import ExperimentError

OF_STANDBY = ("paused", "slow", "full", "recloning")
OF_SESSION = ("idle", "aborted", "copy", "lock")
CONDITIONS = (*OF_STANDBY, *OF_SESSION)
STANDBY_RESTART, POOLER_RESTART, RELOAD, BACKUP, SWITCHOVER = EVENTS = (
    "standby-restart",
    "pooler-restart",
    "reload",
    "backup",
    "switchover",
)
AND = "+"


@dataclass(frozen=True)
class Round:
    """One condition, and the events that happen in turn while it holds. A round has one history."""

    condition: str
    events: tuple[str, ...]
    seed: int

    def pair(self, event: str) -> str:
        """Return the name of the pair with this event."""
        return f"{self.condition}{AND}{event}"

    @property
    def pauses_only_postmaster(self) -> bool:
        """Whether the condition is a paused postmaster. An even seed pauses all processes of PostgreSQL instead."""
        return self.condition == "paused" and self.seed % 2 == 1

    @property
    def restarts_sick_standby(self) -> bool:
        """Whether the restart hits the standby that has the condition, because commits need the other one.

        A standby whose postmaster is paused still acknowledges at full speed, so there the other one is restarted.
        """
        return self.condition in OF_STANDBY and not self.pauses_only_postmaster

    def is_ended_by(self, event: str) -> bool:
        """Return whether the condition need not hold after this event."""
        if event == STANDBY_RESTART:
            return self.restarts_sick_standby
        if event == POOLER_RESTART:
            return self.condition in OF_SESSION
        return event == SWITCHOVER and self.condition in (*OF_SESSION, "recloning")


def draw(seed: int, wanted: Sequence[str] = ()) -> list[Round]:
    """Return the rounds of a seed. `wanted` selects pairs, conditions or events by name. Raises ExperimentError.

    A selection keeps the order that its pairs have among all pairs.
    """
    known = {*CONDITIONS, *EVENTS, *(f"{one}{AND}{event}" for one in CONDITIONS for event in EVENTS)}
    if unknown := [name for name in wanted if name not in known]:
        raise ExperimentError(
            f"There is no pair {unknown[0]}; give a condition ({', '.join(CONDITIONS)}), "
            f"an event ({', '.join(EVENTS)}), or both, as in paused{AND}reload."
        )
    rng, rounds = random.Random(f"pairs/{seed}"), []
    for condition in rng.sample(CONDITIONS, len(CONDITIONS)):
        whole = Round(condition, tuple(rng.sample(EVENTS, len(EVENTS))), seed)
        events = [e for e in whole.events if not wanted or {condition, e, whole.pair(e)} & set(wanted)]
        if condition in OF_STANDBY:
            # Making a standby sick again takes time, so the events that cure it come last.
            events.sort(key=whole.is_ended_by)
        if events:
            rounds.append(Round(condition, tuple(events), seed))
    return rounds


def replay_arguments(events: Iterable[Event]) -> str:
    """Return the arguments of `chaos pairs` that repeat a history's pairs, or "" for any other history."""
    seed, pairs = None, []
    for event in events:
        match event:
            case Run():
                seed = event.seed
            case FaultMark(action="inject") if event.name.partition(AND)[2] in EVENTS:
                pairs.append(event.name)
    return f"--seed {seed} {' '.join(pairs)}" if pairs else ""
