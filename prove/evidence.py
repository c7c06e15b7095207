"""Reads results/, and says for each test, mutant and series what its runs in one release have shown.

A run counts for its release, whatever the commit, if it has a code hash: the cluster then ran the checkout with default
settings.
"""

from __future__ import annotations

from collections.abc import Container, Sequence
from dataclasses import dataclass, field
from itertools import takewhile
from pathlib import Path
from typing import Literal

from e2e.support.results import Row, kept, release_of
from kube_flask.chaos.bench import records, report
from kube_flask.chaos.bench.plan import OURS, UNJUDGED
from kube_flask.chaos.bench.session import UNFINISHED
from kube_flask.chaos.campaign import EXCUSABLE, SINGLE, SOAK
from kube_flask.chaos.mutants import run as mutants
from kube_flask.chaos.origin import Origin
from kube_flask.chaos.report import results, results_page

TESTS = Path("results", "e2e-full.json")
SHARE = 0.5
"""The fraction of the clients in the soak and in published series. Two cores are too slow for all."""
SEED = 1
State = Literal["passed", "failed", "skipped", "left"]


@dataclass(frozen=True)
class Run:
    """The outcome of one run. An invalid run is listed, but counts for nothing."""

    outcome: Literal["passed", "failed", "skipped", "invalid"]
    why: str = ""
    origin: Origin = field(default_factory=Origin)
    at: str = ""
    """When a test ran. It tells a row from the equal one that it replaced."""


@dataclass(frozen=True)
class Evidence:
    """The runs of one test, mutant or series in one release, oldest first, and how many it needs."""

    name: str
    runs: Sequence[Run]
    needed: int = 1

    @property
    def counted(self) -> list[str]:
        """The outcomes of the valid runs."""
        return [run.outcome for run in self.runs if run.outcome != "invalid"]

    @property
    def _streak(self) -> int:
        return len(list(takewhile("passed".__eq__, reversed(self.counted))))

    @property
    def state(self) -> State:
        """A failure stands until as many runs as are needed have passed after it. A skip never ends it."""
        if self._streak >= self.needed:
            return "passed"
        return "failed" if "failed" in self.counted else "skipped" if "skipped" in self.counted else "left"

    @property
    def failed_on(self) -> str:
        """The commit of the last failed or skipped run if that still stands, else ""."""
        red = [run for run in self.runs if run.outcome == self.state]
        return red[-1].origin.commit if self.state in ("failed", "skipped") else ""

    def missing(self, *, again: bool) -> int:
        """Return how many more runs it needs: to be complete, or with `again` to end a failure or a skip."""
        if again:
            return self.needed - self._streak if self.state in ("failed", "skipped") else 0
        return max(0, self.needed - len(self.counted))


