"""Draws the timeline of a fault: client operations, downtime, each instance's role, and logged decisions.

Operations are dots in the upper chart, and everything else is a lane below it. Times are seconds since the first
injection.
"""

from __future__ import annotations

import io
import math
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise
from pathlib import Path
from typing import TYPE_CHECKING, Any
from xml.sax.saxutils import quoteattr

from kube_flask.chaos.checkers.gaps import by_workload, silences
from kube_flask.chaos.checkers.history_index import presences
from kube_flask.chaos.events import Decision, Event, FaultMark, Health, Operation, PoolView, Read, Sample

if TYPE_CHECKING:
    from matplotlib.axes import Axes
    from matplotlib.figure import Figure

BEFORE_S, AFTER_S, LONGEST_S = 5.0, 3.0, 120.0
"""Seconds shown before the injection, after the recovery, and at most after the injection, to fit the page."""
SAMPLE_S, VIEW_S = 1.5, 4.0
"""Seconds for which the chart shows an instance's sample and a pgpool's view of its backends.

The second is longer because an unresponsive pgpool is polled only that often.
"""
PROBE = "probe@"

# The colour-blind-safe Okabe-Ito palette. Each outcome also has its own marker shape.
DOTS = {
    "ok": ("acknowledged", "#0072B2", "o", 6),
    "absent": ("read missed an acknowledged write", "#E69F00", "D", 14),
    "unknown": ("unknown", "#111111", "^", 16),
    "fail": ("failed", "#D55E00", "x", 14),
}
FILLS = {
    "fault": "#d9707a",
    "recovery": "#f2cdd1",
    "pause": "#f0dd9e",
    "primary": "#7fb0d0",
    "standby": "#dbe9f3",
    "lagging": "#f4f7fa",
    "silent": "#dcdcdc",
    "pool": "#cfe8d5",
}
WIDTH_IN, LEFT_IN, DOTS_IN, LANE_IN, LINE_IN, EDGE_IN = 11.4, 1.9, 2.4, 0.235, 0.145, 0.45
LETTER_IN = 0.071
"""The mean width of a character in a lane, in inches."""
RASTERISE_ABOVE = 2500
"""Above this many dots they are drawn as a bitmap, or the SVG would grow to megabytes."""
LISTED, LETTERS = 40, 104
"""Limits for the decisions listed below a standalone image: LISTED lines of at most 2 * LETTERS characters."""


@dataclass(frozen=True)
class Span:
    """A state that held from `begin` to `end`. `texts` are alternative labels, longest first."""

    begin: float
    end: float
    kind: str
    texts: tuple[str, ...] = ()


@dataclass(frozen=True)
class Lane:
    """One row of the chart: a fault, a workload's downtime, an instance or a pgpool pod."""

    name: str
    spans: tuple[Span, ...]
    ticks: tuple[float, ...] = ()
    """Times of acknowledged writes on the connection that was opened to this instance before the fault."""


@dataclass(frozen=True)
class Scene:
    """The data of one timeline chart."""

    title: str
    """The faults, such as `pod-lost on postgres-0`."""
    end: float
    dots: tuple[tuple[float, float, str], ...]
    """For each operation: its scheduled start, its latency and its key in DOTS."""
    lanes: tuple[Lane, ...]
    notes: tuple[Note, ...]
    longest: float
    """The longest downtime of any workload, in seconds."""


# -- selecting the data ---------------------------------------------------------------------------


def scenes(events: Iterable[Event]) -> list[Scene]:
    """Return one scene per group of overlapping faults, in order. Without faults, return one of the run's start."""
    history = sorted(events, key=_at)
    operations = [event for event in history if isinstance(event, Operation | Read)]
    ends = max((op.completed for op in operations), default=0.0)
    groups = _overlapping([event for event in history if isinstance(event, FaultMark)])
    if not groups:
        start = operations[0].intended + BEFORE_S if operations else 0.0
        return [_scene(history, [], start, ends)] if operations else []
    untils = [later[0].at for _, later in pairwise(groups)] + [max(ends, groups[-1][-1].at)]
    return [_scene(history, marks, marks[0].at, until) for marks, until in zip(groups, untils, strict=True)]


