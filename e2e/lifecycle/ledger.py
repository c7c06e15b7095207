"""The ledger: which rows the database had at which time, according to its client. It knows nothing of the product."""

from __future__ import annotations

import math
from dataclasses import dataclass, field

Rows = frozenset[str]

WRITES = "an acknowledged write is lost, or a discarded one is back"
BACKUPS = "a listed backup does not restore"
COPIES = "a copy has changed its source"
OWNER = "production has left its lineage without a reason"
STATUS = "the status reports success, but is wrong"
WINDOW = "the last keep_d days do not restore"
RETENTION = "an expired backup stays"
ELECTION = "a healthy primary was replaced"
COST = "a cost grows with the installation's age"
PROGRESS = "an operation does not finish"


class Violation(Exception):
    """The product has broken one of the rules above."""

    def __init__(self, rule: str, detail: str) -> None:
        super().__init__(f"{rule}: {detail}")
        self.rule, self.detail = rule, detail


@dataclass
class State:
    """Rows that the database may have had between two Unix times. Neighbouring states overlap while a step runs.

    lingers: a former site still has these rows, and may back them up later.
    """

    rows: Rows
    since: float
    until: float = math.inf
    lingers: bool = False


def difference(found: Rows, expected: Rows) -> str:
    """Describe how the rows differ."""
    parts = {"lacks": expected - found, "has unexpected": found - expected}
    return " and ".join(f"{verb} {', '.join(sorted(rows))}" for verb, rows in parts.items() if rows)


@dataclass
class Ledger:
    """The states of one database, oldest first. Each method that takes `found` raises Violation if that is wrong."""

    states: list[State] = field(default_factory=lambda: [State(Rows(), 0.0)])

    @property
    def rows(self) -> Rows:
        """The rows that the database must have now."""
        return self.states[-1].rows

    def change(self, rows: Rows, began: float, ended: float) -> None:
        """Record that the database got these rows at some time between `began` and `ended`."""
        self.states[-1].until = ended
        self.states.append(State(rows, began))

    def require(self, found: Rows, where: str, rule: str = WRITES) -> None:
        """Require exactly the present rows."""
        if found != self.rows:
            raise Violation(rule, f"{where} {difference(found, self.rows)}")

    def require_since(self, found: Rows, time: float, where: str) -> None:
        """Require a state of `time` or later, after a command has announced that later writes may be lost."""
        allowed = [state.rows for state in self.states if state.until >= time]
        if found not in allowed:
            raise Violation(WRITES, f"{where} {difference(found, allowed[0])}")

    def require_during(self, found: Rows, began: float, ended: float, where: str) -> None:
        """Require a state that the database had while a backup was taken."""
        earlier = [state for state in self.states if state.since <= ended]
        if not any(state.rows == found and (state.until >= began or state.lingers) for state in earlier):
            raise Violation(BACKUPS, f"{where} {difference(found, earlier[-1].rows)}")
