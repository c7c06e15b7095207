"""One invocation of the benchmark: runs the measurements that have no record yet, and records each at once."""

from __future__ import annotations

import math
import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from kube_flask.chaos.bench import records
from kube_flask.chaos.bench.plan import alternating
from kube_flask.chaos.bench.platforms import Platform
from kube_flask.chaos.bench.records import Record, Setup
from kube_flask.chaos.campaign import MAX_CONSECUTIVE_INVALID, reason_of
from kube_flask.chaos.checkers.verdict import Verdict
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.observers.watch import health_problems
from kube_flask.chaos.progress import HEAL, Progress, RunError
from kube_flask.chaos.target import wait_until

RECORDS = "records.jsonl"
UNFINISHED = "The run could not be completed."
"""The first reason of such a run, which is recorded as invalid so that it stays visible."""


@dataclass(frozen=True)
class Outcome:
    """The result of one run. The fields are those of a Record."""

    figures: Mapping[str, float | None]
    summary: str
    """One line for the console."""
    findings: tuple[str, ...] = ()
    invalid_because: tuple[str, ...] = ()
    history: str = ""

    @classmethod
    def of(cls, verdict: Verdict, figures: Mapping[str, float], summary: str, history: str) -> Outcome:
        """Combine a run's figures with the findings of its verdict."""
        findings = tuple(found.checker for found in verdict.findings)
        return cls(
            {name: None if math.isinf(value) else round(value, 3) for name, value in figures.items()},
            summary + "".join(f", FAILED {name}" for name in findings),
            findings,
            verdict.invalid_because,
            history,
        )


@dataclass(frozen=True)
class Session:
    """The conditions and the output folder of one invocation."""

    folder: Path
    setup: Setup
    command: str
    progress: Progress
    published: Path | None = None
    """If given, each run is also added to this file at once."""

    def missing(
        self, stage: str, runs: int, cases: Sequence[str], subjects: Sequence[str]
    ) -> list[tuple[int, str, str]]:
        """Return the number, case and subject of the runs that have no valid record under these conditions."""

        def counts(setup: Setup) -> bool:
            return setup.code == self.setup.code if self.setup.code else setup == self.setup

        done = Counter(
            (one.case, one.subject)
            for one in records.read(self.folder / RECORDS)
            if one.stage == stage and counts(one.setup) and not one.invalid_because
        )
        return [run for run in alternating(runs, cases, subjects) if run[0] > done[run[1:]]]

    def repeat(
        self,
        stage: str,
        runs: int,
        cases: Sequence[str],
        subjects: Sequence[str],
        measure: Callable[[str, str], Outcome],
    ) -> None:
        """Call `measure(case, subject)` for every missing run. Raises RunError if a run stays invalid."""
        todo, began = self.missing(stage, runs, cases, subjects), time.monotonic()
        for done, (number, case, subject) in enumerate(todo):
            left = (
                f", about {(time.monotonic() - began) / done * (len(todo) - done) / 60:.0f} min left"
                if done
                else ""
            )
            self.progress.step(f"{stage} {done + 1} of {len(todo)}{left}: {case}, {subject}, run {number}")
            for _ in range(MAX_CONSECUTIVE_INVALID):
                try:
                    outcome = measure(case, subject)
                except Exception as error:
                    why = UNFINISHED, reason_of(error)
                    self.save(stage, case, subject, Outcome({}, "", invalid_because=why))
                    raise
                self.save(stage, case, subject, outcome)
                if not outcome.invalid_because:
                    break
            else:
                raise RunError(
                    f"{MAX_CONSECUTIVE_INVALID} runs in a row were invalid: {outcome.invalid_because[0]}"
                )

    def save(self, stage: str, case: str, subject: str, outcome: Outcome) -> None:
        """Record a run and print its result."""
        checked = outcome.findings, outcome.invalid_because, outcome.history
        record = Record(stage, case, subject, self.setup, self.command, dict(outcome.figures), *checked)
        for path in filter(None, (self.published, self.folder / RECORDS)):
            records.add(path, [record])
        invalid = " ".join(outcome.invalid_because)
        self.progress.step(
            f"INVALID: {invalid}" if invalid else f"RESULT {case}, {subject}: {outcome.summary}"
        )


def wait_healthy(
    platforms: Sequence[Platform], progress: Progress, within_s: float = DEADLINES.healthy
) -> None:
    """Wait until all platforms are healthy, so that one's recovery never slows the other. Raises RunError."""
    for platform in platforms:
        problems: list[str] = []

        def is_healthy(platform: Platform = platform, problems: list[str] = problems) -> bool:
            problems[:] = health_problems(platform)
            if problems:
                progress.remind([f"waiting for {platform.title}: {problems[0]}"])
            return not problems

        if not wait_until(is_healthy, within_s, every_s=1.0):
            raise RunError(
                f"{platform.title} is not healthy within {within_s:g} s: {' '.join(problems)} Try {HEAL['kind']}."
            )
