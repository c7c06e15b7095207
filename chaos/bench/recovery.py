"""One run of the stage `recovery`: inject a fault, and measure until an ordinary application works again."""

from __future__ import annotations

import random
from pathlib import Path

from chaos.bench.fault_run import run_fault
from chaos.bench.plan import APPLICATION_RATE, CASES, Case
from chaos.bench.platforms import KubeFlask, Platform
from chaos.bench.session import Outcome, wait_healthy
from chaos.checkers.recovery import PREFIX
from chaos.checkers.verdict import Verdict
from chaos.clients.application import CONNECT
from chaos.experiment import Experiment, FaultStep
from chaos.faults.name_servers import place_name_server
from chaos.progress import Progress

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
    step = FaultStep(kind=case.fault, on=instance, hold_s=case.hold_s)
    return outcome_of(*run_fault(platform, experiment, step, folder, progress))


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
