"""Disk faults on kind, and the loop devices that they need; disks.sh does the work on the nodes.

The runner is the process that runs the experiment. To heal a fault is to undo it.
"""

# ruff: noqa: D102  Fault documents inject and heal.

from __future__ import annotations

import secrets
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from kube_flask.chaos.clients.scheduling import at_once
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.faults.control import ClusterFault, Control, FaultError, injection_time
from kube_flask.chaos.faults.kinds import FaultKind
from kube_flask.chaos.faults.nodes import cordon, uncordon
from kube_flask.chaos.faults.pods import init_processes, processes_of
from kube_flask.chaos.kube import KubeError
from kube_flask.chaos.target import wait_until

SCRIPT = Path(__file__).with_name("disks.sh").read_text()
IMAGE_SIZE = "16G"
"""The image is sparse. It fits two copies of a 2 GB table and its index (VACUUM FULL), their WAL, and a clone."""
BYTES_PER_S, WRITES_PER_S = 25 * 2**20, 120
"""The write limits of a small cloud disk."""
ACTION_S = 300.0
"""Deadline of one action on a node; the longest ones copy a volume."""
STALL_S = 600.0
"""A node thaws a frozen disk after this time if the runner has died. Processes blocked on it cannot even be killed."""


@dataclass(frozen=True)
class Disk:
    """The volume of one instance."""

    instance: str
    node: str

    def do(self, control: Control, action: str, *arguments: str) -> list[str]:
        """Run an action of disks.sh and return its output. Raises FaultError."""
        argv = ["sh", "-c", SCRIPT, "sh", action, self.instance, *arguments]
        return control.nodes.run(self.node, argv, ACTION_S).splitlines()


def loop_disks(control: Control) -> dict[Disk, str]:
    """Return the volumes on loop devices, each with its state: ok, impaired or failed. Raises FaultError."""
    listed = control.on_every_node(SCRIPT, "list")
    return {Disk(name, node): state for node in listed for name, state in map(str.split, listed[node])}


def require_loop_devices(control: Control) -> None:
    """Raise FaultError if the nodes cannot use loop devices."""
    try:
        control.on_every_node("losetup --find")
    except FaultError as error:
        raise FaultError(
            f"Disk faults need loop devices in the kernel that runs Docker, but {str(error).rstrip('.')}."
        ) from error


def attach(control: Control, instances: Sequence[str]) -> list[Disk]:
    """Move the volumes onto loop devices, which restarts their pods; return those moved. Raises TargetError."""
    require_loop_devices(control)
    attached = loop_disks(control)
    places = {name: control.kube.local_volume(f"data-{name}") for name in instances}
    folders = {Disk(name, node): folder for name, (node, folder) in places.items()}
    disks = [disk for disk in folders if disk not in attached]
    with _stopped(control, disks):
        at_once([partial(disk.do, control, "attach", folders[disk], IMAGE_SIZE) for disk in disks])
    return disks


def detach(control: Control) -> list[str]:
    """Move all volumes back into their plain directories; return what was done. Raises TargetError."""
    done = heal_disks(control)
    disks = list(loop_disks(control))
    with _stopped(control, disks):
        at_once([partial(disk.do, control, "detach") for disk in disks])
    return done + [f"The volume of {disk.instance} was moved back from its loop device." for disk in disks]


def heal_disks(control: Control) -> list[str]:
    """Undo the disk faults of any run; return what was done. Raises TargetError."""
    broken = {disk: state for disk, state in loop_disks(control).items() if state != "ok"}
    for disk in broken:
        disk.do(control, "thaw")
        disk.do(control, "unthrottle")
        disk.do(control, "unfill")
    _remount(control, [disk for disk, state in broken.items() if state == "failed"])
    return [f"The disk of {disk.instance} works again." for disk in broken]


def _remount(control: Control, disks: Sequence[Disk]) -> None:
    with _stopped(control, disks, grace_s=1):
        at_once([partial(disk.do, control, "remount") for disk in disks])


