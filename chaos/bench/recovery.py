"""One run of the stage `recovery`: inject a fault, and measure until an ordinary application works again."""

from __future__ import annotations

import json
import random
from pathlib import Path

from chaos.bench.downtime import BEFORE_S
from chaos.bench.plan import APPLICATION_RATE, CASES, Case
from chaos.bench.platforms import KubeFlask, Platform
from chaos.bench.session import Outcome, wait_healthy
from chaos.campaign import new_history
from chaos.checkers.judge import judge
from chaos.checkers.recovery import PREFIX
from chaos.checkers.verdict import Verdict
from chaos.clients.application import CONNECT
from chaos.deadlines import DEADLINES
from chaos.experiment import Experiment
from chaos.faults.name_servers import place_name_server
from chaos.history import stream
from chaos.progress import Progress, RunError
from chaos.report.results import verdict_path
from chaos.run import recording

KEPT = (PREFIX, "until.", "redundancy", "busy_mean", "steal_max", "pace")


def measure(platform: Platform, name: str, folder: Path, progress: Progress) -> Outcome:
    """Run a case once on a healthy platform, and heal its fault. Raises RunError and TargetError."""
    case = CASES[name]
    instance = _choose_instance(platform, case, progress)
    if case.fault.startswith("node-"):
        place_name_server(platform.control, platform.control.node_of(instance), is_wanted=case.hits_dns)
    experiment = Experiment(
        name=f"bench-{platform.title.lower()}-recovery-{name}",
        promise="The application recovers, and no acknowledged write is lost.",
        workloads={CONNECT: APPLICATION_RATE},
    )
    path = new_history(folder / experiment.name)
    with recording(platform, experiment, path, progress=progress) as live:
        live.wait_steady(DEADLINES.served)
        live.hold(BEFORE_S)
        live.inject(case.fault, instance)
        live.hold(case.hold_s)
        try:
            live.wait_steady(DEADLINES.served)
        except RunError as error:
            # The run still counts: leaving it out would hide the worst recovery time.
            progress.note(str(error))
        progress.step(f"healing {case.fault}")
    verdict = judge(stream(path))
    verdict_path(path).write_text(json.dumps(verdict.to_json(), indent=2) + "\n")
    return outcome_of(verdict, str(path.relative_to(folder)))


def _choose_instance(platform: Platform, case: Case, progress: Progress) -> str:
    """Return the instance to hit. For kube-flask that is the worst case: its node has a pooler and a todo pod."""
    snapshot = platform.snapshot()
    [primary] = snapshot.named("primary")
    if not isinstance(platform, KubeFlask):
        return primary if case.hits_primary else random.choice(snapshot.named("standbys"))
    web_nodes = {pod.node for pod in platform.control.kube.pods("todo")}

    def harm(instance: str) -> tuple[bool, ...]:
        node = snapshot.node_of(instance)
        return node in snapshot.pools.values(), node in web_nodes, (instance == primary) == case.hits_primary

    chosen = max(snapshot.named("all"), key=harm)
    if (chosen == primary) != case.hits_primary:
        platform.switch_over(primary, chosen if case.hits_primary else snapshot.named("standby")[0])
        wait_healthy([platform], progress)
    return chosen


def outcome_of(verdict: Verdict, history: str) -> Outcome:
    """Extract the recovery times and the number of lost writes from a verdict."""
    lost = sum(found.count for found in verdict.findings if found.checker == "lost")
    kept = {name: value for name, value in verdict.figures.items() if name.startswith(KEPT)}
    times = [f"{name.removeprefix(PREFIX)} {value:.1f} s" for name, value in kept.items() if PREFIX in name]
    return Outcome.of(
        verdict, {"lost": lost, **kept}, f"recovery: {', '.join(times)}; {lost} lost writes", history
    )