def _at(event: Event) -> float:
    return event.intended if isinstance(event, Operation | Read) else event.at


def _since[E: Event](zero: float, event: E) -> E:
    """Return a copy of an event with its times relative to `zero`."""
    names = ("intended", "sent", "completed") if isinstance(event, Operation | Read) else ("at",)
    times: dict[str, Any] = {name: getattr(event, name) - zero for name in names}
    return replace(event, **times)


def _overlapping(marks: Iterable[FaultMark]) -> list[list[FaultMark]]:
    """Group the injections and heals of faults that overlap. A heal without an injection is dropped."""
    found: list[list[FaultMark]] = []
    under_way: list[tuple[str, str]] = []
    for mark in marks:
        key = (mark.name, mark.on)
        if mark.action == "inject":
            if not under_way:
                found.append([])
            under_way.append(key)
            found[-1].append(mark)
        elif key in under_way:
            under_way.remove(key)
            found[-1].append(mark)
    return found


def _scene(history: Sequence[Event], marks: Sequence[FaultMark], zero: float, until: float) -> Scene:
    near = [_since(zero, event) for event in history if zero - BEFORE_S <= _at(event) <= until]
    marks, until = [_since(zero, mark) for mark in marks], until - zero
    operations = [event for event in near if isinstance(event, Operation | Read)]
    healths = [event for event in near if isinstance(event, Health)]
    lanes = [*_fault_lanes(marks, healths, until), *_pause_lanes(operations, marks, until)]
    longest = max((s.end - s.begin for lane in lanes for s in lane.spans if s.kind == "pause"), default=0.0)
    last = max((span.end for lane in lanes for span in lane.spans), default=until)
    end = min(last + AFTER_S, until, LONGEST_S)
    seen = [event for event in near if _at(event) <= end]
    lanes += _member_lanes([event for event in seen if isinstance(event, Sample)], operations, end)
    lanes += _pool_lanes([event for event in seen if isinstance(event, PoolView)], end)
    acknowledged = {
        op.value: op.completed for op in operations if isinstance(op, Operation) and op.outcome == "ok"
    }
    broken = (
        f"{mark.name} on {mark.on}" if mark.on else mark.name for mark in marks if mark.action == "inject"
    )
    return Scene(
        title=", ".join(broken) or "no fault",
        end=end,
        dots=tuple(
            (op.intended, op.latency, _kind(op, acknowledged))
            for op in operations
            if not op.workload.startswith(PROBE) and op.intended <= end
        ),
        lanes=tuple(lanes),
        notes=notes(event for event in seen if isinstance(event, Decision)),
        longest=longest,
    )


def _kind(op: Operation | Read, acknowledged: dict[str, float]) -> str:
    """Return an operation's key in DOTS. A read is `absent` if it missed a write acknowledged before it was sent."""
    unseen = isinstance(op, Read) and op.outcome == "ok" and not op.found
    return "absent" if unseen and acknowledged.get(op.value, math.inf) <= op.sent else op.outcome


def _fault_lanes(marks: Sequence[FaultMark], healths: Sequence[Health], until: float) -> Iterator[Lane]:
    """Yield a lane per fault, from its injection to its heal and on until the cluster was healthy."""
    for fault in presences(marks, healths):
        healthy_at = max(fault.healed, min(fault.until, until))
        broken = Span(fault.since, fault.healed, "fault", (short(fault.on), ""))
        yield Lane(fault.name, (broken, Span(fault.healed, healthy_at, "recovery", ("until healthy", ""))))