@contextmanager
def _stopped(control: Control, disks: Sequence[Disk], grace_s: int | None = None) -> Iterator[None]:
    """Keep the instances' pods off their nodes during the block. Raises TargetError."""
    nodes = {disk.node for disk in disks}
    try:
        for node in nodes:
            cordon(control, node)
        if not wait_until(lambda: all([_evicted(control, d, grace_s) for d in disks]), DEADLINES.drained):  # noqa: C419  every pod is deleted in the first round
            names = ", ".join(disk.instance for disk in disks)
            raise FaultError(f"{names} did not stop within {DEADLINES.drained:g} s; see `kubectl get pods`.")
        yield
    finally:
        for node in nodes:
            uncordon(control, node)


def _evicted(control: Control, disk: Disk, grace_s: int | None) -> bool:
    """Delete the instance's pod if it is on its node; return whether it has left. Raises KubeError.

    `grace_s` must not be 0, or the pod object would disappear before its containers have exited.
    """
    try:
        pod = control.kube.pod(disk.instance)
        if pod.node and not pod.ending:
            control.kube.delete_pod(disk.instance, grace_s)
    except KubeError as error:
        if error.is_missing:
            return True
        raise
    return not pod.node


class _DiskFault(ClusterFault):
    def __post_init__(self) -> None:
        """Find the instance's node. Raises TargetError."""
        self._disk = Disk(self.on, self.control.node_of(self.on))

    def _inject(self, action: str, *arguments: str) -> float:
        before = time.monotonic()
        return injection_time(self._disk.do(self.control, action, *arguments), before)


@dataclass(eq=False)
class DiskSlow(_DiskFault):
    """Limits the writes of the instance's current container to its volume."""

    bytes_per_s: int = BYTES_PER_S
    writes_per_s: int = WRITES_PER_S

    def inject(self) -> float:
        container = self.control.kube.pod(self.on).container_id
        if not self.register_undo(self._disk.node, SCRIPT, "unthrottle", self.on):
            return time.monotonic()
        return self._inject("throttle", container, str(self.bytes_per_s), str(self.writes_per_s))


class DiskFull(_DiskFault):
    """Allocates all free space of the volume to a file."""

    def inject(self) -> float:
        if not self.register_undo(self._disk.node, SCRIPT, "unfill", self.on):
            return time.monotonic()
        return self._inject("fill")


class DiskStalled(_DiskFault):
    """Freezes the file system: writes block, and reads still work."""

    def inject(self) -> float:
        self.control = replace(self.control, lease_s=STALL_S)
        stall = secrets.token_hex(4)
        if not self.register_undo(self._disk.node, SCRIPT, "thaw", self.on, stall):
            return time.monotonic()
        return self._inject("freeze", stall)


class DiskFailed(_DiskFault):
    """Shuts the file system down under the running instance. The heal replaces the pod and mounts it again."""

    def inject(self) -> float:
        return self._inject("shut_down")

    def heal(self) -> None:
        if loop_disks(self.control).get(self._disk) == "failed":
            _remount(self.control, [self._disk])
        uncordon(self.control, self._disk.node)


class PowerCut(DiskFailed):
    """Kills the instance and discards its unflushed writes. It stays down until the heal."""

    def inject(self) -> float:
        control, node = self.control, self._disk.node
        cordon(control, node)
        pids = [str(first.pid) for first in init_processes(processes_of(control, node, self.on))]
        at = self._inject("shut_down", *pids)
        _evicted(control, self._disk, grace_s=1)
        return at


DISK_FAULTS: Mapping[str, FaultKind] = {
    name: FaultKind(name, summary, "member", make)
    for name, make, summary in (
        ("disk-slow", DiskSlow, "the volume takes 25 MB and 120 writes a second"),
        ("disk-stalled", DiskStalled, "every write to the volume waits"),
        ("disk-failed", DiskFailed, "the volume returns I/O errors"),
        ("power-cut", PowerCut, "the instance is killed and its unflushed writes are lost"),
    )
}
"""The disk faults. They are not in kinds.yaml, from which random faults are drawn, for two reasons.

They need loop devices, and adding them would change which faults an existing random seed produces.
"""
