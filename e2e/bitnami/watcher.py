"""Watches the old instances' roles and containers, and which pod each of the application's connections reaches."""

from __future__ import annotations

import re
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from itertools import groupby
from pathlib import Path

from e2e.bitnami.application import Attempt
from e2e.bitnami.old_release import SERVICE, OldRelease
from kube_flask.chaos.deadlines import DEADLINES

__all__ = ["OLD_PGPOOL", "Watcher", "watching"]

POLL_S, SAMPLE_S = 2, 0.5
QUERY = f"SELECT extract(epoch FROM now()), pg_is_in_recovery() \\watch {SAMPLE_S}"
SAMPLER = f'while echo; do psql -qAt <<<"$1" 2>/dev/null; sleep {SAMPLE_S}; done'
"""Runs in each instance's container, because an unready pod has no DNS name. It ends when its output is closed."""
FIELDS = (
    "{.metadata.name}",
    "{.status.podIP}",
    "{.spec.nodeName}",
    "{.status.containerStatuses[0].state.running.startedAt}",
    "{.status.containerStatuses[0].ready}",
)
PODS = f"--output=jsonpath={{range .items[*]}}{','.join(FIELDS)} {{end}}"
CONNECTION = re.compile(r"src=(\S+) dst=\S+ sport=(\d+) dport=5432 .*?src=(\S+)")
"""A line of the kernel's connection table: the client's address and port, and the address that responds."""
OLD_PGPOOL, KUBE_FLASK, NO_POD = "old pgpool", "kube-flask", "no pod"


@dataclass
class Watcher:
    """What has been seen since the start, with times since the epoch."""

    old: OldRelease
    folder: Path
    containers: dict[tuple[str, str], float] = field(default_factory=dict)
    """When each container of an instance was first seen, by its pod and start time."""
    unready: list[tuple[float, str]] = field(default_factory=list)
    _reached: dict[tuple[str, int], list[tuple[float, str]]] = field(default_factory=dict)
    _names: dict[str, str] = field(default_factory=dict)

    def poll(self, samplers: ExitStack) -> None:
        """Read the pods and the connections once, and start a sampler in each new container."""
        nodes = set()
        for line in self.old("get", "pods", PODS).split():
            pod, address, node, started, ready = line.split(",")
            self._names[address] = pod
            if pod.startswith("client-") and started:
                nodes.add(node)
            if pod in self.old.pods and ready != "true":
                self.unready.append((time.time(), pod))
            if pod in self.old.pods and started and (pod, started) not in self.containers:
                self.containers[pod, started] = time.time()
                self._sample(pod, samplers)
        for node in nodes:
            self._read_connections(node)

    def _sample(self, pod: str, samplers: ExitStack) -> None:
        command = [*self.old.kubectl.program, *self.old.in_instance(pod, SAMPLER, QUERY)]
        with (self.folder / f"{pod}.roles").open("a") as file:
            process = subprocess.Popen(command, stdout=file, stderr=subprocess.DEVNULL)
        samplers.enter_context(process)
        samplers.callback(process.kill)

    def _read_connections(self, node: str) -> None:
        read = "docker", "exec", node, "grep", "dport=5432", "/proc/net/nf_conntrack"
        table = subprocess.run(read, capture_output=True, text=True, timeout=DEADLINES.api_call, check=False)
        for client, port, server in CONNECTION.findall(table.stdout):
            if (pod := self._names.get(client, "")).startswith("client-"):
                self._reached.setdefault((pod, int(port)), []).append(
                    (time.time(), self._names.get(server, ""))
                )

    def reached(self, attempt: Attempt) -> str:
        """Return what the Service chose for an attempt's connection."""
        seen = self._reached.get((attempt.pod, attempt.port), [])
        pod = next((name for at, name in seen if at > attempt.opened and name), "")
        if not pod:
            return NO_POD
        return OLD_PGPOOL if pod.startswith(SERVICE) else KUBE_FLASK

    def primaries(self, since: float = 0) -> list[str]:
        """Return the pods that were primary, in order. A failover adds one, and two primaries at once alternate."""
        samples = sorted(
            (float(at), file.stem)
            for file in self.folder.glob("*.roles")
            for at in re.findall(r"^([\d.]+)\|f$", file.read_text(), re.MULTILINE)
        )
        return [pod for pod, _ in groupby(pod for at, pod in samples if at > since)]

    def sampled(self, since: float) -> list[str]:
        """Return the pods whose role has been read after `since`."""
        return sorted(file.stem for file in self.folder.glob("*.roles") if _last_sample(file) > since)


def _last_sample(file: Path) -> float:
    return max(map(float, re.findall(r"^([\d.]+)\|", file.read_text(), re.MULTILINE)), default=0)


@contextmanager
def watching(old: OldRelease, folder: Path) -> Iterator[Watcher]:
    """Watch in a thread until the block ends."""
    watcher, done = Watcher(old, folder), threading.Event()

    def watch() -> None:
        while not done.wait(POLL_S):
            with suppress(subprocess.SubprocessError):
                watcher.poll(samplers)

    with ExitStack() as samplers:
        watcher.poll(samplers)
        thread = threading.Thread(target=watch)
        thread.start()
        try:
            yield watcher
        finally:
            done.set()
            thread.join()
