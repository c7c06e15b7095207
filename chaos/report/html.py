"""Renders report.html, with a table of all series and timelines of their faults, and report.json.

A series is a set of runs of one experiment under the same conditions. A history is the log of all events of one run.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

from jinja2 import Environment, FileSystemLoader, StrictUndefined

from kube_flask.chaos.history import stream
from kube_flask.chaos.report.results import (
    CONDITIONS,
    MIN_RUNS_FOR_P95,
    Distribution,
    Measured,
    ReportError,
    Result,
    Series,
    met,
    seconds,
)
from kube_flask.chaos.report.timeline import Scene, draw, scenes

FAILING = 3
"""How many of a series' newest failed runs are drawn."""
SCENES = 3
"""How many faults of one history are drawn. Those with the longest downtime are chosen."""
TYPICAL_FIGURE = "write_gap.pgpool"

FORMAT = 1
"""Version of report.json."""
OF_RUN = ("began", "valid", "invalid_because", "findings", "figures", "origin")
TEMPLATES = Environment(
    loader=FileSystemLoader(Path(__file__).parent / "templates"),
    undefined=StrictUndefined,
    autoescape=lambda name: bool(name and name.endswith(".html.j2")),
    keep_trailing_newline=True,
)


@dataclass(frozen=True)
class Picture:
    """The timeline of one fault, and why its run was chosen."""

    why: str
    scene: Scene
    svg: str
    history: Path


def chosen(measured: Measured) -> list[tuple[str, Result]]:
    """Choose the runs to draw, each with a reason: the newest failed ones, the slowest and the newest.

    If no run is valid, choose the newest, because its timeline may show the cause.
    """
    valid = measured.valid
    wanted = [("a failed run", run) for run in reversed(valid) if run.failed][:FAILING]
    if valid:
        wanted += [
            ("the slowest run", max(valid, key=lambda run: run.longest)),
            ("the newest run", valid[-1]),
        ]
    elif measured.runs:
        wanted = [("the newest run, which is invalid", measured.runs[-1])]
    once = {run.path: run for _, run in wanted}.values()
    return [(" and ".join(why for why, run in wanted if run.path == this.path), this) for this in once]


def typical(measured: Measured) -> Result | None:
    """Return the valid run with the median write downtime through pgpool, or None if there is none."""
    if TYPICAL_FIGURE not in measured.figures:
        return None
    median = measured.figures[TYPICAL_FIGURE].median
    return [run for run in measured.valid if run.figures.get(TYPICAL_FIGURE) == median][-1]


def pictures(
    wanted: Sequence[tuple[str, Result]], prefix: str, most: int = SCENES, alone: bool = False
) -> Iterator[Picture]:
    """Draw up to `most` faults of each run. With `alone`, each image also lists the logged decisions.

    Raises ReportError for an unreadable history.
    """
    for number, (why, run) in enumerate(wanted):
        try:
            found = scenes(stream(run.path))
        except (OSError, ValueError) as error:
            raise ReportError(f"{run.path} cannot be drawn: {error}") from error
        slowest = sorted(found, key=lambda scene: -scene.longest)[:most]
        for order, scene in enumerate(sorted(slowest, key=found.index)):
            svg = draw(scene, f"{prefix}-{number}-{order}", listed=alone)
            yield Picture(why, scene, svg, run.path)


def newest(measured: Sequence[Measured]) -> list[Measured]:
    """Of the series that differ only in their release, return just the newest."""
    found: dict[Series, Measured] = {}
    for each in measured:
        found.setdefault(replace(each.series, release=""), each)
    return list(found.values())


def render(
    measured: Sequence[Measured], idle: Sequence[str], pictures: Mapping[Series, Sequence[Picture]], made: str
) -> str:
    """Render the HTML page, with failed series first. `idle` lists the experiments that were never run."""
    now = newest(measured)
    ordered = sorted(now, key=lambda each: (not each.failed, not each.n))
    return TEMPLATES.get_template("report.html.j2").render(
        made=made,
        shown=ordered,
        older=[each for each in measured if each not in now],
        idle=idle,
        pictures=pictures,
        rows=_rows,
        seconds=seconds,
        enough=MIN_RUNS_FOR_P95,
    )


def _rows(measured: Measured) -> list[tuple[str, Distribution, str]]:
    """Return the table rows for downtime, the sums of the waits and the time to redundancy, each with its target."""
    targets = measured.experiment.targets if measured.experiment else {}
    wanted = ("write_gap", "read_gap", "write_wait", "read_wait", "redundancy")
    found = []
    for name, each in measured.figures.items():
        if name.startswith(wanted):
            target = targets.get(name)
            reached = "missed" if target and met(target, each) == "missed" else "met"
            cell = f"{target.must.p50:g} / {target.must.p95:g} s: {reached}" if target else ""
            found.append((name, each, cell))
    return found


def as_json(measured: Sequence[Measured], made: str) -> str:
    """Render report.json with all series, runs and measurements, one measurement per line."""
    now = newest(measured)
    raw = {
        "format": FORMAT,
        "made": made,
        "measured": [_series(each) for each in now],
        "older": [_series(each) for each in measured if each not in now],
    }
    # JSON has no infinity, so null stands for downtime that never ended.
    plain = json.loads(
        json.dumps(raw, default=str),
        parse_constant=lambda _: None,
        parse_float=lambda text: round(float(text), 3),
    )
    # Put each innermost object or list on one line. This is safe because JSON strings contain no raw line breaks.
    innermost = r"(?<=[\[{])[^\[\]{}]*(?=[\]}])"
    text = json.dumps(plain, indent=1)
    return re.sub(innermost, lambda match: re.sub(r"\s*\n\s*", " ", match[0]).strip(), text) + "\n"


def _series(each: Measured) -> dict[str, Any]:
    experiment, series = each.experiment, each.series
    targets = experiment.targets if experiment else {}
    return {
        "experiment": series.experiment,
        "target": series.cluster,
        "promise": experiment.promise if experiment else "",
        "version": series.release,
        "command": series.command,
        "n": each.n,
        "failed": each.failed,
        "invalid": len(each.runs) - each.n,
        "invalid_because": each.invalid,
        "broken": [
            {
                "checker": checker,
                "runs": len(hits),
                "count": sum(found.count for _, found in hits),
                "what": hits[-1][1].what,
                "example": next(iter(hits[-1][1].examples), ""),
                "history": hits[-1][0].path,
            }
            for checker, hits in each.broken.items()
        ],
        "figures": {name: asdict(figure) for name, figure in each.figures.items()},
        "goals": [
            {
                "figure": name,
                "must": [target.must.p50, target.must.p95],
                "aim": [target.aim.p50, target.aim.p95] if target.aim else None,
                "met": met(target, each.figures[name]) if name in each.figures else "",
            }
            for name, target in targets.items()
        ],
        "conditions": {
            "cores": each.runs[-1].cores,
            "profile": series.profile,
            "members": series.members,
            "sync_standbys": series.sync_standbys,
            "durability": series.durability,
            "first": each.runs[0].began[:10],
            "last": each.runs[-1].began[:10],
            "share": series.clients,
            **{name: each.worst(name) for name in CONDITIONS},
        },
        "runs": [{"history": run.path, **{key: asdict(run)[key] for key in OF_RUN}} for run in each.runs],
    }
