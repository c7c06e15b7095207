"""Choose the ALTER SYSTEM changes to undo after a failed start, so that as many as possible are kept."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from itertools import combinations

__all__ = ["Undone", "changed", "failing_changes", "guesses", "reverted"]

Values = Mapping[str, str]
REPORTED_S = 24 * 3600.0
MAX_TRIALS = 200
"""Bounds the search. A change that has not passed a trial start by then is undone."""


@dataclass(frozen=True)
class Undone:
    """One undone change. value: what ALTER SYSTEM had set; restored: what replaced it. None means not set."""

    name: str
    value: str | None
    restored: str | None
    why: str
    at: float

    def is_current(self, mine: Values, primarys: Values, now: float) -> bool:
        """Return whether to report this: for a day or while the primary has the value, unless it is set again."""
        is_pending = self.value is not None and primarys.get(self.name) == self.value
        return mine.get(self.name) == self.restored and (is_pending or now - self.at < REPORTED_S)

    def message(self, instance: str) -> str:
        """Return the warning for `ha status`."""
        change = f"RESET {self.name}" if self.value is None else f"SET {self.name} = '{self.value}'"
        return (
            f"instance {instance} has undone ALTER SYSTEM {change}, because PostgreSQL did not start"
            f"{f' ({self.why})' if self.why else ''}: set a working value on the primary"
        )


def changed(before: Values, after: Values) -> list[str]:
    """Return the names of the parameters that differ. They are sorted, so that all instances decide alike."""
    return sorted(name for name in before.keys() | after if before.get(name) != after.get(name))


def reverted(now: Values, ran: Values, names: Collection[str]) -> dict[str, str]:
    """Return `now` with the parameters `names` as they are in `ran`."""
    kept = {name: value for name, value in now.items() if name not in names}
    return kept | {name: value for name, value in ran.items() if name in names}


def failing_changes(ran: Values, now: Values, error_of: Callable[[Values], str]) -> dict[str, str]:
    """Return the changes from `ran` to `now` that must be undone, each with PostgreSQL's error.

    The result is empty if the trial starts (`error_of`) do not blame the changes. Of values that fail only together,
    the first by name is kept.
    """
    error = error_of(now)
    if not error or error_of(ran):
        return {}
    failing, trials = dict.fromkeys(changed(ran, now), error), 0
    # Some values work only in pairs, as a certificate and its key do. Others work only once a later one is in place.
    for size in (1, 2, 1):
        for group in combinations(list(failing), size):
            if trials < MAX_TRIALS and failing.keys() >= set(group):
                trials += 1
                if not (error := error_of(reverted(now, ran, failing.keys() - group))):
                    failing = {name: why for name, why in failing.items() if name not in group}
                elif size == 1:
                    failing[group[0]] = error
    return failing


def guesses(suspects: Collection[str]) -> list[tuple[str, ...]]:
    """Return the sets of changes to undo for the next real starts, smallest first, if no trial start fails.

    A trial start ends before recovery, so the recovery parameters are the likeliest cause.
    """
    recovery = tuple(name for name in suspects if name.startswith("recovery_"))
    others = [name for name in suspects if name not in recovery]
    ordered = [*((name,) for name in recovery), recovery, *((name,) for name in others), (*recovery, *others)]
    return [names for names in dict.fromkeys(ordered) if names]
