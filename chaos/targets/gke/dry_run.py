"""`--on gke --dry-run`: runs an experiment against a fake cluster that prints every command in order."""

# ruff: noqa: D102  The methods of DryRunCluster are documented in Kube and CommandRunner.

from __future__ import annotations

import argparse
import json
import shlex
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

from kube_flask.base.shell import Shell
from kube_flask.chaos.events import Sample, dump
from kube_flask.chaos.experiment import Experiment, FaultStep
from kube_flask.chaos.faults.pods import PROCESSES, SIGNAL
from kube_flask.chaos.kube import Kube, NodeInfo, PodInfo
from kube_flask.chaos.observers import recorder
from kube_flask.chaos.observers.on_node import command
from kube_flask.chaos.run import check
from kube_flask.chaos.target import MARK, Fault, Timed
from kube_flask.chaos.targets.clients import role_of
from kube_flask.chaos.targets.gke.clients import inside, pings
from kube_flask.chaos.targets.gke.gke_target import GkeTarget, as_settings_error, settings_of
from kube_flask.chaos.targets.gke.nodes import CALL_S, SHELL_DAEMONSET, Command, CommandRunner, kubectl
from kube_flask.chaos.targets.gke.timed_cut import WAS_CUT
from kube_flask.gke.plan import guard, to_remove
from kube_flask.gke.run import DOWN_IN_CLUSTER, Run
from kube_flask.gke.settings import GkeSettings

RUN = f"{MARK}-HHMMSS-abcdef"
MEMBERS = tuple(f"postgres-{number}" for number in range(3))
REPLICAS = {"statefulset": 3, "deployment": 2}
Say = Callable[[str], None]
# Example processes, as the node script lists them: PID, the container's first PID, name, parent PID, command line.
EXAMPLES = (
    (101, 101, "ha", 1, "python3 /opt/kube-flask/bin/ha node"),
    (102, 101, "postgres", 101, "postgres -D /var/lib/postgresql/data"),
    (103, 101, "postgres", 102, "postgres: kube-flask: todo todo 10.0.0.1(5000) INSERT"),
    (104, 101, "repmgrd", 101, "repmgrd -f /run/postgresql/repmgr.conf"),
    (105, 101, "pgpool", 101, "pgpool -D"),
)


class DryRunCluster(CommandRunner, Kube):
    """A fake of a default cluster, serving as both CommandRunner and Kube. It prints changes as shell commands.

    Upper-case names are placeholders for those of the real cluster.
    """

    def __init__(self, settings: GkeSettings, say: Say, members: Sequence[str] = MEMBERS) -> None:
        self._settings, self._say, self._members = settings, say, members
        self.namespace = settings.namespace
        pod_nodes = [f"NODE-OF-{member.upper()}" for member in members]
        self._instances = {node: _instance(node) for node in (*pod_nodes, "NODE-WITHOUT-POSTGRES")}
        self._pods = [_pod("postgres", member, node) for member, node in zip(members, pod_nodes, strict=True)]
        self._pods += [
            _pod(part, f"{part.upper()}-POD-{n}", pod_nodes[n % len(pod_nodes)])
            for part in ("pgpool", "todo")
            for n in range(2)
        ]
        self._marks: dict[str, dict[str, str]] = {}
        ready = {"conditions": [{"type": "Ready", "status": "True"}]}
        shells = [
            {"metadata": {"name": f"SHELL-ON-{node}"}, "spec": {"nodeName": node}, "status": ready}
            for node in self._instances
        ]
        samples = [Sample(member, 0, 0, "standby", streaming=1) for member in members]
        samples[0] = replace(samples[0], role="primary")
        self._answers = {
            PROCESSES: "\n".join(f"{a} {b} {c}) S {d} {'0 ' * 17}{a}000 0|{e}" for a, b, c, d, e in EXAMPLES),
            SIGNAL: "sent 102",
            WAS_CUT: "cut",
            f"={SHELL_DAEMONSET},": json.dumps({"items": shells}),
            "clients_in_pod sample": "\n".join(json.dumps(dump(sample)) for sample in samples),
            "ha status": json.dumps({"nodes": [{"name": member} for member in members], "why": []}),
        }
        """Canned output of commands other than gcloud, keyed by a substring of the command."""

    def run(self, command: Command, timeout_s: float = CALL_S) -> str:
        self._say(command.line)
        words = command.words
        if command.into:
            return f"${command.into}"
        if words[0] == "gcloud":
            return self._gcloud(words)
        if PROCESSES in words:
            self._say("#   the process IDs below are examples; this command prints the real ones")
        line = " ".join(words)
        return next((answer for part, answer in self._answers.items() if part in line), "")

    def _gcloud(self, words: tuple[str, ...]) -> str:
        if words[2] == "instance-groups":
            for instance in self._instances.values():
                instance["creationTimestamp"] = "recreated"
        return json.dumps(list(self._instances.values()))

    def _change(self, *words: str, stdin: str = "") -> None:
        self._say(kubectl(self._settings, *words, stdin=stdin).line)

    def __exit__(self, *error: object) -> None:
        pass

    def pods(self, component: str | None = None) -> list[PodInfo]:
        return [pod for pod in self._pods if component in (None, pod.component)]

    def pods_on(self, node: str) -> list[PodInfo]:
        return [pod for pod in self._pods if pod.node == node]

    def pod(self, name: str) -> PodInfo:
        return next(pod for pod in self._pods if pod.name == name)

    def node_infos(self) -> list[NodeInfo]:
        return [
            NodeInfo(name, f"ADDRESS-OF-{name}", f"POD-CIDR-OF-{name}", True, time.time(), True)
            for name in self._instances
        ]

    def config_map(self, name: str) -> dict[str, str]:
        members = [f"{member}.postgres" for member in self._members]
        config = {"members": members, "sync_standbys": 1, "timing": {"profile": "default"}}
        return {"ha.json": json.dumps(config)}

    def config_map_labels(self, name: str) -> dict[str, str]:
        return {}

    def secret(self, name: str) -> dict[str, str]:
        return {"password": f"PASSWORD-IN-{name.upper()}"}

    def images(self, kind: str, name: str) -> list[str]:
        return [f"{self._settings.registry}/{name}:TAG"]

    def counts(self, kind: str, name: str) -> dict[str, int]:
        return dict.fromkeys(("wanted", "replicas", "ready", "updated"), REPLICAS[kind])

    def annotations(self, kind: str, name: str) -> dict[str, str]:
        return self._marks.get(name, {})

    def annotate(self, kind: str, name: str, annotations: Mapping[str, str | None]) -> None:
        kept = {**self._marks.get(name, {}), **annotations}
        self._marks[name] = {key: value for key, value in kept.items() if value is not None}
        arguments = [f"{key}-" if value is None else f"{key}={value}" for key, value in annotations.items()]
        self._change("annotate", kind, name, *arguments)

    def cordon(self, node: str, on: bool) -> None:
        self._change("cordon" if on else "uncordon", node)

    def evict(self, pod: str, dry_run: bool = False, namespace: str | None = None) -> int:
        self._pods = [other for other in self._pods if other.name != pod]
        place = f"/api/v1/namespaces/{namespace or self._settings.namespace}/pods/{pod}/eviction"
        body = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
        self._change("create", f"--raw={place}", "--filename=-", stdin=json.dumps(body))
        return 201

    def delete_pod(self, name: str, grace_s: int | None = None) -> None:
        forced = () if grace_s is None else (f"--grace-period={grace_s}", "--force")
        self._change("delete", "pod", name, *forced, "--wait=false")


