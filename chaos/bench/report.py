"""Writes the benchmark's tables and chart: below build/, and with --publish into the manual and the README."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from kube_flask.chaos.bench import chart, records, tables
from kube_flask.chaos.bench.plan import HEADLINE, HEADLINE_RUNS
from kube_flask.chaos.bench.records import Record
from kube_flask.chaos.files import write_atomically
from kube_flask.chaos.report.results import ReportError, number

PAGE, CHART = "benchmark.md", "benchmark.svg"
PUBLISHED, MANUAL = Path("results", "bench.jsonl"), Path("docs", "how-to", PAGE)
BEGIN, END = "<!-- bench:begin -->", "<!-- bench:end -->"
NOTHING = "No benchmark run is recorded; run `make bench`."
SECTIONS = {
    "Until the last client works again": (tables.recovery, tables.node_return),
    "Until the first write succeeds": (tables.downtime,),
    "Cost in CPU, memory and throughput": (
        tables.idle,
        tables.throughput,
        tables.pgpool_cpu,
        tables.other_cpu,
    ),
    "With more data": (tables.size,),
}
"""The page's headings, each with its tables."""


def _section(heading: str, *parts: str) -> str:
    """Return the parts under a heading, or nothing if all are empty."""
    return "\n\n".join([f"### {heading}", *filter(None, parts)]) + "\n\n" if any(parts) else ""


def page(shown: Sequence[Record]) -> str:
    """Return all tables, where Patroni is better, and the conditions."""
    better = "\n".join(f"- {one}" for one in tables.patroni_is_better(shown))
    sections = [
        *(_section(heading, *(make(shown) for make in makers)) for heading, makers in SECTIONS.items()),
        _section("Where Patroni is better", better),
        _section("Releases and machines", tables.conditions(shown)),
    ]
    return "".join(sections).removesuffix("\n")


def manual(published: Sequence[Record]) -> str:
    """Return the manual's results: the comparison of processors, if there are several, and the newest runs."""
    series = series_by_processor(published)
    compared = ""
    if len(series) > 1:
        runs = [one for own in series for one in own]
        note = f"Each column is the newest complete series on that processor; {_losses(runs)}"
        compared = _section("On each processor", tables.by_processor(series), note)
    return compared + page(records.to_publish(published))


def _complete_series(published: Sequence[Record]) -> list[Record]:
    """Return the runs of the newest release that has enough runs in every cell of the README's table, or none."""
    runs = [one for one in published if one.case in HEADLINE.get(one.stage, ()) and one.setup.code]
    for release in sorted({one.setup.release for one in runs}, key=number, reverse=True):
        shown = records.to_publish([one for one in runs if one.setup.release == release])
        cells = (cell for *_, row in tables.headline_figures(shown) for cell in row)
        if all(len(cell.times) >= HEADLINE_RUNS for cell in cells):
            return shown
    return []


def series_by_processor(published: Sequence[Record]) -> list[list[Record]]:
    """Return the newest complete series of each processor that has one."""
    processors = sorted({one.setup.processor for one in published})
    own = ([one for one in published if one.setup.processor == name] for name in processors)
    return list(filter(None, map(_complete_series, own)))


def quoted(published: Sequence[Record]) -> list[Record]:
    """Return the runs of the README's table: the newest complete series.

    Until a release has one, these are the newest runs without a code hash.
    """
    unchecked = [one for one in published if one.case in HEADLINE.get(one.stage, ()) and not one.setup.code]
    return _complete_series(published) or records.current(unchecked)


def _losses(shown: Sequence[Record]) -> str:
    lost = sum(one.figures.get("lost") or 0 for one in shown)
    return f"lost writes: {lost:.0f}.{tables.failures(shown)}"


def headline(published: Sequence[Record]) -> str:
    """Return the README's table, below the release and the processor that it was measured on."""
    shown = quoted(published)
    origin = tables.origin_of(shown, with_commits=False)
    return (
        f"Default settings, measured with kind on {origin}; {_losses(shown)}\n\n{tables.summary(shown)}\n\n"
        f"[The benchmark's page]({MANUAL.as_posix()}) has the method, all figures, and where Patroni is better.\n"
    )


def write(shown: Sequence[Record], folder: Path) -> str:
    """Write the page and the chart into a folder, and return the page. Raises ReportError without records."""
    if not shown:
        raise ReportError(NOTHING)
    text = page(shown)
    (folder / PAGE).write_text(text)
    if compared := tables.comparisons(shown):
        (folder / CHART).write_text(chart.draw(compared))
    return text


def publish(new: Sequence[Record], root: Path) -> None:
    """Add runs to the committed records, and regenerate the manual and README.

    Raises ReportError, before anything is written, if there are no runs or a page lacks its markers.
    """
    known = records.read(root / PUBLISHED)
    merged = known + [one for one in new if one not in known]
    if not (shown := records.to_publish(merged)):
        raise ReportError(NOTHING)
    texts = {root / MANUAL: between_markers(root / MANUAL, manual(merged))}
    if tables.summary(quoted(merged)):
        texts[root / "README.md"] = between_markers(root / "README.md", headline(merged))
    if compared := tables.comparisons(shown):
        texts[root / "docs" / "images" / CHART] = chart.draw(compared)
    records.add(root / PUBLISHED, new)
    for path, text in texts.items():
        write_atomically(path, text)


def between_markers(path: Path, new: str) -> str:
    """Return a page with new text between its markers. Raises ReportError if it lacks them."""
    before, begin, rest = (path.read_text() if path.exists() else "").partition(BEGIN)
    _, end, after = rest.partition(END)
    if not (begin and end):
        raise ReportError(f"{path} must hold {BEGIN} and after it {END}; the results go between them.")
    return f"{before}{BEGIN}\n{new}{END}{after}"
