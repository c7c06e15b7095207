"""Writes the benchmark's tables and chart: below build/, and with --publish into the manual and the README."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from chaos.bench import chart, records, tables
from chaos.bench.plan import DOWNTIME, RECOVERY
from chaos.bench.records import Record
from chaos.report.results import ReportError, number

PAGE, CHART = "benchmark.md", "benchmark.svg"
PUBLISHED, MANUAL = Path("results", "bench.jsonl"), Path("docs", "how-to", PAGE)
BEGIN, END = "<!-- bench:begin -->", "<!-- bench:end -->"
NOTHING = "No benchmark run is recorded; run `make bench`."


def page(shown: Sequence[Record]) -> str:
    """Return all tables, the conditions, and where Patroni is better."""
    better = tables.patroni_is_better(shown)
    parts = [
        *(
            make(shown)
            for make in (
                tables.recovery,
                tables.downtime,
                tables.targets,
                tables.idle,
                tables.throughput,
                tables.size,
            )
        ),
        f"**Patroni is better in:** {'; '.join(better)}." if better else "",
        tables.conditions(shown),
    ]
    return "\n\n".join(filter(None, parts)) + "\n"


def headline(shown: Sequence[Record]) -> str:
    """Return the README's table."""
    of_faults = [one for one in shown if one.stage in (RECOVERY, DOWNTIME)]
    lost = sum(one.figures.get("lost") or 0 for one in of_faults)
    machines = " and ".join(dict.fromkeys(one.setup.processor for one in of_faults))
    more = f"[Method, all figures, and where Patroni is better]({MANUAL.as_posix()})."
    return f"{tables.summary(shown)}\n\nMeasured on kind ({machines}); lost writes: {lost:.0f}. {more}\n"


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
    """Add runs to the committed records, keep each case's newest release, and regenerate the manual and README.

    Raises ReportError, before anything is written, if there are no runs or a page lacks its markers.
    """
    known = records.read(root / PUBLISHED)
    merged = known + [one for one in new if one not in known]
    by_release = sorted(merged, key=lambda one: number(one.setup.release))
    newest = {(one.stage, one.case): one.setup.release for one in by_release}
    kept = [one for one in merged if one.setup.release == newest[one.stage, one.case]]
    if not (shown := records.current(kept)):
        raise ReportError(NOTHING)
    texts = {root / MANUAL: _between_markers(root / MANUAL, page(shown))}
    if compared := tables.comparisons(shown):
        texts[root / "README.md"] = _between_markers(root / "README.md", headline(shown))
        texts[root / "docs" / "images" / CHART] = chart.draw(compared)
    records.write(root / PUBLISHED, kept)
    for path, text in texts.items():
        path.write_text(text)


def _between_markers(path: Path, new: str) -> str:
    before, begin, rest = (path.read_text() if path.exists() else "").partition(BEGIN)
    _, end, after = rest.partition(END)
    if not (begin and end):
        raise ReportError(f"{path} must hold {BEGIN} and after it {END}; the results go between them.")
    return f"{before}{BEGIN}\n{new}{END}{after}"
