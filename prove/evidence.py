"""Reads results/, and says for each test, mutant and series what its runs on one code hash have shown."""

from __future__ import annotations

from collections.abc import Container, Sequence
from dataclasses import dataclass
from itertools import takewhile
from pathlib import Path
from typing import Literal

from chaos.bench import records, report
from chaos.bench.plan import OURS
from chaos.bench.session import UNFINISHED
from chaos.campaign import EXCUSABLE, SINGLE, SOAK
from chaos.mutants import run as mutants
from chaos.report import results, results_page
from e2e.support.results import Row, kept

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


@dataclass(frozen=True)
class Evidence:
    """The runs of one test, mutant or series on one code hash, oldest first, and how many it needs."""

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

    def missing(self, *, again: bool) -> int:
        """Return how many more runs it needs: to be complete, or with `again` to end a failure or a skip."""
        if again:
            return self.needed - self._streak if self.state in ("failed", "skipped") else 0
        return max(0, self.needed - len(self.counted))


@dataclass(frozen=True)
class Recorded:
    """The content of results/, for all code hashes."""

    tests: Sequence[Row] = ()
    mutants: Sequence[mutants.MutantResult] = ()
    experiments: Sequence[results.Result] = ()
    bench: Sequence[records.Record] = ()

    @classmethod
    def read(cls, root: Path) -> Recorded:
        """Read the results files. Raises ReportError and ResultsError."""
        series = results.lines(root / results_page.LINES)
        return cls(kept(root / TESTS), mutants.recorded(root), series, records.read(root / report.PUBLISHED))

    def newest_code(self) -> str:
        """Return the code hash of the newest result that has one, or ""."""
        dated = [(row["at"].replace(" ", "T"), row.get("code", "")) for row in self.tests]
        dated += [(one.day, one.code) for one in self.mutants]
        dated += [(one.began, one.series.code) for one in self.experiments]
        dated += [(one.at, one.setup.code) for one in self.bench]
        return str(max((one for one in dated if one[1]), default=("", ""))[1])

    def test(self, code: str, name: str) -> Evidence:
        """Return the evidence of a test, by its pytest node ID."""
        rows = (row for row in self.tests if (row["test"], row.get("code")) == (name, code))
        return Evidence(name, [Run(row["outcome"], row.get("why", "")) for row in rows])

    def mutant(self, code: str, name: str) -> Evidence:
        """Return the evidence of a mutant, which has passed if it was killed."""
        runs = [
            Run("passed") if one.word == "killed" else Run("failed", f"{one.word}: {one.why}")
            for one in self.mutants
            if (one.mutant, one.code) == (name, code)
        ]
        return Evidence(name, runs)

    def series(self, code: str, name: str, share: float = SHARE) -> list[results.Result]:
        """Return an experiment's runs with this fraction of its clients."""
        wanted = (name, code, share)
        return [
            r for r in self.experiments if (r.series.experiment, r.series.code, r.series.clients) == wanted
        ]

    def experiment(self, code: str, name: str, share: float, needed: int) -> Evidence:
        """Return the evidence of an experiment. After a failure it needs a whole series: one pass may be luck."""
        runs = [_run_of(one) for one in self.series(code, name, share)]
        has_failed = any(run.outcome == "failed" for run in runs)
        return Evidence(name, runs, results_page.MIN_RUNS_FOR_MEDIAN if has_failed else needed)

    def soak_rounds(self, code: str) -> dict[int, Evidence]:
        """Return the evidence of each round that has run, by its number."""
        rounds: dict[int, list[Run]] = {}
        for one in self.series(code, SOAK):
            seed, number = divmod(one.seed or 0, 1000)
            if seed == SEED:
                rounds.setdefault(number, []).append(_run_of(one))
        return {number: Evidence(f"round {number}", runs) for number, runs in sorted(rounds.items())}

    def other_series(self, code: str, planned: Container[tuple[str, float]]) -> list[Evidence]:
        """Return the evidence of all runs outside `soak_rounds` and the planned pairs of experiment and share."""
        found: dict[tuple[str, int], list[Run]] = {}
        for one in self.experiments:
            key = name, share = one.series.experiment, one.series.clients
            seed, number = divmod(one.seed or 0, 1000)
            if one.series.code == code and key not in planned and (*key, seed) != (SOAK, SHARE, SEED):
                of_round = f", seed {seed}, round {number}" if name in (SOAK, SINGLE) else ""
                needed = 1 if of_round else results_page.MIN_RUNS_FOR_MEDIAN
                found.setdefault((f"{name}, share {share:g}{of_round}", needed), []).append(_run_of(one))
        return [Evidence(name, runs, needed) for (name, needed), runs in found.items()]

    def measurements(self, code: str) -> list[Evidence]:
        """Return the evidence of every measurement of the benchmark that has run."""
        keys = {(one.stage, one.case, one.subject) for one in self.bench if one.setup.code == code}
        return [self.measurement(code, *key, results_page.MIN_RUNS_FOR_MEDIAN) for key in sorted(keys)]

    def measurement(self, code: str, stage: str, case: str, subject: str, needed: int) -> Evidence:
        """Return the evidence of one of the benchmark's measurements. Findings in Patroni's runs do not fail it."""
        runs = [
            Run("failed", " ".join(one.invalid_because))
            if subject == OURS and UNFINISHED in one.invalid_because
            else _judged(one.findings if subject == OURS else (), one.invalid_because)
            for one in self.bench
            if (one.setup.code, one.stage, one.case, one.subject) == (code, stage, case, subject)
        ]
        return Evidence(f"{stage}, {case}, {subject}", runs, needed)


def _run_of(result: results.Result) -> Run:
    if not result.valid and not result.figures:
        # The run could not be completed, for example because the cluster stayed unhealthy.
        return Run("failed", " ".join(result.invalid_because))
    return _judged([found.checker for found in result.findings], result.invalid_because)


def _judged(checkers: Sequence[str], invalid_because: Sequence[str]) -> Run:
    if invalid_because and EXCUSABLE.issuperset(checkers):
        return Run("invalid", " ".join((*invalid_because, *(f"Found: {name}." for name in checkers))))
    return Run("failed", ", ".join(checkers)) if checkers else Run("passed")
