"""Draws the write downtime of both platforms: a bar for each median, and a dot for each run."""

from __future__ import annotations

import io
import math
import statistics
from collections.abc import Sequence

import matplotlib.style
from matplotlib.figure import Figure

from kube_flask.chaos.bench.plan import FAULTS, OURS, PATRONI
from kube_flask.chaos.bench.tables import Comparison, seconds
from kube_flask.chaos.report.timeline import STYLE

BAR = 0.38
COLOURS = {OURS: "#56B4E9", PATRONI: "#E69F00"}
"""From the colour-blind-safe Okabe-Ito palette."""


def draw(comparisons: Sequence[Comparison]) -> str:
    """Return the chart as an SVG document. The axis is linear and starts at 0, so that lengths can be compared."""
    finite = [time for one in comparisons for time in (*one.ours, *one.patroni) if math.isfinite(time)]
    longest = max(finite, default=1.0)
    with matplotlib.style.context([STYLE, {"font.size": 10, "legend.fontsize": 10}], after_reset=True):
        figure = Figure(figsize=(8, 1.1 + 0.6 * len(comparisons)), layout="constrained")
        axes = figure.add_subplot()
        for row, one in enumerate(comparisons):
            for who, times, y in ((OURS, one.ours, row - BAR / 2), (PATRONI, one.patroni, row + BAR / 2)):
                median, drawn = statistics.median(times), [min(time, longest) for time in times]
                axes.barh(y, min(median, longest), BAR, color=COLOURS[who], label=None if row else who)
                axes.plot(drawn, [y] * len(drawn), ".", color="#222222", markersize=3)
                axes.text(max(drawn) + longest / 80, y, f"median {seconds(median)}", va="center", fontsize=9)
        axes.set_yticks(range(len(comparisons)), [FAULTS[one.fault] for one in comparisons])
        axes.invert_yaxis()
        axes.set_xlim(0, 1.22 * longest)
        axes.set_xlabel("write downtime in seconds (bars: medians; dots: runs)")
        figure.legend(loc="outside upper center", ncols=2)
        svg = io.StringIO()
        figure.savefig(svg, format="svg", metadata={"Date": None, "Creator": None})
    return svg.getvalue()
