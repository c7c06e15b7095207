"""One run of the stage `recovery`: inject a fault, and measure until an ordinary application works again."""

from __future__ import annotations

import math
import random
from collections.abc import Mapping, Sequence
from pathlib import Path

from kube_flask.chaos.bench.fault_run import run_fault
from kube_flask.chaos.bench.plan import (
    APPLICATION_RATE,
    OUTAGE,
    RECORDED_CASES,
    RETURN_FAILED,
    RETURN_SLOWEST,
    Case,
)
from kube_flask.chaos.bench.platforms import KubeFlask, Platform
from kube_flask.chaos.bench.session import Outcome, wait_healthy
from kube_flask.chaos.checkers.history_index import HistoryIndex, injections
from kube_flask.chaos.checkers.recovery import CLIENTS, PREFIX, SLOW_S, recovery_times
from kube_flask.chaos.checkers.verdict import Verdict
from kube_flask.chaos.clients.application import CONNECT
from kube_flask.chaos.events import Operation, Read
from kube_flask.chaos.experiment import Experiment, FaultStep
from kube_flask.chaos.faults.name_servers import place_name_server
from kube_flask.chaos.history import stream
from kube_flask.chaos.progress import Progress

KEPT = (PREFIX, "until.", "redundancy", "busy_mean", "steal_max", "pace")
SETTLE_S = 2 * SLOW_S
"""How long the fault stays after the clients succeed again.

An operation that hangs from a late failover must be slow before the heal, or it would count for the node's return.
"""


def measure(platform: Platform, name: str, folder: Path, progress: Progress) -> Outcome:
    """Run a case once on a healthy platform, and heal its fault. Raises RunError and TargetError."""
    case = RECORDED_CASES[name]
    instance = _choose_instance(platform, case, progress)
    platform.client_node = _spared_node(platform, instance) if case.is_node_local else ""
    if case.fault.startswith("node-"):
        place_name_server(platform.control, platform.control.node_of(instance), is_wanted=case.hits_dns)
    experiment = Experiment(
        name=f"bench-{platform.title.lower()}-recovery-{name}",
        promise="The application recovers, and no acknowledged write is lost.",
        workloads={CONNECT: APPLICATION_RATE},
    )
    step = FaultStep(kind=case.fault, on=instance, hold_s=case.hold_s)
    verdict, history, healed_at = run_fault(platform, experiment, step, folder, progress, SETTLE_S)
    events = HistoryIndex(stream(folder / history))
    phases = split_at_heal([*events.operations, *events.reads], max(injections(events.faults)), healed_at)
    return outcome_of(verdict, history, phases)


def split_at_heal(
    attempts: Sequence[Operation | Read], fault_at: float, healed_at: float
) -> dict[str, float]:
    """Return the recovery times from the fault itself, and the slowest and the failed operations after its heal.

    An operation belongs to the fault if it had ended, or was already slow, when the heal began. For a kind of client
    that had not recovered by then, the recovery time lasts until its last bad operation of the whole run.
    """
    clients = [one for one in attempts if one.workload in CLIENTS]
    before = [one for one in clients if min(one.completed, one.sent + SLOW_S) <= healed_at]
    after = [one for one in clients if min(one.completed, one.sent + SLOW_S) > healed_at]
    early = recovery_times(before, fault_at)
    return {
        **{
            OUTAGE + kind: early[kind] if math.isfinite(early.get(kind, math.inf)) else whole
            for kind, whole in recovery_times(clients, fault_at).items()
        },
        RETURN_SLOWEST: max((one.latency for one in after), default=0.0),
        RETURN_FAILED: sum(one.outcome != "ok" for one in after),
    }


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


def _spared_node(platform: Platform, hit: str) -> str:
    """Return the node of a standby that the fault spares. Unlike the control plane node, it has a pooler pod."""
    snapshot = platform.snapshot()
    return snapshot.node_of(min(name for name in snapshot.named("standbys") if name != hit))


def outcome_of(verdict: Verdict, history: str, phases: Mapping[str, float]) -> Outcome:
    """Extract the recovery times and the number of lost writes from a verdict."""
    lost = sum(found.count for found in verdict.findings if found.checker == "lost")
    kept = {name: value for name, value in verdict.figures.items() if name.startswith(KEPT)}
    times = ", ".join(f"{name} {value:.3g}" for name, value in phases.items())
    return Outcome.of(verdict, {"lost": lost, **kept, **phases}, f"{times}; {lost} lost writes", history)