@dataclass(frozen=True)
class Recorded:
    """The content of results/."""

    tests: Sequence[Row] = ()
    mutants: Sequence[mutants.MutantResult] = ()
    experiments: Sequence[results.Result] = ()
    bench: Sequence[records.Record] = ()

    @classmethod
    def read(cls, root: Path) -> Recorded:
        """Read the results files. Raises ReportError and ResultsError."""
        series = results.lines(root / results_page.LINES)
        return cls(kept(root / TESTS), mutants.recorded(root), series, records.read(root / report.PUBLISHED))

    def of_release(self, release: str) -> Recorded:
        """Return the results that count for a release."""
        return Recorded(
            [row for row in self.tests if row.get("code") and release_of(row) == release],
            [one for one in self.mutants if one.code and one.version == release],
            [one for one in self.experiments if one.series.code and one.series.release == release],
            [one for one in self.bench if one.setup.code and one.setup.release == release],
        )

    def newest_release(self) -> str:
        """Return the newest release that any result counts for, or ""."""
        releases = {release_of(row) for row in self.tests if row.get("code")}
        releases |= {one.version for one in self.mutants if one.code}
        releases |= {one.series.release for one in self.experiments if one.series.code}
        releases |= {one.setup.release for one in self.bench if one.setup.code}
        return max(releases, key=results.number, default="")

    def test(self, name: str) -> Evidence:
        """Return the evidence of a test, by its pytest node ID."""
        rows = (row for row in self.tests if row["test"] == name)
        return Evidence(
            name, [Run(row["outcome"], row.get("why", ""), Origin.from_json(row), row["at"]) for row in rows]
        )

    def mutant(self, name: str) -> Evidence:
        """Return the evidence of a mutant, which has passed if it was killed."""
        runs = [
            Run("passed", "", one.origin)
            if one.word == "killed"
            else Run("failed", f"{one.word}: {one.why}", one.origin)
            for one in self.mutants
            if one.mutant == name
        ]
        return Evidence(name, runs)

    def series(self, name: str, share: float = SHARE) -> list[results.Result]:
        """Return an experiment's runs with this fraction of its clients."""
        return [
            one for one in self.experiments if (one.series.experiment, one.series.clients) == (name, share)
        ]

    def experiment(self, name: str, share: float, needed: int) -> Evidence:
        """Return the evidence of an experiment. After a failure it needs a whole series: one pass may be luck."""
        runs = [_run_of(one) for one in self.series(name, share)]
        has_failed = any(run.outcome == "failed" for run in runs)
        return Evidence(name, runs, results_page.MIN_RUNS_FOR_MEDIAN if has_failed else needed)

    def soak_rounds(self) -> dict[int, Evidence]:
        """Return the evidence of each round that has run, by its number."""
        rounds: dict[int, list[Run]] = {}
        for one in self.series(SOAK):
            seed, number = divmod(one.seed or 0, 1000)
            if seed == SEED:
                rounds.setdefault(number, []).append(_run_of(one))
        return {number: Evidence(f"round {number}", runs) for number, runs in sorted(rounds.items())}

    def other_series(self, planned: Container[tuple[str, float]]) -> list[Evidence]:
        """Return the evidence of all runs outside `soak_rounds` and the planned pairs of experiment and share."""
        found: dict[tuple[str, int], list[Run]] = {}
        for one in self.experiments:
            key = name, share = one.series.experiment, one.series.clients
            seed, number = divmod(one.seed or 0, 1000)
            if key not in planned and (*key, seed) != (SOAK, SHARE, SEED):
                of_round = f", seed {seed}, round {number}" if name in (SOAK, SINGLE) else ""
                needed = 1 if of_round else results_page.MIN_RUNS_FOR_MEDIAN
                found.setdefault((f"{name}, share {share:g}{of_round}", needed), []).append(_run_of(one))
        return [Evidence(name, runs, needed) for (name, needed), runs in found.items()]

    def measurements(self) -> list[Evidence]:
        """Return the evidence of every measurement of the benchmark that has run."""
        keys = {(one.stage, one.case, one.subject) for one in self.bench}
        return [self.measurement(*key, results_page.MIN_RUNS_FOR_MEDIAN) for key in sorted(keys)]

    def measurement(self, stage: str, case: str, subject: str, needed: int) -> Evidence:
        """Return the evidence of one of the benchmark's measurements."""
        runs = (one for one in self.bench if (one.stage, one.case, one.subject) == (stage, case, subject))
        return Evidence(f"{stage}, {case}, {subject}", [_measured_run(one) for one in runs], needed)


def _measured_run(record: records.Record) -> Run:
    """Judge a run of the benchmark. Only a fault that hits kube-flask can fail."""
    is_judged, origin = record.subject == OURS and record.stage not in UNJUDGED, record.setup.origin
    if is_judged and UNFINISHED in record.invalid_because:
        return Run("failed", " ".join(record.invalid_because), origin)
    return _judged(record.findings if is_judged else (), record.invalid_because, origin)


def _run_of(result: results.Result) -> Run:
    if not result.valid and not result.figures:
        # The run could not be completed, for example because the cluster stayed unhealthy.
        return Run("failed", " ".join(result.invalid_because), result.origin)
    return _judged([found.checker for found in result.findings], result.invalid_because, result.origin)


def _judged(checkers: Sequence[str], invalid_because: Sequence[str], origin: Origin) -> Run:
    if invalid_because and EXCUSABLE.issuperset(checkers):
        return Run("invalid", " ".join((*invalid_because, *(f"Found: {name}." for name in checkers))), origin)
    return Run("failed" if checkers else "passed", ", ".join(checkers), origin)
