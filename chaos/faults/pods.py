"""Faults of pods: deleting a pod, or sending signals to some of its processes.

Signals are sent from the node, because a container's PID 1 ignores SIGSTOP from inside the container.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial

from kube_flask.chaos.clients.scheduling import at_once
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.faults.control import RUNNING, ClusterFault, Control, FaultError, injection_time, script
from kube_flask.chaos.kube import KubeError
from kube_flask.chaos.target import TargetError, wait_until

PROCESSES, SIGNAL = script("processes"), script("signal")
FOUND_S = 20.0
"""How long to wait for the target process to exist. Another fault may have just killed it."""


@dataclass(eq=False)
class SignalFault(ClusterFault):
    """SIGKILL or SIGSTOP for some processes of one pod. The heal sends SIGCONT to those that were stopped."""

    choose: Callable[[Sequence[Process]], Sequence[Process]]
    signal: str
    """KILL or STOP."""
    _met_termination: bool = field(default=False, init=False)

    def inject(self) -> float:
        """Send the signal. Raises FaultError when there is no such process, also in the pod's replacement."""
        at = wait_until(self._send, FOUND_S, self._healed)
        if at is None and self._met_termination:
            # A terminating primary stops repmgrd at once, and may serve for half a minute before its pod is replaced.
            at = wait_until(self._send, DEADLINES.drained, self._healed)
        if at is None and not self._healed.is_set():
            raise FaultError(f"{self.name} found no matching process in {self.on}{self._why}")
        return at or time.monotonic()

    def _send(self) -> float | None:
        """Send the signal and return the time. Return None if no process got it, with the reason in `_why`."""
        self._why = "; check with `kubectl get pods` that the pod is running"
        try:
            node = self.control.node_of(self.on)
            targets = [it.pid_and_start for it in self.choose(processes_of(self.control, node, self.on))]
            if not targets:
                self._met_termination |= self.control.kube.pod(self.on).ending
                return None
            if self.signal == "STOP" and not self.register_undo(node, SIGNAL, "CONT", *targets):
                return None
            before = time.monotonic()
            lines = self.control.sh(node, SIGNAL, self.signal, *targets)
        except TargetError as error:
            self._why = f": {error}"
            return None
        return injection_time(lines, before) if any(line.startswith("sent ") for line in lines) else None


def processes_of(control: Control, node: str, pod: str) -> list[Process]:
    """Return the processes of a pod, including those of a predecessor that still runs. Raises FaultError."""
    return parse(control.sh(node, PROCESSES, pod, control.kube.namespace))


# Matches a backend's process title, `postgres: CLUSTER: USER DATABASE HOST(PORT) ACTIVITY`. CLUSTER appears only if
# cluster_name is set. WAL senders and receivers have similar titles and are excluded.
BACKEND = re.compile(
    r"postgres: (?:[^ ]+: )?(?!walsender |walreceiver )([^ ]+) [^ ]+ (?:\[local\]|[^ ]+\(\d+\)) "
)
OWN_USERS = ("repmgr", "postgres")
"""kube-flask's own roles. Killing one of their backends has the same effect, but interrupts no client write."""
PAUSE = "catatonit"
"""The sandbox process that holds a pod's namespaces on this project's kind nodes; other nodes call it `pause`."""


@dataclass(frozen=True)
class Process:
    """A snapshot of one process. PIDs are those of the node's PID namespace."""

    pid: int
    parent: int
    container: int
    """The PID of its container's init process."""
    start: int
    """The start time in clock ticks since boot. It distinguishes this process from a later one with the same PID."""
    comm: str
    command: str
    is_stopped: bool = False

    @property
    def pid_and_start(self) -> str:
        """The `pid:start` argument that the signal script expects."""
        return f"{self.pid}:{self.start}"


def parse(lines: Iterable[str]) -> list[Process]:
    """Parse the output of the PROCESSES script."""
    processes = []
    for line in filter(None, lines):
        numbers, _, command = line.partition("|")
        pid, container, rest = numbers.split(" ", 2)
        comm, _, stat = rest.rpartition(") ")
        # ppid and starttime are fields 4 and 22 of /proc/PID/stat; `stat` starts at field 3.
        state, parent, start = stat.split()[0], stat.split()[1], stat.split()[19]
        ids = int(pid), int(parent), int(container), int(start)
        processes.append(Process(*ids, comm, command.strip(), is_stopped=state == "T"))
    return processes


def backend(processes: Sequence[Process]) -> list[Process]:
    """Return the oldest client backend, or else the oldest backend of kube-flask's own roles.

    The oldest is chosen because a short-lived connection may close before the signal arrives.
    """
    titles = {process: BACKEND.match(process.command) for process in processes if process.comm == "postgres"}
    users = {process: title[1] for process, title in titles.items() if title}
    return sorted(users, key=lambda process: (users[process] in OWN_USERS, process.start))[:1]


def agent(processes: Sequence[Process]) -> list[Process]:
    """Return the node agent or the pool agent, which is its container's init process."""
    return [process for process in init_processes(processes) if process.comm == "ha"]


def init_processes(processes: Sequence[Process]) -> list[Process]:
    """Return the init process of every container. Killing it terminates the whole container."""
    return [process for process in processes if process.pid == process.container and process.comm != PAUSE]


def top_level(processes: Sequence[Process], comm: str) -> list[Process]:
    """Return the processes named `comm` whose parent has another name; for `postgres`, that is the postmaster."""
    alike = [process for process in processes if process.comm == comm]
    pids = {process.pid for process in alike}
    return [process for process in alike if process.parent not in pids]


def all_named(processes: Sequence[Process], comm: str) -> list[Process]:
    """Return all processes named `comm`, with the top-level ones first."""
    first = top_level(processes, comm)
    return [*first, *(process for process in processes if process.comm == comm and process not in first)]


# -- deleting a pod --------------------------------------------------------------------------------


class PodLost(ClusterFault):
    """Force-deletes a pod and kills its containers at the same time.

    Deleting alone would give the containers time to shut down. Killing alone would let the kubelet restart them in
    place.
    """

    def inject(self) -> float:
        """Delete and kill at the same time. Raises FaultError."""
        node = self.control.node_of(self.on)
        alive = self.control.nodes.states().get(node) == RUNNING
        inits = init_processes(processes_of(self.control, node, self.on)) if alive else []
        calls: list[Callable[[], object]] = []
        if inits:
            calls.append(
                partial(self.control.sh, node, SIGNAL, "KILL", *(first.pid_and_start for first in inits))
            )
        calls.append(partial(_delete, self.control, self.on, 0))
        at = time.monotonic()
        at_once(calls)
        return at


class PodDeleted(ClusterFault):
    """Deletes a pod with its normal termination grace period."""

    def inject(self) -> float:
        """Request the deletion. Raises FaultError."""
        at = time.monotonic()
        _delete(self.control, self.on, None)
        return at


def todo_pod_lost(control: Control, name: str, on: str) -> PodLost:
    """Target the named application pod, or the first Ready one. Raises TargetError if none is Ready."""
    ready = [pod.name for pod in control.kube.pods("todo") if pod.is_available] if on == "cluster" else [on]
    if not ready:
        raise FaultError("No pod of the application is Ready; see `kubectl get pods`.")
    return PodLost(control, name, ready[0])


def _delete(control: Control, pod: str, grace_s: int | None) -> None:
    try:
        control.kube.delete_pod(pod, grace_s)
    except KubeError as error:
        if not error.is_missing:
            raise
