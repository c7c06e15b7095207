"""Faults, slow phases and operator commands. Each is a generator that begins, yields while it lasts, and then ends."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from random import Random
from typing import Any

from ha.postgres.limits.disk_space import MB
from ha.tests.simulation.cluster import Node
from ha.tests.simulation.postgres import RECORD_BYTES, Disk
from ha.tests.simulation.scheduler import Scheduler, Violation

Fault = Callable[[Node, Random], Iterator[None]]
BUSY_LAG_S = 0.6
"""The longest wait for a CPU on a saturated node."""
WATCHDOG_S = {"safe": 6.0, "fast": 4.0}


@contextmanager
def _changed(owner: Any, name: str, value: Any, normal: Any) -> Iterator[None]:
    Scheduler.active.note(
        "fault", f"{name} = {value:.3g}" if isinstance(value, float) else f"{name} = {value}"
    )
    setattr(owner, name, value)
    yield
    setattr(owner, name, normal)


def _cut(node: Node, links: list[tuple[int, int]]) -> Iterator[None]:
    Scheduler.active.note("fault", "drops " + " ".join(f"{source}>{target}" for source, target in links))
    node.cluster.network.cuts += links
    yield
    for link in links:
        node.cluster.network.cuts.remove(link)


def _others(node: Node) -> list[int]:
    return [other.ordinal for other in node.cluster.all_nodes if other is not node]


def kill_postgres(node: Node, _: Random) -> Iterator[None]:
    """Kill the postmaster."""
    if node.postgres is not None:
        node.postgres.exit("SIGKILL")
    yield


def kill_pod(node: Node, _: Random) -> Iterator[None]:
    """Kill the container, and keep it down."""
    node.holds += 1
    node.kill("SIGKILL")
    yield
    node.holds -= 1


def power_off(node: Node, random: Random) -> Iterator[None]:
    """End the node without closing its connections."""
    with _changed(node, "is_up", False, True):
        yield from kill_pod(node, random)


def lose_volume(node: Node, random: Random) -> Iterator[None]:
    """Replace the volume with an empty one."""
    node.kill("SIGKILL")
    node.disk, node.postgres = Disk(), None
    node.cluster.losses += 1
    yield from kill_pod(node, random)


def lose_vote_record(node: Node, random: Random) -> Iterator[None]:
    """Delete vote.json."""
    node.kill("SIGKILL")
    node.disk.vote = None
    node.cluster.losses += 1
    yield from kill_pod(node, random)


def pause_agent(node: Node, _: Random) -> Iterator[None]:
    """Stop the agent's process. Its watchdog stops a primary after some seconds."""
    scheduler, agent, postgres = Scheduler.active, node.agent, node.postgres

    def watchdog() -> None:
        if agent.is_paused and node.is_up and postgres is not None and postgres.phase == "primary":
            postgres.exit("by the watchdog")

    agent.is_paused = node.cluster.was_impaired = True
    scheduler.call_in(WATCHDOG_S[node.settings.timing.profile], watchdog)
    yield
    scheduler.resume(agent)


def pause_node(node: Node, random: Random) -> Iterator[None]:
    """Freeze the virtual machine."""
    with _changed(node, "is_up", False, True):
        yield from pause_agent(node, random)


def pause_postmaster(node: Node, _: Random) -> Iterator[None]:
    """Send SIGSTOP to the postmaster."""
    node.cluster.was_impaired = True
    with _changed(node.postgres or Disk(), "is_paused", True, False):
        yield


def stall_disk(node: Node, _: Random) -> Iterator[None]:
    """Let no write to the volume complete."""
    node.cluster.was_impaired = True
    with _changed(node.disk, "is_stalled", True, False):
        yield


def isolate(node: Node, _: Random) -> Iterator[None]:
    """Drop all packets from and to the node."""
    return _cut(
        node, [link for other in _others(node) for link in ((node.ordinal, other), (other, node.ordinal))]
    )


def drop_outgoing(node: Node, _: Random) -> Iterator[None]:
    """Drop the packets that the node sends."""
    return _cut(node, [(node.ordinal, other) for other in _others(node)])


def drop_incoming(node: Node, _: Random) -> Iterator[None]:
    """Drop the packets that the node would receive."""
    return _cut(node, [(other, node.ordinal) for other in _others(node)])


