"""The requests that reach an agent, as the `ha` commands, other agents and repmgrd send them."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from random import Random
from typing import Any

from ha.tests.simulation import faults
from ha.tests.simulation.cluster import Cluster, Node
from ha.tests.simulation.scheduler import Scheduler, Violation

ANSWER_S = 120.0
UPGRADE_S = 600.0
"""Longer than an upgrade's time limit and its wait for a primary of the old version."""


def send(node: Node, path: str, body: Any = None) -> str | None:
    """Send a request, and return its refusal. An agent that runs without a fault must answer."""
    cluster, agent, is_up = node.cluster, node.agent, node.is_up
    cluster.counts[f"{path} while {node.state.value}"] += 1
    answer = node.request(f"POST /{path}", body, ANSWER_S) if is_up else None
    Scheduler.active.note("operator", f"{path} {body} on {node.name}: {answer and answer.body}")
    if (
        answer is None
        and is_up
        and agent.is_alive
        and node.routes
        and node.is_up
        and not cluster.was_impaired
    ):
        raise Violation("wait without an end", f"{node.name} has not answered {path}")
    return None if answer and answer.status < 300 else f"{node.name}: {answer and answer.body}"


def _restore_step(nodes: Sequence[Node], step: str) -> str | None:
    scheduler, order, results = Scheduler.active, {"step": step, "lineage": "earlier", "at": "latest"}, []
    for node in nodes:
        scheduler.spawn(
            scheduler.outside, step, lambda node=node: results.append(send(node, "restore", order))
        )
    scheduler.poll(lambda: len(results) == len(nodes), ANSWER_S + 1, 0.1)
    return "; ".join(filter(None, results)) or None


def restore(cluster: Cluster) -> str | None:
    """Run `ha restore`, and again if it asks for that. Return why it was aborted without a change."""
    has_begun = False
    for _ in range(40):
        if why := _restore_step(cluster.nodes, "stop"):
            _restore_step(cluster.nodes, "release")
            if not has_begun:
                return why
        else:
            has_begun = True
            cluster.ledger.allow_loss()
            why = _restore_step(cluster.nodes[1:], "begin") or _restore_step(cluster.nodes[:1], "begin")
            if not why:
                return None
            # The command has shown the error, so the operator removes its cause.
            for node in cluster.nodes:
                node.failing.pop("set aside", None)
        Scheduler.active.block(5.0)
    raise Violation("dead end", f"`ha restore` keeps failing: {why}")


def upgrade(node: Node) -> str | None:
    """Run `ha upgrade` against this instance. Return why it was refused or has failed."""
    progress: dict[str, Any] = {}

    def has_ended() -> bool:
        answer = node.request("GET /upgrade")
        progress.update({"state": "failed", "error": "no answer", **(answer.body if answer else {})})
        return progress["state"] != "running"

    for is_confirmed in (False, True):
        if why := send(node, "upgrade", {"is_confirmed": is_confirmed}):
            return why
        if not Scheduler.active.poll(has_ended, UPGRADE_S, 0.25):
            raise Violation("wait without an end", f"the upgrade on {node.name}: {progress['steps']}")
        if progress["state"] != "passed":
            return progress["error"]
    node.cluster.counts["upgrades"] += 1
    return None


def _aborted_restore(node: Node, random: Random) -> None:
    send(node, "restore", {"step": "stop"})
    Scheduler.active.block(random.uniform(0, 3))
    send(node, "restore", {"step": "release"})


def _late_takeover(node: Node, random: Random) -> None:
    floor = node.disk.vote.floor if node.disk.vote else 0
    send(node, "stand", {"handoff": random.choice((0, floor))})


REQUESTS: dict[str, Callable[[Node, Random], object]] = {
    "switchover": lambda node, random: list(faults.request_switchover(node, random)),
    "upgrade": lambda node, _: upgrade(node),
    "restore": lambda node, _: restore(node.cluster),
    "aborted restore": _aborted_restore,
    "late takeover": _late_takeover,
    "repmgrd": lambda node, _: send(node, "validate"),
    # The operator has seen other voters. With the right ones, `ha unlock` during a partition may lose writes.
    "outdated unlock": lambda node, _: send(node, "unlock", {"voters": []}),
    "SIGTERM": lambda node, _: node.terminate(),
}
