"""Turns the benchmark's records into Markdown tables. No I/O."""

from __future__ import annotations

import math
import statistics
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from itertools import product

from kube_flask.chaos.bench.plan import (
    CASES,
    CPU,
    DATABASES,
    DIRECT,
    DOWNTIME,
    FAULTS,
    HEADLINE,
    IDLE,
    LOADS,
    OURS,
    OUTAGE,
    OVERHEAD,
    PATRONI,
    PATRONI_DIRECT,
    PGPOOL,
    POOLED,
    RECONNECT,
    RECORDED_CASES,
    RECOVERY,
    REQUEST,
    RETURN_FAILED,
    RETURN_SLOWEST,
    ROUTES,
    SIZE,
    STOCK,
)
from kube_flask.chaos.bench.records import Record
from kube_flask.chaos.checkers.gaps import quantile
from kube_flask.chaos.origin import Origin, measured_on
from kube_flask.chaos.report.results import MIN_RUNS_FOR_P95

CLIENT_KINDS = {"connections": "new connections", "sessions": "open sessions", "http": "HTTP"}
BASELINES = ((PGPOOL, DIRECT), (POOLED, STOCK))
"""The routes whose throughput is shown as a ratio, each with its baseline."""


def values(records: Iterable[Record], stage: str, case: str, subject: str, figure: str) -> list[float]:
    """Return one figure of all valid runs of a measurement."""
    runs = (one for one in records if (one.stage, one.case, one.subject) == (stage, case, subject))
    found = (one.figures[figure] for one in runs if figure in one.figures and not one.invalid_because)
    return [math.inf if value is None else value for value in found]


def seconds(value: float) -> str:
    """Format a duration with three digits."""
    return "never" if math.isinf(value) else f"{value:.{2 if value < 10 else 1}f} s"


def spread(times: Sequence[float]) -> str:
    """Format the median with the 95th percentile, or with the maximum if there are too few runs for that."""
    if len(times) >= MIN_RUNS_FOR_P95:
        return f"{seconds(statistics.median(times))} (p95 {seconds(quantile(times, 0.95))})"
    return f"{seconds(statistics.median(times))} (max {seconds(max(times))})"