def _pause_lanes(
    operations: Sequence[Operation | Read], marks: Sequence[FaultMark], until: float
) -> Iterator[Lane]:
    """Yield a lane with the longest downtime of each workload, measured as the checkers do."""
    for workload, attempts in by_workload(operations).items():
        if found := silences(attempts, marks):
            longest = max(found, key=lambda silence: silence.length)
            begin, end = longest.begin, min(longest.end, until)
            more = "more than " if math.isinf(longest.end) else ""
            yield Lane(f"{workload}: {more}{end - begin:.2f} s", (Span(begin, end, "pause"),))


def _member_lanes(
    samples: Sequence[Sample], operations: Sequence[Operation | Read], end: float
) -> Iterator[Lane]:
    """Yield a lane per instance, and a second one if the instance was also sampled on its own node."""
    by: dict[tuple[str, bool], list[Span]] = {}
    for sample in samples:
        by.setdefault((sample.member, sample.where == "node"), []).append(_sample_span(sample))
    for (member, on_node), spans in sorted(by.items()):
        probes = [op for op in operations if op.workload == PROBE + member and op.outcome == "ok"]
        ticks = () if on_node else tuple(sorted(op.completed for op in probes if op.completed <= end))
        yield Lane(f"{member}, on its node" if on_node else member, _joined(spans, end), ticks)


def _sample_span(sample: Sample) -> Span:
    until = sample.at + SAMPLE_S
    if sample.role == "silent":
        return Span(sample.at, until, "silent", ("no answer", ""))
    kind = "lagging" if sample.role == "standby" and not sample.streaming else sample.role
    label = "standby without an upstream" if kind == "lagging" else sample.role
    # A server that has just started may not report its timeline yet.
    timeline = f"{label}, timeline {sample.timeline or '?'}"
    epoch = "" if sample.epoch is None else f", epoch {sample.epoch}"
    return Span(sample.at, until, kind, (timeline + epoch, timeline, sample.role, ""))


def _pool_lanes(views: Sequence[PoolView], end: float) -> list[Lane]:
    """Return a lane per pgpool pod that shows which instance it treats as the primary."""
    by: dict[str, list[Span]] = {}
    for view in views:
        label = "no answer" if view.error else f"primary {view.primary}" if view.primary else "no primary"
        kind = "silent" if view.error or not view.primary else "pool"
        by.setdefault(view.pod, []).append(Span(view.at, view.at + VIEW_S, kind, (label, "")))
    return [Lane(short(pod), _joined(spans, end)) for pod, spans in sorted(by.items())]


def _joined(spans: Sequence[Span], end: float) -> tuple[Span, ...]:
    """Cut each span off where the next one begins, and merge adjacent equal spans."""
    found: list[Span] = []
    for span, until in zip(spans, [later.begin for later in spans[1:]] + [end], strict=True):
        this = replace(span, end=min(span.end, until))
        last = found[-1] if found else None
        if last and (last.kind, last.texts, last.end) == (this.kind, this.texts, this.begin):
            found[-1] = replace(last, end=this.end)
        else:
            found.append(this)
    return tuple(found)


# -- drawing: matplotlib is slow to import, so each function imports it ---------------------------

STYLE = Path(__file__).with_suffix(".mplstyle")


