"""One run of a fault under clients, which the stages `recovery` and `downtime` share."""

from __future__ import annotations

import json
import time
from pathlib import Path

from kube_flask.chaos.bench.platforms import Platform
from kube_flask.chaos.campaign import new_history
from kube_flask.chaos.checkers.judge import judge
from kube_flask.chaos.checkers.verdict import Verdict
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.experiment import Experiment, FaultStep
from kube_flask.chaos.history import stream
from kube_flask.chaos.progress import Progress, RunError
from kube_flask.chaos.report.results import verdict_path
from kube_flask.chaos.run import recording

BEFORE_S = 2.0
"""Extra time of undisturbed writes before the fault, in which the health check's load ends."""


def run_fault(
    platform: Platform,
    experiment: Experiment,
    fault: FaultStep,
    folder: Path,
    progress: Progress,
    settle_s: float = 0.0,
) -> tuple[Verdict, str, float]:
    """Inject a fault, and heal it `settle_s` after its time is up and the clients succeed.

    Return the verdict, the history's path below `folder`, and the monotonic time at which the heal began. The clients
    run until the platform is healthy, so problems that the recovery causes count too. Every fault is healed before this
    returns or raises. Raises RunError and TargetError.
    """
    path = new_history(folder / experiment.name)
    with recording(platform, experiment, path, progress=progress) as live:
        live.wait_steady(DEADLINES.served)
        live.hold(BEFORE_S)
        live.inject(fault.kind, fault.on)
        live.hold(fault.hold_s)
        try:
            live.wait_steady(DEADLINES.served)
        except RunError as error:
            # The run still counts: leaving it out would hide the worst result.
            progress.note(str(error))
        live.hold(settle_s)
        # Leaving the block heals the fault, with retries and with Ctrl-C deferred.
        progress.step(f"healing {fault.kind}")
        healed_at = time.monotonic()
    verdict = judge(stream(path))
    verdict_path(path).write_text(json.dumps(verdict.to_json(), indent=2) + "\n")
    return verdict, str(path.relative_to(folder)), healed_at
