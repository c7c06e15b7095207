"""Runs the pairs on the kind cluster: one history for each condition, in which its events happen in turn.

A history is the log of all events of one run. To heal a fault is to undo it.
"""

from __future__ import annotations

import random
import time
from collections import deque
from collections.abc import Generator, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import psycopg2

from kube_flask.chaos.campaign import new_history
from kube_flask.chaos.checkers.judge import judge
from kube_flask.chaos.clients.generator import LocalLoad, Workload
from kube_flask.chaos.clients.ledger import one_line_error
from kube_flask.chaos.clients.patient import PatientLedger, PatientLogins
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.events import PATIENT, FaultMark
from kube_flask.chaos.experiment import Experiment
from kube_flask.chaos.history import History, stream
from kube_flask.chaos.pairs.cluster import Cluster, require
from kube_flask.chaos.pairs.conditions import NEED_LOOP_DEVICE, Condition, condition_of
from kube_flask.chaos.pairs.ordinary_events import EVENTS
from kube_flask.chaos.pairs.plan import OF_STANDBY, SWITCHOVER, Round
from kube_flask.chaos.pairs.summary import Played
from kube_flask.chaos.progress import SILENT, Progress, RunError
from kube_flask.chaos.run import Recording, recording, wait_ready
from kube_flask.chaos.target import Fault, TargetError
from kube_flask.chaos.targets.kind import KindTarget

RATE = 8.0
"""Writes a second of each client. A wait counts from 0.4 s, so the interval must be well below that."""
PROMISE = "While the primary is healthy, its clients lose at most 1 s, or 4 s with a switchover."
SET_UP_S = 45.0
"""Until a condition holds. The agent needs up to 15 s to start a clone."""


def run_pairs(
    target: KindTarget, rounds: Sequence[Round], folder: Path, progress: Progress = SILENT
) -> Generator[Played]:
    """Play the rounds on an entered target, and yield the result of each. Raises TargetError and RunError."""
    wait_ready(target, progress)
    snapshot = target.snapshot()
    if len(snapshot.members) < 3 or len(snapshot.pools) < 2:
        raise TargetError(
            "The pairs need three instances and two pooler pods, as a plain `kube-flask up` has."
        )
    cluster = Cluster(target, random.Random(rounds[0].seed).choice(snapshot.named("standbys")))
    needs_device = any(one.condition in NEED_LOOP_DEVICE for one in rounds)
    if needs_device:
        progress.step(f"moving the volume of {cluster.sick} onto a loop device; this restarts it")
    with target.on_loop_devices([cluster.sick]) if needs_device else nullcontext():
        waiting = deque(rounds)
        while waiting:
            one = waiting.popleft()
            played = _play(cluster, one, new_history(folder / one.condition), progress)
            yield played
            if left := one.events[len(played.round.events) :]:
                waiting.appendleft(replace(one, events=left))


def _clients(cluster: Cluster) -> list[Workload]:
    """Return a client that logs in for each write, and one that keeps its session, at each port of one pooler pod."""
    cluster.pooler, ports = min(cluster.poolers().items())
    return [
        client
        for name, port in ports._asdict().items()
        for client in (
            PatientLogins(f"{name}-login", RATE, [port], cluster.login, sessions=1),
            PatientLedger(f"{name}{PATIENT}", RATE, [port], cluster.login, sessions=1),
        )
    ]


def _place_primary(cluster: Cluster, progress: Progress, *, before_sick: bool) -> None:
    """Switch over if the sick instance is primary, or with `before_sick` unless it has the next ordinal.

    Among equal standbys, a switchover chooses the next ordinal. The agent then has to notice the condition.
    """
    members, primary = cluster.target.access.clients.members, cluster.find_primary()
    wanted = members[members.index(cluster.sick) - 1]
    if primary == cluster.sick or (before_sick and primary != wanted):
        progress.step(f"switching over to {wanted}, so that {cluster.sick} is next in line")
        cluster.ha(f"switchover {wanted}")
        wait_ready(cluster.target, progress)
        cluster.find_primary()


def _play(cluster: Cluster, one: Round, path: Path, progress: Progress) -> Played:
    """Play a round until its end, or until a pair cannot be completed or has left no sick standby."""
    target = cluster.target
    wait_ready(target, progress)
    is_of_standby = one.condition in OF_STANDBY
    _place_primary(cluster, progress, before_sick=is_of_standby and SWITCHOVER in one.events)
    clients, changes = _clients(cluster), float(SWITCHOVER in one.events)
    experiment = Experiment(
        name=f"pairs-{one.condition}",
        promise=PROMISE,
        workloads={client.name: client.rate for client in clients},
        bounds={"promotions": changes, "failovers": changes, "deposed": DEADLINES.fenced},
    )
    progress.step(f"{one.condition}, with {', '.join(one.events)}; history: {path}")
    done, why = list[str](), ""

    def load(run: str, history: History) -> LocalLoad:
        return LocalLoad(clients, history, run)

    with recording(target, experiment, path, seed=one.seed, progress=progress, clients=load) as live:
        live.wait_steady(DEADLINES.served)
        held = _Held(live, condition_of(cluster, one))
        for event in one.events:
            done.append(event)
            why = _pair(cluster, one, event, held)
            if why or cluster.primary == cluster.sick or (is_of_standby and one.is_ended_by(event)):
                break
    return Played(replace(one, events=tuple(done)), path, judge(stream(path)), why)


@dataclass
class _Held:
    """A condition during a recording, which heals it at the end."""

    live: Recording
    condition: Condition
    _fault: Fault | None = None
    _since: float = 0.0

    def ensure(self) -> None:
        """Set the condition up, unless it still holds. Raises RunError, TargetError and psycopg2.Error."""
        if self._fault is not None:
            if time.monotonic() - self._since < self.condition.renew_s and self.condition.holds():
                return
            self.live.faults.heal(self._fault)
            self.live.wait_steady(DEADLINES.served)
        self._fault, self._since = self.live.faults.apply(self.condition.fault()), time.monotonic()
        require(self.condition.holds, "the condition holds", SET_UP_S)


def _pair(cluster: Cluster, one: Round, event: str, held: _Held) -> str:
    """Let an event happen during the condition. Return why that could not be verified, or ""."""
    live, condition = held.live, held.condition
    mark = partial(FaultMark, one.pair(event), on=cluster.primary)
    try:
        held.ensure()
        live.progress.step(one.pair(event))
        live.history.append(mark("inject", time.monotonic()))
        try:
            EVENTS[event](cluster, one)
            if not one.is_ended_by(event):
                require(condition.holds, "the condition still holds after the event", SET_UP_S)
            live.wait_steady(DEADLINES.served)
        finally:
            live.history.append(mark("heal", time.monotonic()))
    except (RunError, TargetError, psycopg2.Error) as error:
        live.progress.note(f"{one.pair(event)} is invalid: {one_line_error(error)}")
        return one_line_error(error)
    return ""
