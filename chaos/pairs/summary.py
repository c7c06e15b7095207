"""The verdict of each pair, and the table of all."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from rich.table import Table

from kube_flask.chaos.checkers.pairs import allowed_s
from kube_flask.chaos.checkers.verdict import CLIENT_ERROR, CLIENT_WAIT, OF_PAIRS, Verdict
from kube_flask.chaos.events import PATIENT
from kube_flask.chaos.pairs.plan import Round
from kube_flask.chaos.progress import FOUND, INVALID, PASSED

COLUMNS = {
    "pgpool-login": "5432\nlogins",
    f"pgpool{PATIENT}": "5432\nsession",
    "pooled-login": "6432\nlogins",
    f"pooled{PATIENT}": "6432\nsession",
}
"""The heading of each client's column."""


@dataclass(frozen=True)
class Row:
    """The result of one pair. `code` is its exit code."""

    pair: str
    code: int
    verdict: str
    lost_s: tuple[float | None, ...]
    busy: float | None


@dataclass(frozen=True)
class Played:
    """A round with the events that were played. `why` says why the last of them could not be verified."""

    round: Round
    path: Path
    verdict: Verdict
    why: str = ""

    def rows(self) -> list[Row]:
        """Return the result of each pair. A finding of another checker, such as a lost write, fails them all."""
        return [self._row(event) for event in self.round.events]

    def _row(self, event: str) -> Row:
        pair, figures = self.round.pair(event), self.verdict.figures
        lost_s = tuple(figures.get(f"pair_wait.{pair}.{client}") for client in COLUMNS)
        failed = [found.checker for found in self.verdict.findings if found.checker not in OF_PAIRS]
        if any(seconds and seconds > allowed_s(pair) for seconds in lost_s):
            failed.append(CLIENT_WAIT)
        if figures.get(f"pair_errors.{pair}"):
            failed.append(CLIENT_ERROR)
        why = (self.why if event == self.round.events[-1] else "") or " ".join(self.verdict.invalid_because)
        code, verdict = (INVALID, f"invalid: {why}") if why else (PASSED, "passed")
        if failed:
            code, verdict = FOUND, ", ".join(failed) + (f"; {verdict}" if why else "")
        return Row(pair, code, verdict, lost_s, figures.get(f"pair_busy.{pair}"))


def table(rows: Sequence[Row]) -> Table:
    """Return a table with one row for each pair."""
    grid = Table("pair", *COLUMNS.values(), "CPU", "verdict", title="seconds that each client lost", box=None)
    grid.columns[0].no_wrap = True
    for row in rows:
        lost = ("" if seconds is None else f"{seconds:.1f}" for seconds in row.lost_s)
        grid.add_row(row.pair, *lost, "" if row.busy is None else f"{row.busy:.0%}", row.verdict)
    return grid