def cut_link(node: Node, random: Random) -> Iterator[None]:
    """Drop the packets between the node and one other, in one direction or both."""
    other = random.choice([one.ordinal for one in node.cluster.nodes if one is not node])
    return _cut(node, random.sample([(node.ordinal, other), (other, node.ordinal)], random.choice((1, 2))))


def split(node: Node, random: Random) -> Iterator[None]:
    """Cut the largest possible minority, with this node, off from the rest."""
    rest = [one.ordinal for one in node.cluster.nodes if one is not node]
    few = [node.ordinal, *random.sample(rest, node.cluster.members // 2 - 1)]
    return _cut(node, [link for a in few for b in rest if b not in few for link in ((a, b), (b, a))])


def slow_disk(node: Node, random: Random) -> Iterator[None]:
    """Make every fsync take up to 20 s, while the disk completes other writes."""
    with _changed(node.disk, "fsync_s", random.choice((0.3, 0.8, 3.0, 20.0, 20.0)), 0.0):
        yield


def slow_cpu(node: Node, random: Random) -> Iterator[None]:
    """Make each thread wait up to a quarter of a second for a CPU."""
    with _changed(node, "lag_s", random.uniform(0.02, 0.25), 0.0):
        node.agent.lag_s = node.lag_s
        yield
    node.agent.lag_s = 0.0


def busy_cpu(node: Node, _: Random) -> Iterator[None]:
    """Make each thread wait for a CPU, 300 ms on average."""
    with _changed(node, "lag_s", BUSY_LAG_S, 0.0):
        node.agent.lag_s = node.lag_s
        yield
    node.agent.lag_s = 0.0


def slow_logins(node: Node, random: Random) -> Iterator[None]:
    """Make each login take seconds."""
    with _changed(node, "login_s", random.uniform(1.0, 8.0), 0.005):
        yield


def slow_replay(node: Node, random: Random) -> Iterator[None]:
    """Replay WAL more slowly than the primary writes it."""
    with _changed(node, "replay_bytes", random.randint(10, RECORD_BYTES // 2), 20 * RECORD_BYTES):
        yield


def slow_network(node: Node, random: Random) -> Iterator[None]:
    """Delay all HTTP packets."""
    with _changed(node.cluster.network, "latency_s", random.uniform(0.02, 0.25), 0.001):
        yield


def delete_pod(node: Node, _: Random) -> Iterator[None]:
    """Delete the pod, as a drain does."""
    node.terminate()
    yield


def request_switchover(node: Node, random: Random) -> Iterator[None]:
    """Run `ha switchover` against this instance, with or without a target."""
    to = random.choice([None, *(one.name for one in node.cluster.nodes if one is not node)])
    agent, answer = node.agent, node.request("POST /switchover", {"to": to}, 120.0) if node.is_up else None
    Scheduler.active.note("operator", f"switchover from {node.name} to {to}: {answer and answer.body}")
    if answer is None and agent.is_alive and node.routes and node.is_up and not node.cluster.was_impaired:
        raise Violation("wait without an end", f"{node.name} has not answered `ha switchover`")
    yield


def fill_volume(node: Node, _: Random) -> Iterator[None]:
    """Leave less free space than the threshold for a switchover."""
    with _changed(node.disk, "free_bytes", 100 * MB, Disk.free_bytes):
        yield


def corrupt_pages(node: Node, _: Random) -> Iterator[None]:
    """Damage a page, which only a clone repairs."""
    node.disk.is_corrupt = True
    yield


OUTAGES: tuple[Fault, ...] = (
    *(kill_postgres, kill_pod, power_off, pause_agent, pause_node, pause_postmaster, stall_disk),
    *(isolate, drop_outgoing, drop_incoming, split),
)
"""The faults that put an instance out of service."""
LOSSES: tuple[Fault, ...] = (lose_volume, lose_vote_record)
SLOWNESS: tuple[Fault, ...] = (slow_disk, slow_cpu, slow_logins, slow_replay, slow_network)
PLANNED: tuple[Fault, ...] = (delete_pod, request_switchover, fill_volume, corrupt_pages)
"""The causes of a switchover."""
