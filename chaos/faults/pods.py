"""Faults of pods: deleted, or signals to some of their processes as the node sees them.

Signals are sent from the node: the first process of a container ignores SIGSTOP from inside.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import partial

from chaos.clients.scheduling import at_once
from chaos.faults.control import RUNNING, ClusterFault, Control, FaultError, moment, script
from chaos.kube import KubeError
from chaos.targets.target import TargetError, wait_until

PROCESSES, SIGNAL = script("processes"), script("signal")
FOUND_S = 20.0
"""How long it may take until the process is there: another fault may just have ended it."""


@dataclass(eq=False)
class SignalFault(ClusterFault):
    """SIGKILL or SIGSTOP for some processes of one pod. The heal sends SIGCONT to those that were stopped."""

    choose: Callable[[Sequence[Process]], Sequence[Process]]
    signal: str
    """KILL or STOP."""

    def inject(self) -> float:
        """Send the signal. Raises FaultError when there is no such process within FOUND_S."""
        at = wait_until(self._send, FOUND_S, self._healed)
        if at is None and not self._healed.is_set():
            raise FaultError(f"{self.name} found nothing to hit in {self.on}{self._why}")
        return at or time.monotonic()

    def _send(self) -> float | None:
        """Return the moment, None when nothing was hit: `_why` tells more, unless the fault is healed already."""
        self._why = "; see `kubectl get pods` whether it runs"
        try:
            node = self.control.node_of(self.on)
            tickets = [it.ticket for it in self.choose(processes_of(self.control, node, self.on))]
            if not tickets or (self.signal == "STOP" and not self.breaks(node, SIGNAL, "CONT", *tickets)):
                return None
            before = time.monotonic()
            lines = self.control.sh(node, SIGNAL, self.signal, *tickets)
        except TargetError as error:
            self._why = f": {error}"
            return None
        return moment(lines, before) if any(line.startswith("sent ") for line in lines) else None


def processes_of(control: Control, node: str, pod: str) -> list[Process]:
    """Return the processes of a pod, including those of a predecessor that still runs. Raises FaultError."""
    return parse(control.sh(node, PROCESSES, pod))


# `postgres: CLUSTER: USER DATABASE HOST(PORT) WHAT`; the name of the cluster is there when it is set.
# The titles of what sends and receives WAL look the same.
BACKEND = re.compile(
    r"postgres: (?:[^ ]+: )?(?!walsender |walreceiver )([^ ]+) [^ ]+ (?:\[local\]|[^ ]+\(\d+\)) "
)
OWN_USERS = ("repmgr", "postgres")
"""The platform's own connections; killing one tests the same, but no client's write is under way in it."""
PAUSE = "catatonit"
"""What holds a pod's namespaces on the nodes we build; `pause` on others."""


@dataclass(frozen=True)
class Process:
    """One process at one moment, by its number on the node."""

    pid: int
    parent: int
    container: int
    """The number of its container's first process."""
    start: int
    """In ticks since the node's boot: tells it from a later process of the same number."""
    comm: str
    command: str

    @property
    def ticket(self) -> str:
        """What the script that sends signals takes."""
        return f"{self.pid}:{self.start}"


def parse(lines: Iterable[str]) -> list[Process]:
    """Return the processes that the script PROCESSES printed."""
    processes = []
    for line in filter(None, lines):
        numbers, _, command = line.partition("|")
        pid, container, rest = numbers.split(" ", 2)
        comm, _, stat = rest.rpartition(") ")
        # The 4th and the 22nd field of /proc/PID/stat; the first two are cut off.
        parent, start = stat.split()[1], stat.split()[19]
        processes.append(Process(int(pid), int(parent), int(container), int(start), comm, command.strip()))
    return processes


def backend(processes: Sequence[Process]) -> list[Process]:
    """Return the oldest backend of a client, else one of the platform's own connections.

    The oldest, because a fresh connection is gone before a signal arrives.
    """
    titles = {process: BACKEND.match(process.command) for process in processes if process.comm == "postgres"}
    users = {process: title[1] for process, title in titles.items() if title}
    return sorted(users, key=lambda process: (users[process] in OWN_USERS, process.start))[:1]


def agent(processes: Sequence[Process]) -> list[Process]:
    """Return the agent of a node or a pool, the first process of its container."""
    return [process for process in containers(processes) if process.comm == "ha"]


def containers(processes: Sequence[Process]) -> list[Process]:
    """Return the first process of every container: with it the whole container ends."""
    return [process for process in processes if process.pid == process.container and process.comm != PAUSE]


def eldest(processes: Sequence[Process], comm: str) -> list[Process]:
    """Return the processes of a name whose parent has another one: the postmaster of `postgres`."""
    alike = [process for process in processes if process.comm == comm]
    pids = {process.pid for process in alike}
    return [process for process in alike if process.parent not in pids]


def family(processes: Sequence[Process], comm: str) -> list[Process]:
    """Return the eldest, then all it started."""
    first = eldest(processes, comm)
    return [*first, *(process for process in processes if process.comm == comm and process not in first)]


# -- the pod itself --------------------------------------------------------------------------------


class PodLost(ClusterFault):
    """A pod whose object is deleted without grace while its containers are killed.

    The deletion alone would leave the containers their grace period; the kill alone would let the kubelet
    start them again in place.
    """

    def inject(self) -> float:
        """Delete and kill at the same time. Raises FaultError."""
        node = self.control.node_of(self.on)
        alive = self.control.nodes.states().get(node) == RUNNING
        firsts = containers(processes_of(self.control, node, self.on)) if alive else []
        calls: list[Callable[[], object]] = []
        if firsts:
            calls.append(partial(self.control.sh, node, SIGNAL, "KILL", *(first.ticket for first in firsts)))
        calls.append(partial(_delete, self.control, self.on, 0))
        at = time.monotonic()
        at_once(calls)
        return at


class PodDeleted(ClusterFault):
    """A pod that is deleted with the grace period of its manifest."""

    def inject(self) -> float:
        """Ask for the deletion. Raises FaultError."""
        at = time.monotonic()
        _delete(self.control, self.on, None)
        return at


def todo_pod_lost(control: Control, name: str, on: str) -> PodLost:
    """Aim at the first Ready pod of the application, unless one is named. Raises TargetError when there is none."""
    ready = [pod.name for pod in control.kube.pods("todo") if pod.stands] if on == "cluster" else [on]
    if not ready:
        raise FaultError("No pod of the application is Ready; see `kubectl get pods`.")
    return PodLost(control, name, ready[0])


def _delete(control: Control, pod: str, grace_s: int | None) -> None:
    try:
        control.kube.delete_pod(pod, grace_s)
    except KubeError as error:
        if not error.is_missing:
            raise
