"""GKE's nodes: gcloud resets and recreates them, and kubectl runs commands on them through a privileged pod."""

from __future__ import annotations

import json
import os
import re
import shlex
import subprocess
import threading
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import NoReturn, cast

from kube_flask.base.kubectl import EXEC_EXIT_NOTICE, Kubectl
from kube_flask.chaos.faults.control import RUN_S, RUNNING, ClusterFault, FaultError, injection_time, script
from kube_flask.chaos.faults.kinds import DROP_RULES, FaultKind
from kube_flask.chaos.faults.kinds import KINDS as ALL
from kube_flask.chaos.faults.nodes import HOG, HOG_S, CpuHog, wait_ready
from kube_flask.chaos.kube import COMPONENT
from kube_flask.chaos.target import wait_until
from kube_flask.chaos.targets.gke.timed_cut import TimedCut
from kube_flask.gke.settings import GkeSettings
from kube_flask.gke.tool import PROGRAMS, named

JOB = "kube-flask-chaos"
"""The name of the Job that runs the clients."""
SHELL_DAEMONSET = "kube-flask-chaos-shells"
"""The DaemonSet of the privileged pods."""
RUNNER = "kube-flask.dev/chaos-runner"
"""The label on those pods that identifies the chaos process which created them."""
# Enter the namespaces of the node's init process, so that commands run as if on the node's console.
NSENTER = ("nsenter", "--target=1", "--mount", "--uts", "--ipc", "--net", "--pid", "--")
TAIL = 400
VARIABLE = re.compile(r"'(\$[A-Z][A-Z0-9_]*)'")

CALL_S = 120.0
"""The default timeout of one command."""
UP_S = 600.0
"""A VM takes 1 to 2 min to stop and about 1 min to start. Its instance group may be repairing it meanwhile."""
RECREATE_S = 600.0
POLL_S = 5.0
SLACK_S = 20.0
"""Extra time for a command's round trip to the node, through the API server and the kubelet."""
READY_S = 180.0
BOOTING = "booting"
DOWN = ("terminated", "stopped", "suspended")
ABSENT = ("node-paused", "api-server-stopped")
"""Faults that GKE cannot do: a VM cannot be paused without notifying its OS, and Google runs the control plane."""


@dataclass(frozen=True)
class Command:
    """One command line with its input."""

    words: tuple[str, ...]
    stdin: str = ""
    piped: str = ""
    """A shell command whose output is the input, for binary data."""
    into: str = ""
    """For --dry-run: the shell variable that keeps the output for later commands."""

    @property
    def line(self) -> str:
        """The command as it can be pasted into a shell."""
        # Use double quotes for a word that is a variable, so that the shell expands it.
        line = VARIABLE.sub(r'"\1"', shlex.join(self.words))
        if self.piped:
            line = f"{self.piped} | {line}"
        elif self.stdin:
            text = self.stdin.rstrip("\n")
            # Let the shell expand the here-document only if it refers to a variable.
            line = f"{line} <<{'EOF' if '$' in text else repr('EOF')}\n{text}\nEOF\n"
        return f"{self.into}=$({line})" if self.into else line.rstrip("\n")


def gcloud(settings: GkeSettings, *words: str) -> Command:
    """Return a `gcloud compute` command for the cluster's project, regardless of gcloud's default project."""
    return Command(("gcloud", "compute", *words, f"--project={settings.project}"))


def kubectl(settings: GkeSettings, *words: str, stdin: str = "") -> Command:
    """Return a kubectl command in the platform's namespace."""
    return Command(tuple(Kubectl(settings.kubectl, namespace=settings.namespace).command(*words)), stdin)


def into_pod(settings: GkeSettings, pod: str, *argv: str, stdin: str | None = None) -> Command:
    """Return a `kubectl exec` into the first container of a pod or Job. It gets --stdin unless `stdin` is None."""
    flags = () if stdin is None else ("--stdin",)
    return kubectl(settings, "exec", *flags, pod, "--", *argv, stdin=stdin or "")


