"""Results files, which hold one JSON line of measurements per run, and the statistics of a series of runs.

A series is a set of runs of one experiment under the same conditions. Each run adds a line to
build/chaos/results.jsonl, and publishing copies such lines to results/results.jsonl. Either file is enough to continue
a series later or on another machine. A run's history, the much larger log of all its events, is needed only to check
that run again or to draw its timeline.
"""

from __future__ import annotations

import json
import math
import re
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, field, fields
from functools import cached_property
from pathlib import Path
from typing import Any

from kube_flask.chaos.checkers.gaps import STEPS, quantile
from kube_flask.chaos.checkers.judge import judge
from kube_flask.chaos.checkers.verdict import CHECKERS, Finding
from kube_flask.chaos.events import Run
from kube_flask.chaos.experiment import Experiment, Objective
from kube_flask.chaos.files import append_atomically, write_atomically
from kube_flask.chaos.history import stream
from kube_flask.chaos.origin import Origin

MIN_RUNS_FOR_P95 = 20
"""With fewer runs than this, the p95 equals the maximum and says little."""
CONDITIONS = ("lateness_p99", "steal_max", "busy_mean", "pace")
GAPS = ("write_gap", "read_gap", "write_wait", "read_wait", "rto", "until", "deposed_s", "redundancy")
"""The measurements of how long clients or operators had to wait."""


class ReportError(ValueError):
    """A history, verdict or results file cannot be read. The message says why and what to do."""


@dataclass(frozen=True, order=True)
class Series:
    """The conditions that runs must share for their measurements to be aggregated."""

    experiment: str
    cluster: str
    """The target: kind, gke, dsn."""
    release: str
    """The release under test. A development build has a suffix after `+`."""
    profile: str = ""
    clients: float = 1.0
    """The share of the experiment's clients that took part."""
    members: int = 1
    sync_standbys: int = 0
    durability: str = ""
    command: str = ""
    """With --dsn: the --inject command."""
    code: str = ""
    """The code hash (chaos/code_hash.py), if the cluster was checked to run it with default settings."""


def series_of(run: Run) -> Series:
    """Return the series that a run belongs to."""
    return Series(
        run.experiment,
        run.target,
        run.version,
        run.profile,
        run.share,
        len(run.members),
        run.sync_standbys,
        run.durability,
        run.command,
        run.code,
    )


@dataclass(frozen=True)
class Result:
    """One checked run. `figures` are seconds, except fractions and counts. Downtime that never ended is infinite."""

    series: Series
    run: str
    """The run's ID."""
    began: str
    cores: int
    valid: bool
    invalid_because: tuple[str, ...]
    findings: tuple[Finding, ...]
    figures: Mapping[str, float]
    path: Path = Path()
    """The path of its history, if that is on this machine."""
    seed: int | None = None
    """For a round of a soak test: 1000 times the soak's seed, plus the round's number."""
    seconds: float | None = None
    """How long a round of a soak test took."""
    origin: Origin = field(default_factory=Origin)

    @property
    def has_history(self) -> bool:
        """Whether the run's history is known. A line of a results file does not name one."""
        return self.path != Path()

    @property
    def failed(self) -> bool:
        """Whether the run is valid and a checker reported a finding."""
        return self.valid and bool(self.findings)

    @property
    def longest(self) -> float:
        """The longest write downtime of any workload, or 0 if none was measured."""
        return max((s for name, s in self.figures.items() if name.startswith("write_gap")), default=0.0)


# -- histories and their verdicts -----------------------------------------------------------------


def verdict_path(history: Path) -> Path:
    """Return the path of a history's verdict file."""
    return history.with_suffix(".verdict.json")


def histories(paths: Iterable[Path]) -> list[Path]:
    """Return the given history files and those below the given folders, sorted by path.

    A history in a folder is skipped unless it has a verdict file, because its run was interrupted. Raises ReportError
    if a path does not exist or no history is found.
    """
    paths = list(paths)
    files: set[Path] = set()
    for path in paths:
        if path.is_dir():
            files.update(p for p in path.rglob("*.jsonl") if verdict_path(p).exists())
        elif path.exists():
            files.add(path)
        else:
            raise ReportError(f"There is no history {path}; `kube-flask chaos run pod-lost` records one.")
    if not files:
        where = ", ".join(str(path) for path in paths)
        raise ReportError(f"{where} holds no finished run; `kube-flask chaos run pod-lost` records one.")
    return sorted(files)