def draw(scene: Scene, prefix: str = "timeline", listed: bool = False) -> str:
    """Render a scene as an <svg> element 1094 pixels wide, whose IDs start with `prefix`.

    With `listed`, the decisions are listed below the chart, one line each, for use as a standalone image.
    """
    import matplotlib.style
    from matplotlib.figure import Figure

    changes = [note for note in scene.notes if note.is_change or len(scene.notes) <= LISTED]
    below = changes[:LISTED] if listed else []
    lanes_in, list_in = LANE_IN * (len(scene.lanes) + 1), LINE_IN * len(below)
    height = 2 * EDGE_IN + DOTS_IN + lanes_in + list_in + EDGE_IN
    with matplotlib.style.context(STYLE, after_reset=True):
        figure = Figure(figsize=(WIDTH_IN, height))
        width = (WIDTH_IN - LEFT_IN - 0.15) / WIDTH_IN
        bottom = EDGE_IN + list_in
        lanes = figure.add_axes((LEFT_IN / WIDTH_IN, bottom / height, width, lanes_in / height))
        top = (bottom + lanes_in + 0.1) / height
        dots = figure.add_axes((LEFT_IN / WIDTH_IN, top, width, DOTS_IN / height), sharex=lanes)
        lanes.set_xlim(-BEFORE_S, scene.end)
        _draw_dots(dots, scene)
        _draw_lanes(lanes, scene)
        for number, note in enumerate(reversed(below)):
            again = f" (x{note.times})" if note.times > 1 else ""
            label = f"{note.number}. {note.at:+.2f} s {short(note.source)}: {note.text}{again}"
            label = label if len(label) <= 2 * LETTERS else f"{label[: 2 * LETTERS - 3]}..."
            figure.text(0.2 / WIDTH_IN, (0.08 + number * LINE_IN) / height, label, fontsize=6.8)
        return _svg(figure, f"Timeline of {scene.title}: longest downtime {scene.longest:.2f} s", prefix)


def _draw_dots(axes: Axes, scene: Scene) -> None:
    from matplotlib.lines import Line2D
    from matplotlib.ticker import FuncFormatter, LogLocator, NullLocator

    raster = len(scene.dots) > RASTERISE_ABOVE
    handles = []
    for kind, (label, colour, marker, size) in DOTS.items():
        if dots := [(at, max(latency, 1e-4)) for at, latency, of in scene.dots if of == kind]:
            width = 1.1 if marker == "x" else 0
            at, latency = zip(*dots, strict=True)
            axes.scatter(at, latency, s=size, c=colour, marker=marker, linewidths=width, rasterized=raster)
            handles.append(Line2D([], [], linestyle="", marker=marker, color=colour, ms=5, label=label))
    axes.set_yscale("log")
    axes.yaxis.set_major_locator(LogLocator(base=10, numticks=6))
    axes.yaxis.set_minor_locator(NullLocator())
    axes.yaxis.set_major_formatter(FuncFormatter(lambda s, _: f"{s * 1000:g} ms" if s < 1 else f"{s:g} s"))
    axes.grid(axis="y")
    axes.tick_params(axis="x", labelbottom=False, length=0)
    axes.set_title("Operations of all clients: latency from the intended start")
    axes.legend(handles=handles, ncols=4, loc="lower left", bbox_to_anchor=(0, 0.99))


def _draw_lanes(axes: Axes, scene: Scene) -> None:
    from matplotlib.ticker import MaxNLocator

    per_s = (WIDTH_IN - LEFT_IN) / (scene.end + BEFORE_S)
    for row, lane in enumerate(scene.lanes):
        for span in lane.spans:
            begin, end = max(span.begin, -BEFORE_S), min(span.end, scene.end)
            if end < begin:
                continue
            axes.broken_barh(
                [(begin, end - begin)],
                (row - 0.4, 0.8),
                facecolor=FILLS[span.kind],
                edgecolor="#9a9a9a",
                linewidth=0.4,
            )
            fitting = (text for text in span.texts if len(text) * LETTER_IN <= (end - begin) * per_s)
            axes.text((begin + end) / 2, row, next(fitting, ""), ha="center", va="center", fontsize=7.5)
        axes.plot(lane.ticks, [row + 0.28] * len(lane.ticks), "|", ms=3, color="#00405f", mew=0.7)
    for changes, colour in ((False, "#b5b5b5"), (True, "#222222")):
        at = [note.at for note in scene.notes if note.is_change == changes]
        axes.plot(at, [len(scene.lanes)] * len(at), "|", ms=8, color=colour, mew=0.9)
    axes.axvline(0, color="#b00020", linewidth=0.8)
    axes.set_ylim(len(scene.lanes) + 0.5, -0.5)
    axes.set_yticks(range(len(scene.lanes) + 1), [*(lane.name for lane in scene.lanes), "decisions"])
    axes.tick_params(axis="y", length=0)
    axes.set_xlabel("seconds since the injection")
    axes.xaxis.set_major_locator(MaxNLocator(nbins=14, steps=[1, 2, 5, 10]))