def table(head: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    """Return a Markdown table, or an empty string if there are no rows."""
    lines = [f"| {' | '.join(row)} |" for row in (head, *rows)]
    return "\n".join([lines[0], "|---" * len(head) + "|", *lines[1:]]) if rows else ""


@dataclass(frozen=True)
class Comparison:
    """Both platforms' downtimes after one fault."""

    fault: str
    ours: Sequence[float]
    patroni: Sequence[float]

    @property
    def ratio(self) -> float:
        """Patroni's median divided by kube-flask's."""
        return statistics.median(self.patroni) / statistics.median(self.ours)


def comparisons(records: Sequence[Record]) -> list[Comparison]:
    """Return the faults that ran on both platforms."""
    found = (
        Comparison(fault, *(values(records, DOWNTIME, fault, who, "downtime") for who in (OURS, PATRONI)))
        for fault in FAULTS
    )
    return [one for one in found if one.ours and one.patroni]


def _lost(records: Sequence[Record], stage: str, case: str, subject: str) -> str:
    """Count the lost writes. Those of invalid runs count too, because a busy machine is no excuse for them."""
    runs = (one for one in records if (one.stage, one.case, one.subject) == (stage, case, subject))
    return f"{sum(one.figures.get('lost') or 0 for one in runs):.0f}"


def _by_kind(records: Sequence[Record], case: str, subject: str) -> list[list[float]]:
    """Return the recovery times of each kind of client. Those of older records include the node's return."""
    return [
        values(records, RECOVERY, case, subject, OUTAGE + kind)
        or values(records, RECOVERY, case, subject, f"recovery.{kind}")
        for kind in CLIENT_KINDS
    ]


def recovery_times(records: Sequence[Record], case: str, subject: str) -> list[float]:
    """Return the recovery time of each valid run: that of its slowest kind of client."""
    return [max(run) for run in zip(*filter(None, _by_kind(records, case, subject)), strict=True)]


def recovery(records: Sequence[Record]) -> str:
    """Return the table of recovery time by kind of client."""
    rows = []
    for (name, case), who in product(RECORDED_CASES.items(), (OURS, PATRONI)):
        if (kinds := _by_kind(records, name, who))[0]:
            times = (spread(one) if one else "" for one in kinds)
            failed = values(records, RECOVERY, name, who, RETURN_FAILED)
            counts = f"{sum(failed):.0f}" if failed else "in the times", str(len(kinds[0]))
            rows.append((case.title, who, *times, *counts, _lost(records, RECOVERY, name, who)))
    heads = *CLIENT_KINDS.values(), "errors at the node's return", "runs", "lost writes"
    return table(("recovery time, median", "platform", *heads), rows)


AT_RETURN = "slowest operation when the node returns"


@dataclass(frozen=True)
class Cell:
    """One platform's runs in a row of a table."""

    times: Sequence[float]
    errors: float = 0

    def __str__(self) -> str:
        failed = f"; errors: {self.errors:.0f}" if self.errors else ""
        return f"{_median(self.times)} / {seconds(max(self.times))} ({len(self.times)}){failed}"


def _at_return(records: Sequence[Record], case: str, subject: str) -> Cell:
    errors = sum(values(records, RECOVERY, case, subject, RETURN_FAILED))
    return Cell(values(records, RECOVERY, case, subject, RETURN_SLOWEST), errors)


def headline_figures(records: Sequence[Record]) -> list[tuple[str, str, list[Cell]]]:
    """Return the rows of the README's table: a fault, a figure, and a cell for each platform."""
    rows, both = [], (OURS, PATRONI)
    for name, case in CASES.items():
        if name in HEADLINE[DOWNTIME]:
            cells = [Cell(values(records, DOWNTIME, name, who, "downtime")) for who in both]
            rows.append((case.title, "write downtime", cells))
        if name in HEADLINE[RECOVERY]:
            at_return = [_at_return(records, name, who) for who in both]
            is_split = any(cell.times for cell in at_return)
            figure = "recovery time" if is_split else "recovery time, including the node's return"
            rows.append((case.title, figure, [Cell(recovery_times(records, name, who)) for who in both]))
            rows.append((case.title, AT_RETURN, at_return))
    return rows


def summary(records: Sequence[Record]) -> str:
    """Return the README's table, without the node's return and the rows that a platform has no runs for."""
    rows = [
        (fault, figure, *(f"{_median(cell.times)} / {seconds(max(cell.times))}" for cell in cells))
        for fault, figure, cells in headline_figures(records)
        if figure != AT_RETURN and all(cell.times for cell in cells)
    ]
    return table(("fault", "median / maximum", OURS, PATRONI), rows)


def node_return(records: Sequence[Record]) -> str:
    """Return the table of the slowest operation when a node that was cut off returns."""
    rows = [
        (case.title, who, str(cell))
        for (name, case), who in product(RECORDED_CASES.items(), (OURS, PATRONI))
        if (cell := _at_return(records, name, who)).times
    ]
    return table((AT_RETURN, "platform", "median / maximum (runs)"), rows)


def by_processor(series: Sequence[Sequence[Record]]) -> str:
    """Return the medians of the README's table side by side, from one complete series for each processor."""
    rows = [
        (*row[0][:2], *(" / ".join(_median(cell.times) for cell in cells) for *_, cells in row))
        for row in zip(*map(headline_figures, series), strict=True)
    ]
    return table(("fault", f"median, {OURS} / {PATRONI}", *map(origin_of, series)), rows)


def downtime(records: Sequence[Record]) -> str:
    """Return the table of write downtime, and of the time until all standbys stream again."""
    medians = {"healthy after": "redundancy"}
    # Older records lack the sum of the waits.
    if any(one.stage == DOWNTIME and "waited" in one.figures for one in records):
        medians = {"sum of waits": "waited", **medians}
    rows = [
        (
            FAULTS[one.fault],
            spread(one.ours),
            spread(one.patroni),
            f"{one.ratio:.1f}",
            *(
                " / ".join(
                    _median(values(records, DOWNTIME, one.fault, who, figure)) for who in (OURS, PATRONI)
                )
                for figure in medians.values()
            ),
            f"{len(one.ours)} / {len(one.patroni)}",
            " / ".join(_lost(records, DOWNTIME, one.fault, who) for who in (OURS, PATRONI)),
        )
        for one in comparisons(records)
    ]
    heads = f"{OURS}, median", f"{PATRONI}, median", "ratio", *medians, "runs", "lost writes"
    return table(("write downtime", *heads), rows)


def _median(times: Sequence[float]) -> str:
    return seconds(statistics.median(times)) if times else ""


def idle(records: Sequence[Record]) -> str:
    """Return the table of idle CPU and memory."""
    rows = []
    for who, part in ((OURS, "instances"), (OURS, "poolers"), (PATRONI, "instances")):
        if cores := values(records, OVERHEAD, IDLE, who, f"cores.{part}"):
            memory = values(records, OVERHEAD, IDLE, who, f"memory_mb.{part}")
            rows.append(
                (f"{who}, {part}", f"{statistics.median(cores):.3f}", f"{statistics.median(memory):.0f} MB")
            )
    return table(("idle, all pods together", "cores", "memory"), rows)


def throughput(records: Sequence[Record]) -> str:
    """Return the table of pgbench's median transactions per second."""
    rows = []
    for load in LOADS:
        runs = {route: values(records, OVERHEAD, load, route, "tps") for route in ROUTES}
        if all(runs.values()):
            tps = {route: statistics.median(found) for route, found in runs.items()}
            ratios = [f"{tps[route] / tps[baseline]:.2f}" for route, baseline in BASELINES]
            count = str(min(map(len, runs.values())))
            rows.append((load, *(f"{value:,.0f}" for value in tps.values()), *ratios, count))
    ratio_heads = [f"{route} / {baseline}" for route, baseline in BASELINES]
    return table(("transactions per second", *ROUTES, *ratio_heads, "runs"), rows)


def _cpu_medians(records: Sequence[Record], case: str, *figures: str) -> tuple[list[float], str]:
    """Return the medians of figures of the stage `cpu`, or none if the case has not run, and its number of runs."""
    runs = [values(records, CPU, case, OURS, figure) for figure in figures]
    return [statistics.median(found) for found in runs if all(runs)], str(len(runs[0]))


def pgpool_cpu(records: Sequence[Record]) -> str:
    """Return the table of pgpool's throughput and CPU time. Runs of 0.16.0 used no TLS."""
    rows = []
    for load in (*LOADS, RECONNECT):
        medians, runs = _cpu_medians(records, load, "tps.direct", "tps.pgpool", "cpu_share")
        if medians:
            rows.append((load, *(f"{tps:,.0f}" for tps in medians[:2]), f"{medians[2]:.2f}", runs))
    has_tls = any(one.stage == CPU and "tls" in one.figures for one in records)
    heads = (
        f"transactions per second, {'with' if has_tls else 'without'} TLS",
        DIRECT,
        PGPOOL,
        "pgpool's CPU / client's and server's",
        "runs",
    )
    return table(heads, rows)


def other_cpu(records: Sequence[Record]) -> str:
    """Return the table of the CPU cost of a request and of idle databases."""
    rows = []
    request, runs = _cpu_medians(records, REQUEST, "cpu_ms.todo", "cpu_ms.plain")
    if request:
        ratio = request[0] / request[1]
        rows.append((REQUEST, f"{request[0]:.2f} ms, {ratio:.2f} times a minimal application's", runs))
    cores, runs = _cpu_medians(records, DATABASES, "cores.instances", "cores.poolers")
    if cores:
        rows.append(
            (DATABASES, f"{cores[0]:.3f} cores for the instances, {cores[1]:.3f} for the poolers", runs)
        )
    return table(("CPU", "median", "runs"), rows)


def size(records: Sequence[Record]) -> str:
    """Return the table of the measurements with much data."""
    rows = []
    for case in dict.fromkeys(one.case for one in records if one.stage == SIZE):
        what, _, gigabytes = case.partition(" at ")
        if times := values(records, SIZE, case, OURS, "downtime"):
            healthy, lost = (
                _median(values(records, SIZE, case, OURS, "redundancy")),
                _lost(records, SIZE, case, OURS),
            )
            result = f"write downtime {spread(times)}, healthy after {healthy}, {lost} lost writes"
        else:
            times = values(records, SIZE, case, OURS, "seconds")
            lag = values(records, SIZE, case, OURS, "archive_lag")
            result = _median(times) + (f", WAL archived {_median(lag)} later" if lag else "")
        rows.append((FAULTS.get(what, what), gigabytes, result, str(len(times))))
    rows.sort(key=lambda row: (row[0], int(row[1].split()[0])))
    return table((OURS, "data", "median", "runs"), rows)


def patroni_is_better(records: Sequence[Record]) -> list[str]:
    """Name every measurement in which Patroni's figure is better than kube-flask's."""

    def median(stage: str, case: str, subject: str, figure: str) -> float:
        return statistics.median(values(records, stage, case, subject, figure) or [math.nan])

    better = [
        f"recovery time ({case.title})"
        for name, case in RECORDED_CASES.items()
        if all(times := [recovery_times(records, name, who) for who in (PATRONI, OURS)])
        and statistics.median(times[0]) < statistics.median(times[1])
    ]
    better += [
        f"slowest operation when the node returns ({case.title})"
        for name, case in RECORDED_CASES.items()
        if median(RECOVERY, name, PATRONI, RETURN_SLOWEST) < median(RECOVERY, name, OURS, RETURN_SLOWEST)
    ]
    better += [
        f"{what} ({label})"
        for figure, what in (("downtime", "write downtime"), ("redundancy", "time until healthy"))
        for fault, label in FAULTS.items()
        if median(DOWNTIME, fault, PATRONI, figure) < median(DOWNTIME, fault, OURS, figure)
    ]
    for figure, what in (("cores", "idle CPU"), ("memory_mb", "idle memory")):
        ours = sum(median(OVERHEAD, IDLE, OURS, f"{figure}.{part}") for part in ("instances", "poolers"))
        better += [what] if median(OVERHEAD, IDLE, PATRONI, f"{figure}.instances") < ours else []
    return better + [
        f"{load} throughput through the Service"
        for load in LOADS
        if median(OVERHEAD, load, PATRONI_DIRECT, "tps") > median(OVERHEAD, load, PGPOOL, "tps")
    ]


def origin_of(records: Sequence[Record], *, with_commits: bool = True) -> str:
    """Name the releases, commits and processors that runs were measured on."""
    origins: dict[str, list[Origin]] = {}
    for setup in (one.setup for one in records):
        origin = setup.origin if with_commits else replace(setup.origin, commit="")
        origins.setdefault(setup.release, []).append(origin)
    return " and ".join(measured_on(release, own) for release, own in origins.items())


def each_once(texts: Iterable[str]) -> str:
    """Join the texts with commas, without repetitions."""
    return ", ".join(dict.fromkeys(texts))


def conditions(records: Sequence[Record]) -> str:
    """Return the text that states the versions, the machine, the commands and what went wrong."""
    setups = [one.setup for one in records]
    # A command that resumed a series repeats the whole series, so the earlier commands are left out.
    commands = {*{(one.setup, one.stage, one.case): one.command for one in records}.values()}
    how = f"`{commands.pop()}`" if len(commands) == 1 else "the commands in `results/bench.jsonl`"
    peers = each_once(one.patroni for one in setups if one.patroni)
    text = (
        f"{OURS} {each_once(one.release for one in setups)} (profile {each_once(f'`{one.profile}`' for one in setups)})"
        f"{f' and {PATRONI} {peers}' if peers else ''} on kind."
        f" Measured with {how}."
    )
    return f"{text}{failures(records)}\n\n{origins(records)}"


def origins(records: Sequence[Record]) -> str:
    """Return a table with the origin of each stage, and of each case if those differ within a stage."""
    cases: dict[tuple[str, str], list[Record]] = {}
    for one in records:
        cases.setdefault((one.stage, one.case), []).append(one)
    groups: dict[str, list[Record]] = {}
    for runs in cases.values():
        groups.setdefault(origin_of(runs), []).extend(runs)
    origins_by_stage = Counter(stage for group in groups.values() for stage in {one.stage for one in group})

    def name(one: Record) -> str:
        return f"{one.stage} `{one.case}`" if origins_by_stage[one.stage] > 1 else one.stage

    rows = [(each_once(map(name, group)), origin) for origin, group in groups.items()]
    return table(("stage", "measured on"), rows)


def failures(records: Sequence[Record]) -> str:
    """Return sentences on the invalid runs and the failed checks, each with a space before it."""
    text = ""
    if invalid := sum(bool(one.invalid_because) for one in records):
        text += f" Invalid runs, which were repeated: {invalid}."
    if failed := each_once(f"{name} ({one.subject}, {one.case})" for one in records for name in one.findings):
        text += f" **Failed checks:** {failed}."
    return text