def result_of(history: Path, again: bool = False) -> Result:
    """Return a history's result from its verdict file. Check the history if there is none, or with `again`.

    Raises ReportError for a malformed history or verdict.
    """
    beside = verdict_path(history)
    if beside.exists() and not again:
        try:
            return of_verdict(json.loads(beside.read_text()), history)
        except (OSError, ValueError, KeyError, TypeError, AttributeError) as error:
            why = f"{type(error).__name__}: {error}"
            raise ReportError(
                f"{beside} is not a verdict ({why}); `kube-flask chaos judge {history}` checks the history."
            ) from error
    try:
        return of_verdict(judge(stream(history)).to_json(), history)
    except (OSError, ValueError) as error:
        where = "" if str(history) in str(error) else f"{history}: "
        raise ReportError(
            f"This is not a history: {where}{error}. `kube-flask chaos run pod-lost` records one."
        ) from error


def of_verdict(raw: Mapping[str, Any], history: Path) -> Result:
    """Convert a verdict's JSON to a Result. Raises KeyError, TypeError or ValueError if it is malformed."""
    known = {key.name for key in fields(Run)}
    run = Run(**{key: value for key, value in raw["run"].items() if key in known})
    findings = [
        Finding(f["checker"], f["what"], int(f["count"]), tuple(f["examples"])) for f in raw["findings"]
    ]
    values = {**raw, "run": run.run, "began": run.began, "cores": run.cores, "seed": run.seed}
    return _result(series_of(run), values, bool(raw["valid"]), findings, history)


def _result(
    series: Series, raw: Mapping[str, Any], valid: bool, findings: Iterable[Finding], path: Path = Path()
) -> Result:
    return Result(
        series=series,
        run=raw["run"],
        began=raw["began"],
        cores=raw["cores"],
        valid=valid,
        invalid_because=tuple(map(str, raw.get("invalid_because", ()))),
        findings=tuple(findings),
        # JSON has no infinity, so null stands for downtime that never ended.
        figures={
            str(name): math.inf if value is None else float(value)
            for name, value in raw.get("figures", {}).items()
        },
        path=path,
        seed=raw.get("seed"),
        seconds=raw.get("seconds"),
        origin=Origin.from_json(raw),
    )


# -- results files --------------------------------------------------------------------------------


def add(results: Iterable[Result], file: Path) -> None:
    """Append the runs that a results file does not have yet. Raises ReportError if the file is malformed."""
    there = {result.run for result in lines(file)}
    new = [_line(result) for result in unique(results) if result.run not in there]
    if new:
        append_atomically(file, "".join(new))


def drop(file: Path, is_dropped: Callable[[Result], bool]) -> None:
    """Remove runs from a results file, and leave the other lines as they are. Raises ReportError."""
    runs = lines(file)
    if any(map(is_dropped, runs)):
        pairs = zip(runs, file.read_text().splitlines(keepends=True), strict=True)
        write_atomically(file, "".join(line for run, line in pairs if not is_dropped(run)))


def unique(results: Iterable[Result]) -> list[Result]:
    """Return each run once, at its first position. Of two results of the same run, the later one is used."""
    return list({result.run: result for result in results}.values())


def is_results_file(path: Path) -> bool:
    """Return whether a path is a results file (one line per run) rather than a history or a folder."""
    try:
        with path.open() as file:
            first = json.loads(file.readline())
    except OSError, ValueError:
        return False
    return isinstance(first, dict) and "verdict" in first


def lines(file: Path) -> list[Result]:
    """Read a results file. A missing file counts as empty. Raises ReportError."""
    if not file.exists():
        return []
    found = []
    for number, line in enumerate(file.read_text().splitlines(), start=1):
        try:
            raw = json.loads(line)
            series = Series(**{key.name: raw[key.name] for key in fields(Series) if key.name in raw})
            findings = (Finding(checker, "", times, ()) for checker, times in raw.get("found", {}).items())
            found.append(_result(series, raw, raw["verdict"] != "invalid", findings))
        except (ValueError, KeyError, TypeError, AttributeError) as error:
            why = f"{type(error).__name__}: {error}"
            raise ReportError(
                f"{file}, line {number} is not a result ({why}); remove it, or get the file back from git."
            ) from error
    return found


def _line(result: Result) -> str:
    verdict = "invalid" if not result.valid else "failed" if result.findings else "passed"
    wanted = {n: f for n, f in result.figures.items() if n.split(".")[0] in (*GAPS, *CONDITIONS)}
    raw = {
        "began": result.began,
        **asdict(result.series),
        **result.origin.to_json(),
        "cores": result.cores,
        "verdict": verdict,
        "invalid_because": result.invalid_because,
        "found": {found.checker: found.count for found in result.findings},
        "figures": {n: round(f, 3) if math.isfinite(f) else None for n, f in wanted.items()},
        "run": result.run,
        "seed": result.seed,
        "seconds": result.seconds,
    }
    return json.dumps({key: value for key, value in raw.items() if value not in ("", (), {}, None)}) + "\n"


# -- statistics of a series -----------------------------------------------------------------------


