"""`kube-flask chaos report`: write the HTML and JSON report, and with --publish the committed result pages.

The figures in docs/reference/results.md come from results/results.jsonl only.

A series is a set of runs of one experiment under the same conditions. A history is the log of all events of one run.
"""

from __future__ import annotations

import argparse
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

from pydantic.dataclasses import dataclass

from kube_flask.chaos.checkers.gaps import STEPS
from kube_flask.chaos.experiment import Experiment, load, names
from kube_flask.chaos.files import write_atomically
from kube_flask.chaos.origin import measured_on
from kube_flask.chaos.report import html
from kube_flask.chaos.report.html import TEMPLATES, as_json, chosen, pictures, render, typical
from kube_flask.chaos.report.results import (
    MIN_RUNS_FOR_P95,
    Measured,
    Result,
    add,
    drop,
    histories,
    is_results_file,
    lines,
    number,
    result_of,
    seconds,
    summarise,
    unique,
)
from kube_flask.chaos.yaml_file import read_yaml

BUILD, LINES = Path("build", "chaos"), Path("results", "results.jsonl")
"""The folder of recorded runs and the committed results file, relative to the repository."""
FILE = Path(__file__).parent / "promises.yaml"
PUBLISHED_TARGET = "kind"
"""The only target whose results are published."""
BASELINE = "bitnami"
"""The timing profile that imitates the Bitnami chart. It is measured only for comparison and never listed."""
PICTURED = "pod-lost"
"""The experiment whose median run is drawn in docs/images/failover.svg."""
COMMANDS = {
    "saturated": "kube-flask chaos saturated",
    "soak": "kube-flask chaos soak",
    "single-faults": "kube-flask chaos soak --single",
}
"""The commands of the experiments that are not started with `chaos run`."""
MIN_RUNS_FOR_MEDIAN = 5
"""The fewest runs for which a median is worth publishing."""


@dataclass(frozen=True)
class Promise:
    """A guarantee on the results page, verified by an experiment or by tests."""

    experiment: str = ""
    promise: str = ""
    """The guarantee's text. Empty for an experiment, whose file has it."""
    tests: tuple[str, ...] = ()
    release: str = ""
    measured: str = ""
    """What the tests measured in `release`, copied by hand from results/e2e-full.json."""


def known() -> list[Promise]:
    """Load the promises of chaos/report/promises.yaml, in order."""
    return [Promise(**raw) for raw in read_yaml(FILE)]


def by_release(results: Iterable[Result], experiments: Mapping[str, Experiment]) -> list[Measured]:
    """Group runs into series that continue across the commits of a release, so that a fix voids no run.

    Runs without a code hash stay apart, because their cluster may have had other settings.
    """
    pooled = (replace(run, series=replace(run.series, code=run.series.code and "any")) for run in results)
    return summarise(pooled, experiments)


def newest(measured: Sequence[Measured]) -> dict[str, Measured]:
    """Return the series to publish for each experiment: one on kind, of the newest release that has any.

    A series with default settings comes first, and of those the largest.
    """

    def rank(each: Measured) -> tuple[list[int], int]:
        return number(each.series.release), each.n if each.series.code else 0

    found: dict[str, Measured] = {}
    for each in sorted(measured, key=rank, reverse=True):
        if each.series.cluster == PUBLISHED_TARGET and each.series.profile != BASELINE and each.n:
            found.setdefault(each.series.experiment, each)
    return found


def _passed_runs(measured: Measured) -> str:
    """Format how many runs passed. If any failed, use bold and name the checkers. Invalid runs follow."""
    text = f"{measured.passed} of {measured.n}"
    if measured.failed:
        text = f"**{text}** ({', '.join(measured.broken)})"
    if invalid := [run for run in measured.runs if not run.valid]:
        checkers = ", ".join(sorted({found.checker for run in invalid for found in run.findings}))
        text += f"; {len(invalid)} invalid or unfinished" + (f" (**{checkers}**)" if checkers else "")
    return text


def _measured_on(measured: Measured) -> str:
    return measured_on(measured.series.release, (run.origin for run in measured.runs))


TEMPLATE_VARIABLES = {
    "sql": "write_gap.pgpool",
    "http": "write_gap.todos",
    "measured_on": _measured_on,
    "seconds": seconds,
}


def _command(promise: Promise) -> str:
    if not promise.experiment:
        return f"pytest {' '.join(promise.tests)}"
    run = f"kube-flask chaos run {promise.experiment} --repeats {MIN_RUNS_FOR_P95}"
    return COMMANDS.get(promise.experiment, run)


