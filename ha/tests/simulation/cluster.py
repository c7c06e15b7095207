"""The simulated cluster: a node for each instance, with its pod, kubelet, watchdog and repmgrd."""

from __future__ import annotations

import signal
from collections import Counter
from dataclasses import replace
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any

from ha.base.settings import MAX_VOTERS, Member, Pgpool, Postgres, Secrets, Settings, Timing
from ha.decider.state import State
from ha.net.http import Answer, Route
from ha.node.agent import Agent
from ha.quorum.record import GENESIS, NEVER, Epoch
from ha.tests.simulation import postgres as model
from ha.tests.simulation.ledger import Branch, Ledger, Wal
from ha.tests.simulation.network import Network
from ha.tests.simulation.scheduler import Process, Scheduler, Violation
from ha.tests.simulation.steps import STEPS

GRACE_S = 90.0
PROBE_S, PROBE_FAILURES = 5.0, 6
"""The period and timeout of the liveness probe, and the number of failures after which the kubelet kills the agent."""
HOOK_S = 60.0
SETTINGS = Settings(
    me="postgres-0",
    cluster="kube-flask",
    members=tuple(Member(f"postgres-{ordinal}.invalid") for ordinal in range(3)),
    pools="pgpool.invalid",
    sync_standbys=1,
    port=5432,
    agent_port=8008,
    postgres=Postgres(100, 64),
    timing=Timing("safe", 1, 3, 1, 1, 3, 3),
    pgpool=Pgpool(32, 9898, 1000, 30),
    secrets=Secrets(),
    volume=Path("/nonexistent/volume"),
    run=Path("/nonexistent/run"),
)
FAST = replace(SETTINGS, timing=Timing("fast", 1, 2, 1, 1, 3, 2))


class Node:
    """One instance's node and pod. The kubelet restarts the container unless a fault holds it down."""

    def __init__(self, cluster: Cluster, ordinal: int) -> None:
        self.cluster, self.ordinal, self.name = cluster, ordinal, f"postgres-{ordinal}"
        self.settings = replace(cluster.settings, me=self.name)
        self.disk = model.Disk()
        self.agent = Process(self.name, self, is_alive=False)
        self.postgres: model.Postgres | None = None
        self.routes: dict[str, Route] = {}
        self.is_up, self.holds, self.start_at = True, 0, 0.0
        self.lag_s, self.login_s, self.listed_members = 0.0, 0.005, 0
        self.recovery_s = 0.0
        """How much longer than usual PostgreSQL needs to start."""
        self.failing: dict[str, float] = {}
        """For each step of a procedure, how many more times it fails here."""
        self.replay_bytes = 20 * model.RECORD_BYTES
        """How much WAL is replayed in one step, in which the primary writes one record."""
        self.is_terminating, self.revision, self.uid = False, cluster.revision, 0
        self.annotations: dict[str, str] = {}
        self.state = State.STOPPED
        """The state that the agent has last reported."""
        self._program: Agent | None = None

    @property
    def phase(self) -> str:
        """What PostgreSQL is doing."""
        return self.postgres.phase if self.postgres else "exited"

    @property
    def is_impaired(self) -> bool:
        """Whether a fault keeps the agent or its PostgreSQL from running at a useful speed."""
        is_paused = self.agent.is_paused or (self.phase != "exited" and self.postgres.is_paused)
        return is_paused or not self.is_up or self.disk.is_stalled

    def fails(self, step: str) -> bool:
        """Return whether this step fails now."""
        assert step in STEPS, step
        if not self.failing.get(step):
            return False
        self.failing[step] -= 1
        self.cluster.counts[f"failed {step}"] += 1
        Scheduler.active.note("fault", f"{step} fails on {self.name}")
        return True

    def primary_for(self, client: Node) -> model.Postgres | None:
        """Return PostgreSQL if it is a primary and accepts a connection from that node."""
        accepts = self.phase == "primary" and not self.postgres.is_paused
        return self.postgres if accepts and self.cluster.network.connects(self, client) else None

    def request(self, route: str, body: Any = None, timeout_s: float = 2.0) -> Answer | None:
        """Send a request as the operator or the kubelet. Return None if there is no response."""
        try:
            return self.cluster.network.request(None, self, route, body, timeout_s)
        except OSError:
            return None

    def step(self, now: float) -> None:
        """Start the container if that is due, and let PostgreSQL work."""
        if not self.agent.is_alive:
            if not self.holds and now >= self.start_at and self.ordinal < self.cluster.members:
                self._start()
        elif self.is_up and self.postgres is not None:
            self.postgres.step(now)

    def kill(self, why: str) -> None:
        """End the container. If the pod was terminating, the controller replaces it."""
        scheduler = Scheduler.active
        if not self.agent.is_alive:
            return
        scheduler.note(self.name, f"container: {why}")
        self.agent.is_alive, self.routes, self._program, self.state = False, {}, None, State.STOPPED
        if self.postgres is not None:
            self.postgres.exit("with its container")
        self.cluster.network.reset(self)
        self.start_at = scheduler.now + scheduler.random.uniform(1.0, 3.0)
        if self.is_terminating:
            self.is_terminating, self.revision, self.annotations = False, self.cluster.revision, {}
            self.uid += 1

    def terminate(self) -> None:
        """Delete the pod: SIGTERM now, and SIGKILL after the grace period."""
        scheduler, agent = Scheduler.active, self.agent
        if self.is_terminating or self._program is None:
            return
        self.is_terminating = True
        scheduler.spawn(agent, "signal", partial(self._program.end, signal.SIGTERM))
        scheduler.call_in(
            GRACE_S, lambda: agent.is_alive and self._kill_stuck("has not exited after SIGTERM")
        )

    def _kill_stuck(self, why: str) -> None:
        if not self.cluster.was_impaired:
            raise Violation("wait without an end", f"the agent of {self.name} {why}")
        self.kill(f"SIGKILL, because the agent {why}")

    def _start(self) -> None:
        scheduler = Scheduler.active
        scheduler.note(self.name, "container: starts")
        self.settings = self.settings.resized(self.cluster.members)
        self.agent, self.postgres = Process(self.name, self, lag_s=self.lag_s), None
        scheduler.spawn(self.agent, "main", self._run_agent)
        scheduler.spawn(scheduler.outside, "kubelet", partial(self._probe_liveness, self.agent), PROBE_S)
        if self.cluster.has_repmgrd:
            scheduler.spawn(self.agent, "repmgrd", self._run_repmgrd)

    def _run_agent(self) -> None:
        self._program = Agent(self.settings)
        self._program.run()
        self.kill("the agent has exited")

    def _probe_liveness(self, agent: Process) -> None:
        scheduler, failures = Scheduler.active, 0
        while agent.is_alive and failures < PROBE_FAILURES:
            next_at, answer = scheduler.now + PROBE_S, self.request("GET /livez", timeout_s=PROBE_S)
            failures = 0 if not self.is_up or (answer and answer.status == 200) else failures + 1
            scheduler.block(max(0.0, next_at - scheduler.now))
        if agent.is_alive:
            self._kill_stuck("fails its liveness probe")

    def _run_repmgrd(self) -> None:
        """Call repmgrd's hooks when the last upstream has accepted no connection for some seconds."""
        scheduler, upstream = Scheduler.active, None
        while True:
            scheduler.block(5.0)
            if self.phase != "standby":
                upstream = None
            elif upstream is None or upstream.primary_for(self):
                upstream = self.postgres.link.primary.node if self.postgres.link else upstream
            elif not scheduler.poll(partial(upstream.primary_for, self), 3.0, 1.0):
                upstream, answer = None, self.request("POST /validate", timeout_s=HOOK_S)
                scheduler.note(self.name, f"repmgrd: {answer and answer.body}")
                if answer and answer.status == 200:
                    self.request("POST /promote", timeout_s=HOOK_S)


