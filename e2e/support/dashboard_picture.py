"""Draws the dashboard for the manual from its JSON file and Prometheus query results, without Grafana."""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Mapping
from itertools import groupby
from pathlib import Path

from matplotlib import rc_context
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.ticker import EngFormatter, FuncFormatter, MaxNLocator

from synth.dashboard import COLUMNS, Json

__all__ = ["draw"]

Series = Mapping[str, list[tuple[float, float]]]
"""Points (minutes since the start, value), keyed by legend."""
COLORS = {"green": "#3f9d55", "orange": "#e8912d", "red": "#d4403f", "blue": "#4a7fd0", "text": "#8a8f98"}
SUFFIXES = {"bytes": "B", "Bps": "B/s", "s": "s", "reqps": "/s", "ops": "/s", "cpm": "/min"}
INCHES, LINE_INCHES = 13, 0.27
STYLE = {"font.size": 8, "axes.spines.top": False, "axes.spines.right": False, "legend.frameon": False}


def draw(dashboard: Json, run_query: Callable[[Json], list[Json]], since: float, file: Path) -> None:
    """Draw all panels into `file`. `run_query` returns a query's result, for a range that starts at `since`."""
    lines = max(panel["gridPos"]["y"] + panel["gridPos"]["h"] for panel in dashboard["panels"])
    with rc_context(STYLE):
        figure = Figure(figsize=(INCHES, lines * LINE_INCHES))
        for panel in dashboard["panels"]:
            x, y, w, h = (panel["gridPos"][key] for key in "xywh")
            is_row, is_stat = panel["type"] == "row", panel["type"] == "stat"
            title = {"size": 13 if is_row else 9, "weight": "bold"}
            figure.text((x + 0.15) / COLUMNS, 1 - (y + 0.8) / lines, panel["title"], title)
            if is_row:
                continue
            left, below = (0.15, 0.6) if is_stat else (1.4, 1.1)
            place = (x + left) / COLUMNS, 1 - (y + h - below) / lines
            axes = figure.add_axes((*place, (w - left - 0.15) / COLUMNS, (h - below - 1.2) / lines))
            config = panel["fieldConfig"]["defaults"] | panel["options"]
            KINDS[panel["type"]](axes, _series(panel, run_query, since), config)
        figure.savefig(file, dpi=100)


def _series(panel: Json, run_query: Callable[[Json], list[Json]], since: float) -> Series:
    return {
        re.sub(r"{{(\w+)}}", r"{\1}", query["legendFormat"]).format_map(one["metric"]): [
            ((at - since) / 60, float(value)) for at, value in one.get("values") or [one["value"]]
        ]
        for query in panel["targets"]
        for one in run_query(query)
    }


def _text(value: float, unit: str) -> str:
    if unit == "percentunit":
        return f"{value * 100:.3g} %"
    if unit == "s" and value >= 60:
        return f"{value / 60:.0f} min"
    if unit != "s" and value < 1:
        return f"{value:.3g} {SUFFIXES.get(unit, '')}"
    return str(EngFormatter(SUFFIXES.get(unit, ""))(float(f"{value:.3g}")))


def _text_and_color(value: float | None, config: Json) -> tuple[str, str]:
    """Return a value's text and color, according to the panel's mappings and thresholds."""
    for mapping in config["mappings"]:
        options = mapping["options"]
        if word := options.get("result" if value is None else f"{value:g}"):
            return word["text"], COLORS[word["color"]]
    assert value is not None
    reached = [
        step["color"] for step in config["thresholds"]["steps"] if value >= (step["value"] or -math.inf)
    ]
    return _text(value, config["unit"]), COLORS[reached[-1]]


def _stat(axes: Axes, series: Series, config: Json) -> None:
    name, value = next(((name, points[-1][1]) for name, points in series.items()), ("", None))
    text, color = _text_and_color(value, config)
    axes.set(facecolor=color, xticks=[], yticks=[])
    axes.spines[:].set_visible(False)
    axes.text(
        0.5,
        0.45,
        name if config["textMode"] == "name" else text,
        ha="center",
        va="center",
        size=17,
        color="w",
    )


def _bars(axes: Axes, series: Series, config: Json) -> None:
    values = [points[-1][1] for points in series.values()]
    shown = [_text_and_color(value, config) for value in values]
    bars = axes.barh(list(series), values, color=[color for _, color in shown])
    axes.bar_label(bars, [text for text, _ in shown], padding=3)
    axes.set(xticks=[], xmargin=0.2)
    axes.invert_yaxis()


def _states(axes: Axes, series: Series, config: Json) -> None:
    for row, points in enumerate(series.values()):
        step = points[1][0] - points[0][0]
        for value, same in groupby(points, lambda point: point[1]):
            times, (text, color) = [at for at, _ in same], _text_and_color(value, config)
            bars = axes.barh(row, times[-1] - times[0] + step, left=times[0], color=color)
            axes.bar_label(bars, [text * (len(times) > len(points) / 6)], label_type="center", color="w")
    axes.set_yticks(range(len(series)), list(series))
    axes.invert_yaxis()


def _lines(axes: Axes, series: Series, config: Json) -> None:
    for name, points in series.items():
        axes.plot(*zip(*points, strict=True), label=name, linewidth=1.2)
    is_flat = not any(value > 0 for points in series.values() for _, value in points)
    axes.set_ylim(0, 1 if is_flat else axes.get_ylim()[1] * 1.35)
    axes.yaxis.set_major_locator(MaxNLocator(4))
    axes.yaxis.set_major_formatter(FuncFormatter(lambda value, _: _text(value, config["unit"])))
    axes.legend(loc="upper left", ncols=3, fontsize=6, borderaxespad=0, columnspacing=1)


KINDS = {"stat": _stat, "bargauge": _bars, "state-timeline": _states, "timeseries": _lines}
