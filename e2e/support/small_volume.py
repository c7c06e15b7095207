"""Moves an instance's volume to a small tmpfs, so that tests can fill it. kind's volumes are plain directories."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from e2e.conftest import LOGS
from e2e.support.evidence import save_diagnostics
from e2e.support.kubectl import Kubectl
from e2e.support.platform import wait_healthy
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget

__all__ = ["FOLDER", "fill", "free_mb", "free_space", "small_volume"]

FOLDER = "/var/lib/postgresql"
BALLAST = f"{FOLDER}/ballast"
SHRINK = """
set -e
held=$(du -sm "$1" | cut -f1)
rm -rf /var/tmp/kept && cp -a "$1" /var/tmp/kept
mount -t tmpfs -o "size=$((held + $2))m,mode=0777" tmpfs "$1"
cp -a /var/tmp/kept/. "$1"/ && rm -rf /var/tmp/kept
"""
RESTORE = """
umount "$1" || umount -l "$1"
find "$1" -mindepth 1 -delete
"""
"""Unmounts the tmpfs and empties the directory beneath it.

That directory holds an outdated record of the instance's votes in elections, which must not reappear.
"""


@contextmanager
def small_volume(target: KindTarget, kubectl: Kubectl, instance: str, spare_mb: int) -> Iterator[None]:
    """Limit an instance's volume to `spare_mb` of free space. On exit, the instance is cloned onto its real volume."""
    node = kubectl.get("pod", instance)["spec"]["nodeName"]
    folder = _folder(kubectl, instance)
    _while_down(target, kubectl, instance, node, SHRINK, folder, str(spare_mb))
    try:
        wait_healthy(target)
        yield
    except Exception:
        # Save the logs now: the cleanup below replaces the pod.
        save_diagnostics(kubectl, target.facts().members, LOGS / f"small-volume-{instance}")
        raise
    finally:
        _while_down(target, kubectl, instance, node, RESTORE, folder)
        wait_healthy(target)


def fill(kubectl: Kubectl, instance: str) -> None:
    """Fill the volume with a ballast file."""
    _inside(kubectl, instance, f"cat /dev/zero > {BALLAST} 2>/dev/null || true")


def free_space(kubectl: Kubectl, instance: str) -> None:
    """Delete the ballast file that `fill` wrote."""
    _inside(kubectl, instance, f"rm -f {BALLAST}")


def free_mb(kubectl: Kubectl, instance: str) -> int:
    """Return the volume's free space in MB, according to df."""
    return int(_inside(kubectl, instance, f"df --output=avail -m {FOLDER} | tail -1"))


def _inside(kubectl: Kubectl, instance: str, script: str) -> str:
    return kubectl("exec", instance, "--container=postgres", "--", "sh", "-c", script)


def _folder(kubectl: Kubectl, instance: str) -> str:
    """Return the volume's directory on its Kubernetes node."""
    claim = kubectl.get("pvc", f"data-{instance}")
    volume = kubectl.get("pv", claim["spec"]["volumeName"])["spec"]
    path: str = (volume.get("hostPath") or volume["local"])["path"]
    return path


def _while_down(
    target: KindTarget, kubectl: Kubectl, instance: str, node: str, script: str, *arguments: str
) -> None:
    """Run a script on the instance's Kubernetes node while its pod is stopped and the volume is unused."""
    kubectl("cordon", node)
    try:
        kubectl("delete", "pod", instance, "--wait=false")
        eventually(lambda: _containers(kubectl, instance), lambda left: not left, within=DEADLINES.drained)
        command = ["sh", "-c", script, "sh", *arguments]
        target.access.control.nodes.run(node, command, timeout_s=DEADLINES.command)
    finally:
        kubectl("uncordon", node)


def _containers(kubectl: Kubectl, instance: str) -> list[str]:
    """Return the pod's running containers. A replacement pod has none while the node is cordoned."""
    pods = kubectl.get("pods", f"--field-selector=metadata.name={instance}")
    states = [status for pod in pods for status in pod["status"].get("containerStatuses", [])]
    return [status["name"] for status in states if "running" in status["state"]]
