"""One run of the stage `downtime`: inject a fault on the primary, and measure how long writes stop."""

from __future__ import annotations

import math
from pathlib import Path

from kube_flask.chaos.bench.fault_run import run_fault
from kube_flask.chaos.bench.plan import RATE
from kube_flask.chaos.bench.platforms import WORKLOAD, Platform
from kube_flask.chaos.bench.session import Outcome
from kube_flask.chaos.checkers.verdict import Verdict
from kube_flask.chaos.experiment import Experiment, FaultStep
from kube_flask.chaos.progress import Progress

KEPT = ("redundancy", "busy_mean", "steal_max", "pace", "until.")
"""The prefixes of the verdict's figures that a record keeps beside the downtime."""


def measure(platform: Platform, fault: str, folder: Path, progress: Progress) -> Outcome:
    """Run a fault once on a healthy platform, and heal it as soon as writes are back. Raises as `run_fault`."""
    experiment = Experiment(
        name=f"bench-{platform.title.lower()}-{fault}",
        promise="Writes resume, and no acknowledged write is lost.",
        workloads={WORKLOAD: RATE},
    )
    step = FaultStep(kind=fault, on="primary")
    verdict, history, _ = run_fault(platform, experiment, step, folder, progress)
    return outcome_of(verdict, history)


def outcome_of(verdict: Verdict, history: str) -> Outcome:
    """Extract the downtime, the sum of the waits and the number of lost writes from a verdict."""
    downtime = verdict.figures.get(f"write_gap.{WORKLOAD}", math.inf)
    lost = sum(found.count for found in verdict.findings if found.checker == "lost")
    kept = {name: value for name, value in verdict.figures.items() if name.startswith(KEPT)}
    waited = verdict.figures.get(f"write_wait.{WORKLOAD}", math.inf)
    figures = {"downtime": downtime, "waited": waited, "lost": lost, **kept}
    return Outcome.of(verdict, figures, f"{downtime:.2f} s of write downtime, {lost} lost writes", history)