def _svg(figure: Figure, label: str, prefix: str) -> str:
    """Serialise a figure to a reproducible <svg> element. `label` is the text for screen readers.

    `prefix` keeps its IDs distinct from those of other charts on the same page.
    """
    written = io.StringIO()
    figure.savefig(written, format="svg", dpi=144)
    text = written.getvalue()
    text = re.sub(r"<metadata>.*?</metadata>|<!--.*?-->", "", text[text.index("<svg") :], flags=re.DOTALL)
    # Strip unused IDs, extra decimals and line breaks, which make up a third of the file.
    used = set(re.findall(r'(?:xlink:href="|url\()#([\w-]+)', text))
    text = re.sub(r' id="([\w-]+)"', lambda match: match[0] if match[1] in used else "", text)
    text = re.sub(r"\s*\n\s*", " ", re.sub(r"(\d\.\d\d?)\d*", r"\1", text)).replace("> <", "><")
    text = re.sub(r'\bid="', f'id="{prefix}-', text)
    text = re.sub(r'(xlink:href="|url\()#', rf"\g<1>#{prefix}-", text)
    text = text.replace("'DejaVu Sans'", "DejaVu Sans, Verdana, sans-serif")
    return text.replace("<svg ", f'<svg role="img" aria-label={quoteattr(label)} ', 1) + "\n"


# -- shortening logged decisions -------------------------------------------------------------------

CONNECTION = re.compile(r'"[^"]*\bhost=([\w-]+)[^"]*"')
FULL_NAME = re.compile(r"\b([a-z][\w-]*)\.[\w-]+\.[\w-]+\.svc(?:\.[\w-]+)*(?:\(\d+\))?")
STATE_CHANGE = re.compile(
    r"decision|promot|gate|winner|new primary|failover done|new timeline|streaming WAL|ready to accept"
    r"|shutdown request|deposed|diverged|rewind|clon|stopping|vote|grant|fence|lead"
    r"|handoff|switchover|failpoint|SIGKILL"
    r"|terminating any other|cannot follow|\battach\b|\bdetach\b|\brestart\b",
    re.IGNORECASE,
)
"""Matches log lines about a change of primary, replication source or routing. Other lines describe detection."""


@dataclass(frozen=True)
class Note:
    """A shortened log line. `times` is how often its source logged it in a row."""

    number: int
    at: float
    source: str
    text: str
    is_change: bool = True
    """Whether the line reports a change rather than the detection of a failure."""
    times: int = 1


def notes(decisions: Iterable[Decision]) -> tuple[Note, ...]:
    """Number the decisions in order, merging consecutive identical lines of the same source."""
    found: list[Note] = []
    last: dict[str, int] = {}
    for decision in decisions:
        text, index = _shorten(decision.text), last.get(decision.source)
        if index is not None and found[index].text == text:
            found[index] = replace(found[index], times=found[index].times + 1)
            continue
        last[decision.source] = len(found)
        found.append(
            Note(len(found) + 1, decision.at, decision.source, text, bool(STATE_CHANGE.search(text)))
        )
    return tuple(found)


def _shorten(text: str) -> str:
    """Drop the connection strings and domain names from a log line."""
    return FULL_NAME.sub(r"\1", CONNECTION.sub(r"\1", text))


def short(name: str) -> str:
    """Return a pod's name without the hash of its ReplicaSet: `pgpool-7d9c5b6f4-x2x5z` is `pgpool x2x5z`."""
    return re.sub(r"^(.+)-[a-z0-9]{8,10}-([a-z0-9]{5})$", r"\1 \2", name)
