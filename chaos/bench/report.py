"""Writes the benchmark's tables and chart: below build/, and with --publish into the manual and the README."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from chaos.bench import chart, records, tables
from chaos.bench.plan import HEADLINE, HEADLINE_RUNS
from chaos.bench.records import Record
from chaos.files import write_atomically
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
                tables.idle,
                tables.throughput,
                tables.pgpool_cpu,
                tables.other_cpu,
                tables.size,
            )
        ),
        f"**Patroni is better in:** {'; '.join(better)}." if better else "",
        tables.conditions(shown),
    ]
    return "\n\n".join(filter(None, parts)) + "\n"


def quoted(published: Sequence[Record]) -> list[Record]:
    """Return the runs of the README's table: those of the newest release that has enough runs in every cell.

    Until a release has them, these are the newest runs without a code hash.
    """
    runs = [one for one in published if one.case in HEADLINE.get(one.stage, ())]
    for release in sorted({one.setup.release for one in runs}, key=number, reverse=True):
        shown = records.to_publish([one for one in runs if one.setup.code and one.setup.release == release])
        cells = (cell for *_, row in tables.headline_figures(shown) for cell in row)
        if all(len(cell.times) >= HEADLINE_RUNS for cell in cells):
            return shown
    return records.current([one for one in runs if not one.setup.code])


def headline(published: Sequence[Record]) -> str:
    """Return the README's table, and what it was measured on."""
    shown = quoted(published)
    lost = sum(one.figures.get("lost") or 0 for one in shown)
    more = f"[Method, all figures, and where Patroni is better]({MANUAL.as_posix()})."
    measured = f"Measured on {tables.origin_of(shown)}, with kind; lost writes: {lost:.0f}."
    return f"{tables.summary(shown)}\n\n{measured}{tables.failures(shown)} {more}\n"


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
    texts = {root / MANUAL: between_markers(root / MANUAL, page(shown))}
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