@dataclass(frozen=True)
class Distribution:
    """Nearest-rank quantiles of a measurement over `n` runs. Infinity means that the service never recovered."""

    n: int
    median: float
    p95: float
    max: float

    @classmethod
    def of(cls, values: Sequence[float]) -> Distribution:
        """Summarise the values. Raises ValueError if there are none."""
        return cls(len(values), quantile(values, 0.5), quantile(values, 0.95), max(values))

    def __str__(self) -> str:
        if self.n == 1:
            return seconds(self.median)
        median, p95, highest = map(seconds, (self.median, self.p95, self.max))
        return f"{median.removesuffix(' s')} / {p95.removesuffix(' s')} / {highest}"


def seconds(value: float) -> str:
    """Format a duration: `3.3 s`, `0.45 s`, or `never` for infinity."""
    if not math.isfinite(value):
        return "never"
    return f"{value:.2f} s" if value < 1 else f"{value:.1f} s"


def met(target: Objective, measured: Distribution) -> str:
    """Return the strictest level of the target that was met: `aim`, `must` or `missed`."""
    reached = "missed"
    for word, goal in (("must", target.must), ("aim", target.aim)):
        if goal and measured.median <= goal.p50 and measured.p95 <= goal.p95:
            reached = word
    return reached


def _order(figure: str) -> tuple[int, int, str]:
    """Return a sort key that puts downtime first, and the steps of a failover in order, before other `until.*`."""
    kind, _, step = figure.partition(".")
    return (
        GAPS.index(kind) if kind in GAPS else len(GAPS),
        (*STEPS, step).index(step) if kind == "until" else 0,
        figure,
    )


@dataclass(frozen=True)
class Measured:
    """All runs of a series, oldest first. Invalid runs are counted but left out of the statistics."""

    series: Series
    runs: tuple[Result, ...]
    experiment: Experiment | None = None
    """None if no built-in experiment has this name."""

    @cached_property
    def valid(self) -> tuple[Result, ...]:
        """The valid runs."""
        return tuple(run for run in self.runs if run.valid)

    @property
    def n(self) -> int:
        """How many runs are valid."""
        return len(self.valid)

    @property
    def failed(self) -> int:
        """How many valid runs failed."""
        return sum(run.failed for run in self.valid)

    @property
    def passed(self) -> int:
        """How many valid runs passed."""
        return self.n - self.failed

    @property
    def invalid(self) -> Mapping[str, int]:
        """Why runs are invalid, and how often."""
        return Counter(why for run in self.runs if not run.valid for why in run.invalid_because)

    @property
    def broken(self) -> Mapping[str, list[tuple[Result, Finding]]]:
        """The violations that the valid runs found, each with its run, grouped by checker."""
        found = {c: [(r, f) for r in self.valid for f in r.findings if f.checker == c] for c in CHECKERS}
        return {checker: hits for checker, hits in found.items() if hits}

    @cached_property
    def figures(self) -> Mapping[str, Distribution]:
        """The distribution of each measurement, except machine conditions and workloads tied to one instance."""
        names = {n for run in self.valid for n in run.figures if "@" not in n} - set(CONDITIONS)
        return {
            name: Distribution.of([run.figures[name] for run in self.valid if name in run.figures])
            for name in sorted(names, key=_order)
        }

    def worst(self, condition: str) -> float:
        """Return the runs' highest value of one machine condition, or 0 if it was not recorded.

        `condition` is `lateness_p99` (how late the clients started operations), `steal_max` or `busy_mean` (CPU use),
        or `pace` (the CPU time of a fixed loop).
        """
        return max((run.figures.get(condition, 0.0) for run in self.valid or self.runs), default=0.0)

    @property
    def pace(self) -> float:
        """The valid runs' median CPU time of a fixed loop, which shows the machine's speed; 0 if none has it."""
        recorded = [run.figures["pace"] for run in self.valid if "pace" in run.figures]
        return quantile(recorded, 0.5) if recorded else 0.0

    @property
    def days(self) -> str:
        """The date or date range of the runs."""
        first, last = self.runs[0].began[:10], self.runs[-1].began[:10]
        return first if first == last else f"{first} to {last}"


def number(release: str) -> list[int]:
    """Return a release's version as comparable numbers, ignoring a development build's suffix."""
    return [int(part) for part in re.findall(r"\d+", release.partition("+")[0])]


def summarise(results: Iterable[Result], experiments: Mapping[str, Experiment]) -> list[Measured]:
    """Group runs into series. Within an experiment, the newest release comes first, then the newest series.

    The release outranks the date because an old release may be measured again for comparison.
    """
    by_series: dict[Series, list[Result]] = {}
    for result in sorted(results, key=lambda each: (each.began, str(each.path))):
        by_series.setdefault(result.series, []).append(result)
    found = [
        Measured(series, tuple(runs), experiments.get(series.experiment))
        for series, runs in by_series.items()
    ]
    found.sort(key=lambda each: (number(each.series.release), each.runs[-1].began), reverse=True)
    return sorted(found, key=lambda each: (each.series.experiment, each.series.cluster))
