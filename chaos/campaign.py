"""Many runs: a series that is counted over all invocations and machines, or a soak of random faults."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from rich.table import Table

from chaos.checkers.verdict import Verdict
from chaos.experiment import Experiment, FaultStep
from chaos.progress import Progress, RunError
from chaos.report.results import Result, Series, add, lines, of_verdict, unique, verdict_path
from chaos.run import run_experiment
from chaos.targets.target import Target

IN_A_ROW = 3
"""After so many runs that say nothing the machine is too busy, or something stays broken that no heal puts right."""


def new_history(folder: Path, now: datetime | None = None) -> Path:
    """Return the path of a history that begins now."""
    stamp = (now or datetime.now(UTC)).strftime("%Y%m%dT%H%M%S-%f")
    return folder / f"{stamp}.jsonl"


@dataclass(frozen=True)
class Campaign:
    """The runs of one series: their histories in a folder under `build`, and a line of figures each in a file."""

    series: Series
    build: Path
    lines: Path
    """The results file that each run is appended to."""
    published: Path | None = None
    """The committed results file. Its runs count towards the series too, but it is never written here."""

    @property
    def folder(self) -> Path:
        """Where the histories are."""
        release = re.sub(r"[^\w.-]+", "_", self.series.release) or "unversioned"
        part = "" if self.series.clients == 1 else f"-{self.series.clients:g}"
        return self.build / self.series.experiment / (release + part)

    def finished(self) -> list[Result]:
        """Return the valid runs, those of other machines too. Raises ReportError for a broken file."""
        runs = unique([*(lines(self.published) if self.published else ()), *lines(self.lines)])
        return [run for run in runs if run.series == self.series and run.valid]

    def save(self, path: Path, verdict: Verdict) -> None:
        """Write a verdict beside its history and the run's line; from then on the run counts."""
        raw = verdict.to_json()
        verdict_path(path).write_text(json.dumps(raw, indent=2) + "\n")
        add([of_verdict(raw, path)], self.lines)

    def repeat(
        self, run_once: Callable[[Path], Verdict], repeats: int | None
    ) -> Iterator[tuple[Path, Verdict]]:
        """Run until there are `repeats` finished runs, or once more when it is None; yield what was run.

        Raises RunError when one run after another says nothing.
        """
        invalid = 0
        while repeats is None or len(self.finished()) < repeats:
            path = new_history(self.folder)
            verdict = run_once(path)
            self.save(path, verdict)
            yield path, verdict
            invalid = 0 if verdict.valid else invalid + 1
            if repeats is None:
                return
            if invalid == IN_A_ROW:
                why = "; ".join(verdict.invalid_because)
                raise RunError(
                    f"{invalid} runs in a row say nothing: {why}. The machine may be too busy for them."
                )


# -- random faults ---------------------------------------------------------------------------------

SOAK, SINGLE = "soak", "single-faults"
"""What the histories of a soak call their experiment: faults at once, or one after the other."""
BASE = "node-cut"
"""The experiment whose workloads and bounds a soak has: the widest bounds of all single faults."""


@dataclass(frozen=True)
class Round:
    """One round of a soak; `verdict` is None when the run says nothing, and `why` then tells why."""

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
    """Run a round for each number and its faults. A caller that stops iterating stops the soak.

    The seed in a round's history is `seed` and the last three digits its number. Raises RunError when round after
    round says nothing.
    """
    failed = 0
    for number, steps in faults:
        path = new_history(campaign.folder)
        summary = ", ".join(f"{step.kind} on {step.on}" for step in steps)
        progress.step(f"round {number}: {summary}")
        this = experiment.with_faults(steps)
        try:
            verdict = run_experiment(target, this, path, 1000 * seed + number, progress)
        except RunError as error:
            yield Round(number, steps, path, None, str(error))
            failed += 1
            if failed == IN_A_ROW:
                raise RunError(f"{failed} rounds in a row say nothing, so the soak ends. {error}") from error
            progress.note("\n".join(target.heal()))
        else:
            failed = 0
            campaign.save(path, verdict)
            yield Round(number, steps, path, verdict)


def table(ended: Sequence[Round]) -> Table:
    """Return all rounds at a glance."""
    grid = Table("round", "faults", "verdict", "longest gap", "redundancy", "history", title="soak")
    for one in ended:
        faults = "\n".join(f"{step.kind} on {step.on}" for step in one.steps)
        if not (verdict := one.verdict):
            grid.add_row(str(one.number), faults, one.why, "", "", str(one.path))
            continue
        checkers = ", ".join(dict.fromkeys(f.checker for f in verdict.findings)) or "; ".join(
            verdict.invalid_because
        )
        gap = max((v for k, v in verdict.figures.items() if k.startswith("write_gap")), default=0.0)
        well = verdict.figures.get("redundancy", 0.0)
        grid.add_row(
            str(one.number), faults, checkers or "passed", f"{gap:.1f} s", f"{well:.1f} s", str(one.path)
        )
    return grid
