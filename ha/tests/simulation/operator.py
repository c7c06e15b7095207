"""An operator who does only what `ha status` says."""

from __future__ import annotations

import re

from ha.commands.status import current_settings, find_problems
from ha.commands.unlock_advice import read_records, unlock_advice
from ha.failover.unlock import decide_unlock
from ha.quorum.sizes import newest
from ha.quorum.vote_record import quorum_of
from ha.tests.simulation.cluster import Cluster
from ha.tests.simulation.scheduler import Scheduler, Violation

PATIENCE_S = 60.0
"""How long the operator waits for writes before reading the status."""
UNLOCK = re.compile(r"kubectl -n \S+ exec -it (\S+) -- ha unlock((?: --without \S+)*)$")


def statuses(cluster: Cluster) -> list[dict]:
    """Return the agents' answers, as `ha status` collects them."""

    def status(name: str) -> dict:
        answer = cluster.named(name).request("GET /status", timeout_s=0.5)
        return answer.body if answer else {"name": name, "error": "no answer"}

    settings = cluster.nodes[0].settings
    current = current_settings(settings, [status(one.name) for one in settings.instances])
    return [status(one.name) for one in current.instances]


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
    if not (command := UNLOCK.search(messages[-1])):
        raise Violation("dead end", "the status names no command")
    _unlock(cluster, command[1], command[2].split()[1::2], nodes)


def _unlock(cluster: Cluster, name: str, without: list[str], nodes: list[dict]) -> None:
    node, records = cluster.named(name), read_records({one["name"]: one for one in nodes})
    settings = node.settings.resized(newest(records[name].memory))
    plan = decide_unlock(settings, quorum_of(settings), records, without)
    cluster.ledger.allow_loss()
    answer = node.request("POST /unlock", {"voters": list(plan.voters), "without": without}, 75.0)
    cluster.counts["unlocks"] += 1
    if answer is None or answer.status != 200:
        raise Violation("dead end", f"the command of the status fails: {answer and answer.body}")