class CommandRunner:
    """Runs gcloud and kubectl commands. --dry-run substitutes a subclass that prints them."""

    def run(self, command: Command, timeout_s: float = CALL_S) -> str:
        """Return the command's stdout. Raises FaultError with the end of its error output."""
        name = named(shlex.join(command.words))
        given = command.stdin.encode()
        if command.piped:
            # No check: if this fails, the command that reads its output fails too.
            given = subprocess.run(command.piped, shell=True, stdout=subprocess.PIPE, check=False).stdout
        try:
            done = subprocess.run(
                command.words,
                input=given,
                env=os.environ | {"CLOUDSDK_CORE_DISABLE_PROMPTS": "1"},
                capture_output=True,
                timeout=timeout_s,
                check=False,
                # Ctrl-C must not kill this command, which may be part of a heal.
                start_new_session=True,
            )
        except subprocess.TimeoutExpired as error:
            raise FaultError(f"`{name}` did not finish within {timeout_s:g} s.") from error
        except OSError as error:
            raise FaultError(f"`{name}` cannot be run ({error}); {PROGRAMS['gcloud']}.") from error
        if done.returncode:
            output = (done.stderr or done.stdout).decode(errors="replace")
            raise FaultError(f"`{name}` failed: {' '.join(output.split())[-TAIL:]}.")
        return done.stdout.decode(errors="replace")


@dataclass(frozen=True)
class VirtualMachine:
    """The Compute Engine VM of a node."""

    state: str
    """`running`, `stopping`, `terminated`, `provisioning`, ... as Google calls it."""
    zone: str
    group: str
    """The managed instance group that recreates it."""
    created_at: str = ""
    """Its creationTimestamp."""


def instances_in(text: str) -> dict[str, VirtualMachine]:
    """Parse `gcloud compute instances list --format=json` into VMs by name. Raises ValueError and KeyError."""
    instances = {}
    for item in json.loads(text):
        metadata = {pair["key"]: pair.get("value", "") for pair in item.get("metadata", {}).get("items", ())}
        zone, group = item["zone"].rpartition("/")[2], str(metadata.get("created-by", "")).rpartition("/")[2]
        instances[item["name"]] = VirtualMachine(
            item["status"].lower(), zone, group, item.get("creationTimestamp", "")
        )
    return instances


def shells_in(text: str) -> dict[str, str]:
    """Parse `kubectl get pods --output=json` into the name of the Ready privileged pod on each node."""
    return {
        item["spec"]["nodeName"]: item["metadata"]["name"]
        for item in json.loads(text)["items"]
        if "deletionTimestamp" not in item["metadata"]
        and any(c["type"] == "Ready" and c["status"] == "True" for c in item["status"].get("conditions", ()))
    }


class GkeNodes:
    """The nodes of one GKE cluster. `runner` is the ID of the chaos process whose privileged pods are used."""

    def __init__(self, tool: CommandRunner, settings: GkeSettings, runner: str = "") -> None:
        self._tool, self._settings, self._runner = tool, settings, runner
        self._pods: dict[str, str] = {}
        self._pods_lock = threading.Lock()
        self._booting: set[str] = set()
        """The nodes that were reset. Google calls them running, although no command reaches them yet."""

    def run(self, node: str, argv: Sequence[str], timeout_s: float = RUN_S) -> str:
        """Run a command on a node and return its stdout, retrying if the node's pod changed. Raises FaultError."""
        known = node in self._pods
        try:
            return self._run(node, argv, timeout_s)
        except FaultError as error:
            # A command that did run on the node must not run twice.
            if EXEC_EXIT_NOTICE in str(error) or not known:
                raise
        self._pods.clear()
        return self._run(node, argv, timeout_s)

    def _run(self, node: str, argv: Sequence[str], timeout_s: float) -> str:
        with self._pods_lock:
            if node not in self._pods and not wait_until(lambda: self._found(node), READY_S, every_s=POLL_S):
                raise FaultError(
                    f"No pod of {SHELL_DAEMONSET} is ready on {node} after {READY_S:g} s; see `kubectl get pods`."
                )
            pod = self._pods[node]
        return self._tool.run(into_pod(self._settings, pod, *NSENTER, *argv), timeout_s + SLACK_S)

    def _found(self, node: str) -> bool:
        ours = f"--selector={COMPONENT}={SHELL_DAEMONSET},{RUNNER}={self._runner}"
        listing = kubectl(self._settings, "get", "pods", ours, "--output=json")
        self._pods |= shells_in(self._tool.run(listing))
        return node in self._pods

    def instances(self) -> dict[str, VirtualMachine]:
        """Return the VMs of the cluster's nodes by name. Raises FaultError."""
        s = self._settings
        ours = f"labels.goog-k8s-cluster-name={s.name} AND labels.goog-k8s-cluster-location={s.region}"
        if found := instances_in(
            self._tool.run(gcloud(s, "instances", "list", f"--filter={ours}", "--format=json"))
        ):
            return found
        raise FaultError(f"No VM belongs to {s.description}; see `gcloud compute instances list`.")

    def states(self) -> Mapping[str, str]:
        """Return the state of every node. Raises FaultError."""
        return {name: BOOTING if name in self._booting else vm.state for name, vm in self.instances().items()}

    def kill(self, node: str) -> None:
        """Reset a node's VM. Raises FaultError.

        `instances stop` would shut the node down in order, and its instance group would then recreate it.
        """
        self._booting.add(node)
        self._compute(node, "instances", "reset", node)
        self._pods.pop(node, None)

    def start(self, node: str) -> None:
        """Wait until a node's VM runs, starting it if it is stopped. Raises FaultError."""
        deadline = time.monotonic() + UP_S
        self._booting.discard(node)
        while (state := self.states().get(node, "gone")) != RUNNING:
            if time.monotonic() > deadline:
                raise FaultError(
                    f"{node} is {state} and does not run after {UP_S:g} s; see the Cloud console."
                )
            if state in DOWN:
                self._compute(node, "instances", "start", node)
            else:
                time.sleep(POLL_S)

    def recreate(self, node: str) -> None:
        """Have the instance group delete and recreate a node's VM. Raises FaultError."""
        group = self._instance(node).group
        if not group:
            raise FaultError(f"{node} belongs to no managed instance group, so it cannot be recreated.")
        self._compute(node, "instance-groups", "managed", "recreate-instances", group, f"--instances={node}")

    def pause(self, node: str) -> NoReturn:
        """Raise FaultError, because GKE nodes cannot be paused."""
        raise FaultError(f"{node} cannot be paused: Google has no such command.")

    unpause = pause

    def _instance(self, node: str) -> VirtualMachine:
        found = self.instances()
        if node not in found:
            raise FaultError(f"There is no VM {node}; the cluster has {', '.join(found)}.")
        return found[node]

    def _compute(self, node: str, *words: str) -> None:
        zone = self._instance(node).zone
        self._tool.run(gcloud(self._settings, *words, f"--zone={zone}", "--quiet"), UP_S)


