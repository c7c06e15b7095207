"""The result of checking a run, and its JSON form."""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass
from typing import Any

from kube_flask.chaos.events import Run, dump

CHECKERS = (
    "lost",
    "duplicated",
    "unexpected",
    "shown-then-lost",
    "outside-newest-history",
    "stale-read",
    "non-monotonic-read",
    "deposed-answer",
    "promotion",
    "failover",
    "removal",
    "ended-session",
    "bulk-load",
    "write-gap",
    "read-gap",
    "recovery",
    "redundancy",
    "budget",
    "eviction",
    "convergence",
    "health",
    "false-healthy",
)
"""The names of all checkers, in the order in which their findings are shown."""
RESTORED = "restored"
"""The checker for restores. It runs separately, because a run's history ends before the restore."""
CLIENT_WAIT, CLIENT_ERROR = OF_PAIRS = ("client-wait", "client-error")
"""The checkers that apply only to the histories of `chaos pairs`."""
EXAMPLES = 5
"""The number of examples that a finding shows."""


@dataclass(frozen=True)
class Finding:
    """A violated guarantee: the checker's name, a description, the number of violations, and the first examples."""

    checker: str
    what: str
    count: int
    examples: tuple[str, ...]

    def __post_init__(self) -> None:
        if self.checker not in (*CHECKERS, RESTORED, *OF_PAIRS):
            raise ValueError(f"checker is {self.checker!r}, it must be one of {', '.join(CHECKERS)}")


def finding[T](checker: str, what: str, found: Sequence[T], told: Callable[[T], str] = str) -> list[Finding]:
    """Return a list with one finding if `found` is not empty, else an empty list.

    `told` formats one example. Only the first ones are shown, so put the most informative first.
    """
    examples = tuple(told(example) for example in found[:EXAMPLES])
    return [Finding(checker, what, len(found), examples)] if found else []


@dataclass(frozen=True)
class Verdict:
    """The result of a run. An invalid run proves nothing, even if it has findings."""

    run: Run
    valid: bool
    invalid_because: tuple[str, ...]
    findings: tuple[Finding, ...]
    figures: dict[str, float]
    """The measured seconds, ratios and counts by name. The time of something that never happened is infinite."""

    @property
    def passed(self) -> bool:
        """Whether the run is valid and has no findings."""
        return self.valid and not self.findings

    def to_json(self) -> dict[str, Any]:
        """Return plain values for JSON, in which an infinite figure is null."""
        summary = {
            "run": dump(self.run),
            "valid": self.valid,
            "passed": self.passed,
            "invalid_because": self.invalid_because,
            "findings": [asdict(found) for found in self.findings],
            "figures": self.figures,
        }
        plain: dict[str, Any] = json.loads(json.dumps(summary), parse_constant=lambda _: None)
        return plain
