"""One run of the stage `downtime`: inject a fault on the primary, and measure how long writes stop."""

from __future__ import annotations

import json
import math
from pathlib import Path

from chaos.bench.plan import RATE
from chaos.bench.platforms import WORKLOAD, Platform
from chaos.bench.session import Outcome
from chaos.campaign import new_history
from chaos.checkers.judge import judge
from chaos.checkers.verdict import Verdict
from chaos.deadlines import DEADLINES
from chaos.experiment import Experiment
from chaos.history import stream
from chaos.progress import Progress, RunError
from chaos.report.results import verdict_path
from chaos.run import recording

BEFORE_S = 2.0
"""Extra time of undisturbed writes before the fault, in which the health check's load ends."""
KEPT = ("redundancy", "busy_mean", "steal_max", "pace", "until.")
"""The prefixes of the verdict's figures that a record keeps beside the downtime."""


def measure(platform: Platform, fault: str, folder: Path, progress: Progress) -> Outcome:
    """Run a fault once on a healthy platform, and heal it as soon as writes are back.

    The client keeps writing until the platform is healthy, so downtime that the recovery causes counts too. Every fault
    is healed before this returns or raises. Raises RunError and TargetError.
    """
    experiment = Experiment(
        name=f"bench-{platform.title.lower()}-{fault}",
        promise="Writes resume, and no acknowledged write is lost.",
        workloads={WORKLOAD: RATE},
    )
    path = new_history(folder / experiment.name)
    with recording(platform, experiment, path, progress=progress) as live:
        live.wait_steady(DEADLINES.served)
        live.hold(BEFORE_S)
        live.inject(fault, "primary")
        try:
            live.wait_steady(DEADLINES.served)
        except RunError as error:
            # The run still counts: leaving it out would hide the worst downtime.
            progress.note(str(error))
        # Leaving the block heals the fault, with retries and with Ctrl-C deferred.
        progress.step(f"healing {fault}")
    verdict = judge(stream(path))
    verdict_path(path).write_text(json.dumps(verdict.to_json(), indent=2) + "\n")
    return outcome_of(verdict, str(path.relative_to(folder)))


def outcome_of(verdict: Verdict, history: str) -> Outcome:
    """Extract the downtime and the number of lost writes from a verdict."""
    downtime = verdict.figures.get(f"write_gap.{WORKLOAD}", math.inf)
    lost = sum(found.count for found in verdict.findings if found.checker == "lost")
    kept = {name: value for name, value in verdict.figures.items() if name.startswith(KEPT)}
    figures = {"downtime": downtime, "lost": lost, **kept}
    return Outcome.of(verdict, figures, f"{downtime:.2f} s of write downtime, {lost} lost writes", history)
