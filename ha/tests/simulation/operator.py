"""An operator who does only what `ha status` says."""

from __future__ import annotations

import math
import re

from ha.commands.status import TIMEOUT_S, current_settings, find_problems
from ha.commands.unlock_advice import as_recorded, read_records, unlock_advice
from ha.failover.unlock import decide_unlock
from ha.quorum.vote_record import quorum_of
from ha.tests.simulation import commands
from ha.tests.simulation.cluster import Cluster, Node
from ha.tests.simulation.scheduler import Scheduler, Violation
from ha.tests.simulation.steps import failure_of

PATIENCE_S = 60.0
"""How long the operator waits for writes before reading the status."""
UNLOCK = re.compile(r"`kube-flask unlock (\S+)((?: --without \S+)*)`$")


def statuses(cluster: Cluster) -> list[dict]:
    """Return the agents' answers, as `ha status` collects them."""

    def status(name: str) -> dict:
        answer = cluster.named(name).request("GET /status", timeout_s=TIMEOUT_S)
        return answer.body if answer else {"name": name, "error": "no answer"}

    settings = cluster.nodes[0].settings
    current = current_settings(settings, [status(one.name) for one in settings.instances])
    return [status(one.name) for one in current.instances]


def follow_status(cluster: Cluster) -> None:
    """Remove what blocks the cluster, if the status names it: a step that keeps failing, or a lost quorum."""
    failing = {
        (node, step) for node in cluster.nodes for step, times in node.failing.items() if times == math.inf
    }
    if failing and not Scheduler.active.poll(lambda: not cluster.why_unhealthy(), PATIENCE_S, 0.25):
        _require_named(cluster, failing)
    for node in cluster.nodes:
        node.failing.clear()
    if cluster.losses > cluster.members // 2:
        await_writes(cluster, may_unlock=True)
    cluster.losses = 0


def _require_named(cluster: Cluster, failing: set[tuple[Node, str]]) -> None:
    """Check that the status shows the error of a step that keeps failing. It may alternate with other messages."""
    messages: list[str] = []

    def is_named() -> bool:
        messages[:] = find_problems(statuses(cluster), [])
        is_shown = any(
            node.name in one and failure_of(step) in one for one in messages for node, step in failing
        )
        return is_shown or not cluster.why_unhealthy()

    if not Scheduler.active.poll(is_named, PATIENCE_S, 1.0) and cluster.losses <= cluster.members // 2:
        raise Violation(
            "cause not named", f"{cluster.why_unhealthy()}; the status says: {'; '.join(messages)}"
        )


def await_writes(cluster: Cluster, *, may_unlock: bool, within_s: float = PATIENCE_S) -> None:
    """Wait until writes are acknowledged again. If they are not, run the command that the status names."""
    scheduler, began = Scheduler.active, Scheduler.active.now
    if scheduler.poll(lambda: cluster.ledger.last_at > began + 0.5, within_s, 0.25):
        return
    nodes = statuses(cluster)
    messages = [*find_problems(nodes, []), *unlock_advice(cluster.nodes[0].settings, nodes)]
    scheduler.note("operator", "; ".join(messages))
    if not may_unlock:
        raise Violation("needs an operator", f"no write for {within_s:.0f} s")
    if messages[-1].endswith("`kube-flask restore --in-place --at latest`"):
        if why := commands.restore(cluster):
            raise Violation("dead end", f"the command of the status fails: {why}")
        return
    if not (command := UNLOCK.search(messages[-1])):
        raise Violation("dead end", "the status names no command")
    _unlock(cluster, command[1], command[2].split()[1::2], nodes)


def _unlock(cluster: Cluster, name: str, without: list[str], nodes: list[dict]) -> None:
    node, records = cluster.named(name), read_records({one["name"]: one for one in nodes})
    settings = as_recorded(node.settings, records)
    plan = decide_unlock(settings, quorum_of(settings), records, without)
    cluster.ledger.allow_loss()
    answer = node.request("POST /unlock", {"voters": list(plan.voters), "without": without}, 75.0)
    cluster.counts["unlocks"] += 1
    if answer is None or answer.status != 200:
        raise Violation("dead end", f"the command of the status fails: {answer and answer.body}")