class Cluster:
    """Five nodes, of which the first `members` have a pod. copy_s: the longest time of a clone or rewind."""

    def __init__(self, settings: Settings, members: int, *, has_repmgrd: bool, copy_s: float) -> None:
        self.settings, self.members, self.has_repmgrd, self.copy_s = settings, members, has_repmgrd, copy_s
        self.network, self.ledger, self.pids, self.revision = Network(), Ledger(), count(1), "old"
        self.counts: Counter[str] = Counter()
        self.unknown_transitions: list[str] = []
        self.was_impaired = False
        self.losses = 0
        """How many volumes and vote records have been lost."""
        self.verify_s = copy_s / 4
        """How long the verification of a finished clone takes."""
        self.all_nodes = [Node(self, ordinal) for ordinal in range(MAX_VOTERS)]
        self._by_name = {node.name: node for node in self.all_nodes}
        Scheduler.active.call_in(0.01, self._step)

    @property
    def nodes(self) -> list[Node]:
        """The nodes of the configured instances."""
        return self.all_nodes[: self.members]

    @property
    def primary(self) -> Node:
        """The node that has acknowledged the last write."""
        return self.named(self.ledger.last.branch.owner) if self.ledger.last else self.nodes[0]

    @property
    def standbys(self) -> list[Node]:
        """The other configured nodes."""
        return [node for node in self.nodes if node is not self.primary]

    def named(self, name: str) -> Node:
        """Return a node."""
        return self._by_name[name]

    def fill_volumes(self, ahead: Node) -> None:
        """Give all instances the data of a stopped cluster, in which one has the most WAL and so wins the election."""
        first = Branch("postgres-0", 0, 1, 0, None)
        for node in self.nodes:
            node.disk.vote = replace(GENESIS, leading=NEVER, sizes=((self.members, Epoch(0)),))
            node.disk.wal = Wal(first, (2 if node is ahead else 1) * model.RECORD_BYTES)

    def why_unhealthy(self) -> str | None:
        """Return why the cluster does not have one working primary from which all other instances stream."""
        primary = self.primary
        if primary.phase != "primary" or Scheduler.active.now - self.ledger.last_at > 0.5:
            return "no instance acknowledges writes"
        if primary.postgres.members != self.members:
            return f"the primary counts {primary.postgres.members} voting instances"
        for node in self.all_nodes:
            if node.ordinal >= self.members:
                if node.agent.is_alive:
                    return f"the removed {node.name} still runs"
            elif (
                node.is_terminating
                or node.revision != self.revision
                or node.disk.is_corrupt
                or node.disk.is_damaged
            ):
                return f"{node.name} is not yet replaced or repaired"
            elif node is not primary and not _streams(node, primary):
                return f"{node.name} does not stream from {primary.name}, or admits no clients"
        return None

    def _step(self) -> None:
        scheduler = Scheduler.active
        for node in self.all_nodes:
            node.step(scheduler.now)
        scheduler.call_in(model.STEP_S * scheduler.random.uniform(0.4, 1.6), self._step)


def _streams(node: Node, primary: Node) -> bool:
    postgres = node.postgres
    return (
        node.phase == "standby"
        and postgres.has_walreceiver
        and postgres.link.primary is primary.postgres
        and postgres.is_open
    )