def page(
    results: Sequence[Result], promises: Sequence[Promise], experiments: Mapping[str, Experiment]
) -> str:
    """Render docs/reference/results.md."""
    found = newest(by_release(results, experiments))
    shown = {one.experiment: found[one.experiment] for one in promises if one.experiment in found}
    failovers = [
        each
        for name, each in shown.items()
        if each.n >= MIN_RUNS_FOR_MEDIAN and "until.promoted" in each.figures and name not in COMMANDS
    ]

    def words(promise: Promise) -> str:
        experiment = experiments.get(promise.experiment)
        return promise.promise or (experiment.promise if experiment else promise.experiment)

    return TEMPLATES.get_template("results.md.j2").render(
        promises=promises,
        shown=shown,
        unmeasured=[one.experiment for one in promises if one.experiment and one.experiment not in shown],
        failovers=failovers,
        steps=STEPS,
        own=PUBLISHED_TARGET,
        words=words,
        pictured=PICTURED in shown,
        command=_command,
        kept=_passed_runs,
        **TEMPLATE_VARIABLES,
    )


# -- the command -----------------------------------------------------------------------------------


def report(root: Path, args: argparse.Namespace) -> int:
    """Write the report. Return 1 if a newest series has a failed run. Raises ReportError if there are no runs."""
    here = root / BUILD
    experiments = {name: load(name) for name in names()}
    results = _load(args, here)
    measured = summarise(results, experiments)
    out = args.out or here / "report"
    if results:
        write(measured, experiments, out)
    if args.publish:
        # A run whose history was deleted still has its line in the local results file.
        recorded = [] if args.histories else lines(here / LINES.name)
        publish([*recorded, *results], experiments, root)
    if not results:
        return 0
    runs = sum(each.n for each in measured)
    failed = [each for each in html.newest(measured) if each.failed]
    print(f"{len(measured)} series, {runs} valid runs, {len(results) - runs} invalid ones.")
    print(f"{len(failed)} with failed runs: {out / 'report.html'}")
    return 1 if failed else 0


def _load(args: argparse.Namespace, default: Path) -> list[Result]:
    """Return the runs in the histories and results files that were named, or else in the default folder."""
    # --publish needs no history: it can write the pages from the results files alone.
    if not args.histories and args.publish and not any(default.rglob("*.verdict.json")):
        return []
    paths = args.histories or [default]
    files = [path for path in paths if is_results_file(path)]
    others = [path for path in paths if path not in files]
    judged = [result_of(path, args.again) for path in histories(others)] if others else []
    known = {result.run for result in judged}
    return [*unique(run for file in files for run in lines(file) if run.run not in known), *judged]


def write(measured: Sequence[Measured], experiments: Mapping[str, Experiment], folder: Path) -> None:
    """Write report.html and report.json. Raises ReportError when a history cannot be drawn."""
    drawn = {
        each.series: list(pictures(chosen(_with_histories(each)), f"timeline-{number}"))
        for number, each in enumerate(html.newest(measured))
    }
    run = {each.series.experiment for each in measured}
    ours = any(each.series.cluster == PUBLISHED_TARGET for each in measured)
    idle = [name for name in experiments if name not in run and name != "command"] if ours else []
    made = datetime.now(UTC).date().isoformat()
    folder.mkdir(parents=True, exist_ok=True)
    write_atomically(folder / "report.html", render(measured, idle, drawn, made))
    write_atomically(folder / "report.json", as_json(measured, made))


def publish(results: Sequence[Result], experiments: Mapping[str, Experiment], root: Path) -> None:
    """Add new runs on kind to the committed results file, and regenerate the pages from that file."""
    add((each for each in results if each.series.cluster == PUBLISHED_TARGET), root / LINES)
    _drop_replaced(root / LINES)
    write_atomically(
        root / "docs" / "reference" / "results.md", page(lines(root / LINES), known(), experiments)
    )
    for each in html.newest(summarise(results, experiments)):
        pictured = (each.series.experiment, each.series.cluster) == (PICTURED, PUBLISHED_TARGET)
        if pictured and (run := typical(_with_histories(each))):
            [picture] = pictures([("typical", run)], "failover", most=1, alone=True)
            write_atomically(root / "docs" / "images" / "failover.svg", picture.svg)


def _drop_replaced(file: Path) -> None:
    """Remove each experiment's runs of releases before the published one. Git history keeps them."""
    published = {
        name: number(one.series.release) for name, one in newest(by_release(lines(file), {})).items()
    }
    drop(file, lambda run: number(run.series.release) < published.get(run.series.experiment, []))


def _with_histories(measured: Measured) -> Measured:
    """Return the series with only those runs that can be drawn."""
    return replace(measured, runs=tuple(run for run in measured.runs if run.has_history))