def _instance(node: str) -> dict[str, object]:
    group = {"items": [{"key": "created-by", "value": f"GROUP-OF-{node}"}]}
    return {"name": node, "status": "RUNNING", "zone": f"ZONE-OF-{node}", "metadata": group}


def _pod(component: str, name: str, node: str) -> PodInfo:
    owner = "StatefulSet" if component == "postgres" else "ReplicaSet"
    address, uid = f"IP-OF-{name}", name
    return PodInfo(name, node, address, True, False, "", uid, component, "kube-flask", owner, "Running")


def dry_run(args: argparse.Namespace, say: Say, experiment: Experiment | None = None) -> None:
    """Print every command of a run or, without an experiment, of a heal. Only the cluster's owner is looked up.

    Raises SettingsError if kube-flask did not create the cluster, and ExperimentError and TargetError as a run would.
    """
    settings = settings_of(args)
    whose = replace(DOWN_IN_CLUSTER[0], title="check who created the cluster", ask=["cluster"])
    with as_settings_error():
        run = Run(settings, to_remove, guard)
        for line in run.dry_run([whose], Shell(settings.logs / "dry-run.log")):
            say(line)
    say("#   upper-case names are placeholders; the cluster itself is not queried")
    printed = DryRunCluster(settings, say)
    role = role_of(args.user, args.database, args.secret)
    target = GkeTarget(settings, printed, printed, role)
    if experiment is None:
        target.heal()
        return
    check(target, experiment)
    say("# create the helper objects and the test table")
    with target:
        say(f"# compare the clocks, then start the clients on {target.clients_on}")
        say(pings(settings).line)
        plan = target.plan(RUN, experiment.workloads)
        printed.run(inside(settings, "start", stdin=plan.to_json()))
        say("# every 2 s: send the pooler addresses and fetch the operation counts")
        printed.run(inside(settings, "sync", RUN, stdin=json.dumps(target.pools())))
        _play(target, experiment.faults, say)
        say("# stop the clients and fetch their history, then read back each instance's rows")
        printed.run(inside(settings, "stop", RUN))
        list(target.present(RUN))
        say("# remove the test data and the helper objects")


def _play(target: GkeTarget, steps: tuple[FaultStep, ...], say: Say) -> None:
    begin, moments = 0.0, []
    for step in steps:
        begin = step.after_s if step.then_s is None else begin + step.then_s
        moments += [(begin, False, step), (begin + step.hold_s, True, step)]
    faults: dict[int, Fault] = {}
    for at, ends, step in sorted(moments, key=lambda moment: moment[:2]):
        if ends:
            say(f"# {at:g} s: {step.kind} on {step.on} is healed")
            faults[id(step)].heal()
            continue
        say(f"# {at:g} s after the clients are steady: {step.kind} on {step.on}")
        fault = faults[id(step)] = target.fault(step.kind, step.on)
        say(f"#   it hits {fault.on}")
        for member in fault.isolates:
            script = recorder.__file__
            watch = target.container(member)(command(member, RUN, target.writer))
            say("#   the recorder runs until this command is interrupted")
            given = (
                f"cat {script}; echo {target.writer.password}; cat" if target.writer else f"cat {script} -"
            )
            say(f"(wc -c < {script}; {given}) | {shlex.join(watch)}")
        if isinstance(fault, Timed):
            fault.end_after(step.hold_s)
        fault.inject()
