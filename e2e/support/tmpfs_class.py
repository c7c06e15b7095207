"""An imitated StorageClass whose volumes are tmpfs mounts, so that they really fill up and really grow."""

from __future__ import annotations

import json
import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

from e2e.support.kubectl import Kubectl
from e2e.support.resizer import patch
from kube_flask.base.volumes import claim_of, number
from kube_flask.chaos.deadlines import DEADLINES

__all__ = ["TmpfsClass", "tmpfs_class"]

POLL_S = 2.0


class TmpfsClass:
    """Provisions and resizes the claims of one namespace on one node. The class is named like the namespace."""

    def __init__(self, kubectl: Kubectl, name: str) -> None:
        self._kubectl, self.name = kubectl, name
        workers = kubectl.get("nodes", "--selector=!node-role.kubernetes.io/control-plane")
        self._node = workers[-1]["metadata"]["name"]
        self._folder = f"/var/local/{name}"
        self._provisioned: set[str] = set()
        self.is_stuck = False
        """While this is true, resizes stay pending."""

    def create(self, kind: str, name: str, **fields: Any) -> None:
        """Create a cluster-scoped object that `remove` deletes."""
        version = "storage.k8s.io/v1" if kind == "StorageClass" else "v1"
        metadata = {"name": name, "labels": {"tmpfs-class": self.name}}
        text = json.dumps({"apiVersion": version, "kind": kind, "metadata": metadata, **fields})
        command = [*self._kubectl.program, "apply", "--filename=-"]
        subprocess.run(
            command, input=text.encode(), check=True, capture_output=True, timeout=DEADLINES.api_call
        )

    def run(self, stopping: threading.Event) -> None:
        """Serve the claims until the event is set."""
        while not stopping.wait(POLL_S):
            for item in self._kubectl.get("pvc", f"--namespace={self.name}"):
                claim, volume = claim_of(item), f"{self.name}-{item['metadata']['uid']}"
                if volume not in self._provisioned:
                    self._provision(volume, item, claim.asked)
                elif claim.capacity and not claim.has(claim.asked) and not self.is_stuck:
                    self._resize(volume, claim.name, claim.asked)

    def remove(self) -> None:
        """Delete the class and its volumes."""
        self._kubectl("delete", "storageclass,pv", f"--selector=tmpfs-class={self.name}", "--wait=false")
        self._on_node(f"umount -l {self._folder}/*; rmdir {self._folder}/* {self._folder}; true")

    def _provision(self, volume: str, item: Any, size: str) -> None:
        path = f"{self._folder}/{volume}"
        self._on_node(f"mkdir -p {path} && mount -t tmpfs -o size={number(size):.0f},mode=0777 tmpfs {path}")
        on_node = {"key": "kubernetes.io/hostname", "operator": "In", "values": [self._node]}
        spec = {
            "storageClassName": self.name,
            "capacity": {"storage": size},
            "accessModes": ["ReadWriteOnce"],
            "hostPath": {"path": path},
            "claimRef": {key: item["metadata"][key] for key in ("namespace", "name", "uid")},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_node]}]}},
        }
        self.create("PersistentVolume", volume, spec=spec)
        self._provisioned.add(volume)

    def _resize(self, volume: str, claim: str, size: str) -> None:
        capacity = {"capacity": {"storage": size}}
        patch(self._kubectl, "pv", volume, {"spec": capacity})
        self._on_node(f"mount -o remount,size={number(size):.0f} {self._folder}/{volume}")
        patch(
            self._kubectl,
            "pvc",
            claim,
            {"status": capacity},
            "--subresource=status",
            f"--namespace={self.name}",
        )

    def _on_node(self, script: str) -> None:
        command = ["docker", "exec", self._node, "sh", "-c", script]
        subprocess.run(command, check=True, capture_output=True, timeout=DEADLINES.command)


@contextmanager
def tmpfs_class(kubectl: Kubectl, namespace: str) -> Iterator[TmpfsClass]:
    """Provide the class, at first without allowVolumeExpansion. Its pods must be deleted before the context exits."""
    driver, stopping = TmpfsClass(kubectl, namespace), threading.Event()
    driver.create("StorageClass", namespace, provisioner="kube-flask.test/tmpfs")
    with ThreadPoolExecutor(1) as thread:
        running = thread.submit(driver.run, stopping)
        try:
            yield driver
        finally:
            stopping.set()
            running.exception()
            driver.remove()
            running.result()