class NodeReset(ClusterFault):
    """A fault in which a node loses its power, and boots again at once."""

    def __post_init__(self) -> None:
        self._reset_at: float | None = None

    def inject(self) -> float:
        """Reset the node's VM. Raises FaultError."""
        at = time.monotonic()
        self.control.nodes.kill(self.on)
        self._reset_at = time.time()
        return at

    def heal(self) -> None:
        """Wait until the new kubelet reports that the node is Ready. Raises FaultError."""
        if self._reset_at is not None:
            wait_ready(self.control, {self.on: self._reset_at})
        self.control.nodes.start(self.on)


class NodeBusy(CpuHog):
    """Busy loops outside the privileged pod's cgroup, whose tiny CPU weight would let them delay no other pod."""

    def inject(self) -> float:
        """Start the loops. Raises FaultError."""
        before = time.monotonic()
        return injection_time(self.control.sh(self.on, script("in_own_cgroup"), HOG, str(HOG_S)), before)


class NodeRecreated(ClusterFault):
    """A fault in which the instance group recreates a node under the same name, with an empty boot disk."""

    def __post_init__(self) -> None:
        # Only the target gke has this fault.
        self._nodes = cast(GkeNodes, self.control.nodes)
        self._former: str | None = None

    def inject(self) -> float:
        """Start the recreation. Raises FaultError."""
        self._former = self._nodes.instances()[self.on].created_at
        at = time.monotonic()
        self._nodes.recreate(self.on)
        return at

    def heal(self) -> None:
        """Wait until the new VM runs and its node is Ready. Raises FaultError."""
        if self._former is None:
            return
        began = time.time()
        if not wait_until(self._is_recreated, RECREATE_S):
            raise FaultError(f"{self.on} was not recreated within {RECREATE_S:g} s; see the Cloud console.")
        wait_ready(self.control, {self.on: began})

    def _is_recreated(self) -> bool:
        found = self._nodes.instances().get(self.on)
        return found is not None and found.state == RUNNING and found.created_at != self._former


KINDS: Mapping[str, FaultKind] = {
    **{name: kind for name, kind in ALL.items() if name not in ABSENT},
    **{
        name: replace(ALL[name], make=partial(TimedCut, places=DROP_RULES[f"cut {how}"], isolating=True))
        for name, how in (("node-cut", "both"), ("node-deaf", "incoming"), ("node-mute", "outgoing"))
    },
    "cpu-hog": replace(ALL["cpu-hog"], make=NodeBusy),
    "node-killed": replace(ALL["node-killed"], make=NodeReset, summary="the node's VM is reset"),
    "node-recreated": FaultKind(
        "node-recreated",
        "the node's VM is deleted and recreated by its managed instance group",
        "node",
        NodeRecreated,
    ),
}
"""The faults of the gke target: the common ones that GKE supports, and `node-recreated`."""
