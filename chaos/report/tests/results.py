"""Factories for the results of runs in tests."""

from dataclasses import fields, replace
from pathlib import Path
from typing import Any

from kube_flask.chaos.checkers.verdict import Finding
from kube_flask.chaos.experiment import Experiment
from kube_flask.chaos.report.results import Measured, Result, Series, summarise

LOST = Finding("lost", "acknowledged writes are gone", 2, ("<b>v1</b> is not on postgres-0",))
EXPERIMENT = Experiment.model_validate(
    {
        "name": "pod-lost",
        "promise": "A pod may vanish.",
        "workloads": {"pgpool": 20},
        "targets": {"write_gap.pgpool": {"must": {"p50": 4, "p95": 6}, "aim": {"p50": 2, "p95": 3}}},
    }
)
EXPERIMENTS = {EXPERIMENT.name: EXPERIMENT}
SERIES = Series("pod-lost", "kind", "0.1.0", "fast", 1.0, 3, 1)


def result(gap: float = 3.0, number: int = 1, **more: Any) -> Result:
    """Return one result. Keyword arguments override fields of the result or of its series."""
    of_series = {field.name: more.pop(field.name) for field in fields(Series) if field.name in more}
    figures = {"write_gap.pgpool": gap, "latency_p99.pgpool": 0.2, "steal_max": 0.01, "lateness_p99": 0.004}
    made = Result(
        series=replace(SERIES, **of_series),
        run=f"chaos-{number}",
        began=f"2026-11-24T00:{number:02}:00+00:00",
        cores=2,
        valid=True,
        invalid_because=(),
        findings=(),
        figures=figures,
        path=Path(f"/h/{number:03}.jsonl"),
    )
    return replace(made, **more)


def measured(*results: Result) -> list[Measured]:
    return summarise(results, EXPERIMENTS)
