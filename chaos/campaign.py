"""Repeated runs: a series of one experiment that can be resumed later, or a soak test with random faults.

A history is the log of all events of one run. A run is invalid if it proves nothing, for example because the machine
was too busy.
"""

from __future__ import annotations

import json
import re
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path

from rich.table import Table

from kube_flask.chaos.checkers.verdict import Verdict
from kube_flask.chaos.experiment import Experiment, FaultStep
from kube_flask.chaos.origin import Origin
from kube_flask.chaos.progress import Progress, RunError
from kube_flask.chaos.report.results import Result, Series, add, lines, of_verdict, unique, verdict_path
from kube_flask.chaos.run import run_experiment
from kube_flask.chaos.target import Target, TargetError

MAX_CONSECUTIVE_INVALID = 3
"""Give up after this many consecutive invalid runs: the machine is too busy, or a fault cannot be healed."""
EXCUSABLE = {
    *("promotion", "failover", "removal", "ended-session", "bulk-load", "write-gap", "read-gap"),
    *("recovery", "redundancy", "budget", "eviction", "false-healthy"),
}
"""Findings that a busy machine can cause. Any other counts as a failure even in an invalid run."""


def new_history(folder: Path, now: datetime | None = None) -> Path:
    """Return the path for a new history, named after the current time."""
    stamp = (now or datetime.now(UTC)).strftime("%Y%m%dT%H%M%S-%f")
    return folder / f"{stamp}.jsonl"


def reason_of(error: Exception) -> str:
    """Return why a run could not be completed. An unexpected exception is named, because its text can be empty."""
    return str(error) if isinstance(error, RunError | TargetError) else repr(error)


@dataclass(frozen=True)
class Campaign:
    """Records the runs of one series: a history file for each below `build`, and one line each in a results file."""

    series: Series
    build: Path
    lines: Path
    """The results file that each run is appended to."""
    published: Path | None = None
    """Another results file, whose runs count towards the series too. It is never written here."""
    origin: Origin = field(default_factory=Origin)
    """The commit and the processor, which go into the verdict."""

    @property
    def folder(self) -> Path:
        """The folder of the series' histories."""
        release = re.sub(r"[^\w.-]+", "_", self.series.release) or "unversioned"
        part = "" if self.series.clients == 1 else f"-{self.series.clients:g}"
        return self.build / self.series.experiment / (release + part)

    def finished(self) -> list[Result]:
        """Return the series' valid runs, including published ones. Raises ReportError for a malformed file."""
        runs = unique([*(lines(self.published) if self.published else ()), *lines(self.lines)])
        return [run for run in runs if run.series == self.series and run.valid]

    def save(self, path: Path, verdict: Verdict, seconds: float | None = None) -> None:
        """Write the verdict next to its history, and add the run to the results file so that the series counts it."""
        raw = verdict.to_json() | self.origin.to_json()
        verdict_path(path).write_text(json.dumps(raw, indent=2) + "\n")
        add([replace(of_verdict(raw, path), seconds=seconds)], self.lines)

    def save_unfinished(self, path: Path, why: str, seed: int | None = None) -> None:
        """Record a run that has no verdict as invalid, so that it stays visible."""
        now = datetime.now(UTC).isoformat(timespec="seconds")
        run = Result(self.series, path.stem, now, 0, False, (why,), (), {}, seed=seed, origin=self.origin)
        add([run], self.lines)

    def repeat(
        self, run_once: Callable[[Path], Verdict], repeats: int | None
    ) -> Iterator[tuple[Path, Verdict]]:
        """Run until there are `repeats` valid runs, or once if it is None. Yield each run's history and verdict.

        Raises RunError after MAX_CONSECUTIVE_INVALID invalid runs in a row.
        """
        invalid = 0
        while repeats is None or len(self.finished()) < repeats:
            path = new_history(self.folder)
            try:
                verdict = run_once(path)
            except Exception as error:
                self.save_unfinished(path, reason_of(error))
                raise
            self.save(path, verdict)
            yield path, verdict
            invalid = 0 if verdict.valid else invalid + 1
            if repeats is None:
                return
            if invalid == MAX_CONSECUTIVE_INVALID:
                why = "; ".join(verdict.invalid_because)
                raise RunError(f"{invalid} runs in a row were invalid: {why}. The machine may be too busy.")


# -- random faults ---------------------------------------------------------------------------------

SOAK, SINGLE = "soak", "single-faults"
"""The experiment names that a soak test records: with overlapping faults, and with one fault at a time."""
BASE = "node-cut"
"""A soak test uses this experiment's workloads and downtime limits, which are the loosest of any single fault."""


@dataclass(frozen=True)
class Round:
    """One round of a soak test. If the run could not be completed, `verdict` is None and `why` has the reason."""

    number: int
    steps: Sequence[FaultStep]
    path: Path
    verdict: Verdict | None
    why: str = ""


def rounds(
    target: Target,
    experiment: Experiment,
    faults: Iterable[tuple[int, Sequence[FaultStep]]],
    campaign: Campaign,
    seed: int,
    progress: Progress,
) -> Iterator[Round]:
    """Run one round for each pair of round number and faults, for as long as the caller iterates.

    A round's history records 1000 * `seed` + the round number as its seed. Raises RunError after
    MAX_CONSECUTIVE_INVALID rounds in a row that could not be completed.
    """
    failed = 0
    for number, steps in faults:
        path = new_history(campaign.folder)
        summary = ", ".join(f"{step.kind} on {step.on}" for step in steps)
        progress.step(f"round {number}: {summary}")
        this, began = experiment.with_faults(steps), time.monotonic()
        try:
            verdict = run_experiment(target, this, path, 1000 * seed + number, progress)
        except Exception as error:
            campaign.save_unfinished(path, reason_of(error), 1000 * seed + number)
            if not isinstance(error, RunError):
                raise
            yield Round(number, steps, path, None, str(error))
            failed += 1
            if failed == MAX_CONSECUTIVE_INVALID:
                raise RunError(
                    f"{failed} rounds in a row were invalid, so the soak test stops. {error}"
                ) from error
            progress.note("\n".join(target.heal()))
        else:
            failed = 0
            campaign.save(path, verdict, round(time.monotonic() - began, 1))
            yield Round(number, steps, path, verdict)


def table(ended: Sequence[Round]) -> Table:
    """Return a summary table with one row per round."""
    grid = Table("round", "faults", "verdict", "write downtime", "redundancy", "history", title="soak")
    for one in ended:
        faults = "\n".join(f"{step.kind} on {step.on}" for step in one.steps)
        if not (verdict := one.verdict):
            grid.add_row(str(one.number), faults, one.why, "", "", str(one.path))
            continue
        checkers = ", ".join(dict.fromkeys(f.checker for f in verdict.findings)) or "; ".join(
            verdict.invalid_because
        )
        gap = max((v for k, v in verdict.figures.items() if k.startswith("write_gap")), default=0.0)
        redundancy = verdict.figures.get("redundancy", 0.0)
        grid.add_row(
            str(one.number),
            faults,
            checkers or "passed",
            f"{gap:.1f} s",
            f"{redundancy:.1f} s",
            str(one.path),
        )
    return grid
