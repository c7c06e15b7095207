"""The target `gke`: the platform on the cluster of `kube-flask up --on gke`. The clients run inside the cluster.

The ledger is the table into which the test clients insert unique values. To heal a fault is to undo it.
"""

# ruff: noqa: D102  The methods are documented in Target.

from __future__ import annotations

import argparse
import json
import secrets
import shlex
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import Any

import requests
import yaml
from jinja2 import StrictUndefined, Template

from kube_flask.base import paths
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.chaos.clients.postgres import Login
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.events import Present, Sample, parse
from kube_flask.chaos.experiment import Experiment
from kube_flask.chaos.faults.control import Control, FaultError
from kube_flask.chaos.faults.heal import heal_all
from kube_flask.chaos.history import History
from kube_flask.chaos.kube import COMPONENT, MANAGER, Kube, KubeError, NodeInfo, PodInfo
from kube_flask.chaos.observers.on_node import Place, shifted
from kube_flask.chaos.settings import SettingsError
from kube_flask.chaos.target import MARK, Load, TargetError, TargetFacts
from kube_flask.chaos.targets import health
from kube_flask.chaos.targets.client_plan import Plan
from kube_flask.chaos.targets.clients import POOLED, PORT, TODO, Role, role_of
from kube_flask.chaos.targets.gke.clients import RemoteLoad, clock_offset, inside
from kube_flask.chaos.targets.gke.nodes import (
    CALL_S,
    JOB,
    KINDS,
    RUNNER,
    SHELL_DAEMONSET,
    CommandRunner,
    GkeNodes,
    into_pod,
    kubectl,
)
from kube_flask.chaos.targets.kubernetes import (
    LABELS,
    KubernetesTarget,
    facts_of,
    kube_errors_as,
    password_of,
    workload_counts,
)
from kube_flask.gke.cli import settings_from_args
from kube_flask.gke.plan import guard, is_reachable, to_remove
from kube_flask.gke.run import DOWN_IN_CLUSTER, Run
from kube_flask.gke.settings import GkeSettings
from kube_flask.gke.tool import found

WORK = "/work"
"""The folder in the clients' pod that holds the chaos source code and the runs."""
EXISTS = "AlreadyExists"
"""The text in kubectl's error when an object already exists."""
NO_SELF_HEAL_TIMER = ("cpu-hog", "node-killed", "node-drained", "node-recreated")
"""Faults that need no self-heal timer on the node: they end by themselves, or API calls undo them."""
LEASE_S = 180.0
"""A node undoes its faults by itself after this many seconds, in case the chaos process has died."""
SPARE_S = 60.0
"""The margin between the longest allowed hold and a node's self-heal, which allows for a slow heal."""
EXEC_PORTS = 10250, 8132
"""The ports of the kubelet and of GKE's Konnectivity tunnels. Network faults leave them open for `kubectl exec`."""
READY_S = 300.0
CLIENTS_S = 7200.0
STATUS_S = 30.0
WAIT_S = 180
REQUIRED_PROGRAMS = "iptables-restore ip6tables-restore systemd-run pgrep pkill ps awk sed setsid"
"""The programs that the fault scripts need on each node, beyond those of any Linux."""
MISSING = 'for it; do command -v "$it" > /dev/null || echo "$it"; done'


class GkeTarget(KubernetesTarget):
    """The target `gke`. It runs the clients in a Job and reaches the nodes through privileged pods."""

    name = "gke"
    kinds = KINDS

    def __init__(self, settings: GkeSettings, kube: Kube, tool: CommandRunner, role: Role = TODO) -> None:
        self._settings, self._kube, self._tool, self._role = settings, kube, tool, role
        self._runner = secrets.token_hex(4)
        nodes = GkeNodes(tool, settings, self._runner)
        self.control = Control(kube, nodes, lease_s=LEASE_S, spared_ports=EXEC_PORTS, ready_s=READY_S)
        self._offset = 0.0
        """Seconds to add to the clients' clock to get this machine's."""

    def __enter__(self) -> GkeTarget:
        """Deploy the clients' pod and the privileged node pods, and create the ledger table. Raises TargetError."""
        with ExitStack() as stack:
            stack.enter_context(self._kube)
            if self._role != TODO:
                password = password_of(self._role, self._kube)
                self.writer = Login(self._role.user, password, self._role.database)
            self.clients_on = self._deploy_helpers(stack)
            self._tool.run(inside(self._settings, "prepare", stdin=self.plan("").to_json()), 2 * CALL_S)
            self.check_nodes()
            self._stack = stack.pop_all()
        return self

    def forget(self) -> None:
        self._tool.run(inside(self._settings, "forget", MARK, stdin=self.plan("").to_json()), 2 * CALL_S)

    def _deploy_helpers(self, stack: ExitStack) -> str:
        """Create the clients' Job and a privileged pod per node, which `stack` removes. Return the clients' node.

        Raises TargetError, also if another run's Job exists.
        """
        s = self._settings
        with kube_errors_as():
            node = clients_node(self._kube.node_infos(), self._kube.pods())
            image = self._kube.images("deployment", "pgpool")[0]
            self.has_application = health.APPLICATION in workload_counts(self._kube)
        manifest = json.dumps(job(node, image, self._role))
        create = kubectl(s, "create", "--filename=-", "--output=jsonpath={.metadata.uid}", stdin=manifest)
        try:
            uid = self._tool.run(replace(create, into="JOB_UID"))
        except FaultError as error:
            if EXISTS not in str(error):
                raise
            heal = f"kube-flask chaos heal --on gke --project {s.project}"
            raise TargetError(
                f"Another run is using {s.description} (job/{JOB} exists); wait, or if it has died: {heal}"
            ) from error
        stack.callback(self._remove)
        self._apply(helpers(image, self.facts().members, self._runner, uid.strip()))
        for wait in (
            ("rollout", "status", f"daemonset/{SHELL_DAEMONSET}"),
            ("wait", "--for=jsonpath={.status.ready}=1", f"job/{JOB}"),
        ):
            self._tool.run(kubectl(s, *wait, f"--timeout={WAIT_S}s"), WAIT_S + CALL_S)
        script = f"mkdir -p {WORK}/src {WORK}/runs && tar --extract --no-same-owner --directory={WORK}/src"
        unpack = into_pod(s, f"job/{JOB}", "sh", "-c", script, stdin="")
        self._tool.run(replace(unpack, piped=packed(paths.IMPORT_ROOT)))
        return node

    def _apply(self, manifest: Mapping[str, Any]) -> None:
        words = ("apply", "--server-side", "--force-conflicts", f"--field-manager={MANAGER}", "--filename=-")
        self._tool.run(kubectl(self._settings, *words, stdin=json.dumps(manifest)))

    def _remove(self) -> list[str]:
        """Delete the objects that any run created in the cluster, and return their names."""
        ours = ",".join(f"{key}={value}" for key, value in LABELS.items())
        flags = (f"--selector={ours}", "--output=name", "--ignore-not-found", "--wait=false")
        delete = kubectl(self._settings, "delete", "jobs,daemonsets,services", *flags)
        return self._tool.run(delete).split()

    def check_nodes(self) -> None:
        """Verify that every node has the programs needed to inject and heal faults. Raises FaultError."""
        control, needed = self.control, REQUIRED_PROGRAMS.split()
        for node, missing in control.on_every_node(MISSING, *needed).items():
            if missing:
                raise FaultError(
                    f"{node} has no {', '.join(missing)}, so faults cannot be injected and healed on it."
                )

    def facts(self) -> TargetFacts:
        return self._facts

    @cached_property
    def _facts(self) -> TargetFacts:
        with kube_errors_as(f"The platform cannot be reached: {{}}. {self._settings.command_line('up')}"):
            return facts_of(self._kube.config_map("ha"), self._kube.config_map_labels("ha"))

    def workload_kinds(self) -> Mapping[str, str]:
        """Return all workloads except those for PgBouncer, whose addresses the clients' pod does not get."""
        return {kind: summary for kind, summary in super().workload_kinds().items() if kind not in POOLED}

    def plan(self, run: str, rates: Mapping[str, float] | None = None) -> Plan:
        """Return the in-cluster clients' configuration for a run. Raises TargetError."""
        members = {member: f"chaos-{member}-{self._runner}:{PORT}" for member in self.facts().members}
        todo, role = "todo:80" if self.has_application else "", self._role
        pool = f"chaos-pgpool-{self._runner}:{PORT}"
        return Plan(run, rates or {}, members, pool, todo, CLIENTS_S, role.user, role.database)

    def load(self, experiment: Experiment, run: str) -> Callable[[History], Load]:
        plan = self.plan(run, experiment.workloads)
        offset = self._offset = clock_offset(self._settings)
        return lambda history: RemoteLoad(self._tool, self._settings, plan, history, self.pools, offset)

    def pools(self) -> dict[str, str]:
        """Return the IP addresses of the pooler pods, or none if the API server does not answer."""
        with suppress(KubeError):
            return {pod.name: pod.ip for pod in self._kube.pods("pgpool") if pod.ip and not pod.ending}
        return {}

    def container(self, member: str) -> Place:
        """Run commands in an instance's container by `kubectl exec`, which network faults leave working."""
        return lambda argv: into_pod(self._settings, member, *argv, stdin="").words

    def servers(self) -> Sequence[health.Server]:
        """Query each instance's role from the clients' pod. Raises TargetError.

        `ha status` would not do: an earlier fault may have paused an agent, or cut off the pod that runs the command.
        """
        with kube_errors_as():
            addresses = {pod.name: (pod.ip, PORT) for pod in self._kube.pods("postgres") if pod.ip}
        output = self._tool.run(inside(self._settings, "sample", stdin=json.dumps(addresses)), STATUS_S)
        events = (parse(json.loads(line)) for line in output.splitlines())
        found = {
            event.member: health.Server(
                event.member, event.role, event.timeline, event.streaming, error=event.error
            )
            for event in events
            if isinstance(event, Sample)
        }
        return [found.get(name, health.Server(name, error="no address")) for name in self.facts().members]

    def _status(self) -> str:
        """Return the output of `ha status` from the first instance that answers. Raises TargetError."""
        ready = {pod.name for pod in self._kube.pods("postgres") if pod.is_available}
        why: TargetError = FaultError("No PostgreSQL pod is Ready, so `ha status` cannot run.")
        for member in sorted(self.facts().members, key=lambda name: name not in ready):
            try:
                return self._tool.run(into_pod(self._settings, member, "sh", "-c", health.STATUS), STATUS_S)
            except TargetError as error:
                why = error
        raise why

    def troubles(self) -> list[str]:
        """Check the pod counts through the API server, then everything else with `ha status`."""
        try:
            counts = workload_counts(self._kube)
        except KubeError as error:
            return [f"{error}."]
        why = health.judge_workloads(counts)
        return why or health.judge_agents(self._status(), "one of the pods", len(self.facts().members))

    def present(self, run: str) -> Iterator[Present]:
        output = self._tool.run(inside(self._settings, "present", run), DEADLINES.healthy)
        for line in output.splitlines():
            event = shifted(parse(json.loads(line)), self._offset)
            if isinstance(event, Present):
                yield event

    def heal(self) -> list[str]:
        """Undo leftover faults. If the target is not entered, also delete leftover objects. Raises TargetError."""
        if self.clients_on:
            return heal_all(self.control)
        with self._kube, ExitStack() as stack:
            left = self._remove()
            with kube_errors_as():
                image = self._kube.images("deployment", "pgpool")[0]
            stack.callback(self._remove)
            self._apply(helpers(image, (), self._runner, ""))
            return [
                *heal_all(self.control),
                *(f"Removed {name}, left by an earlier run." for name in left),
            ]


def job(node: str, image: str, role: Role = TODO) -> dict[str, Any]:
    """Return the manifest of the Job that runs the clients on this node, as this role."""
    return _made("gke_job.yaml.j2", node=node, image=image, role=role, platform=TODO, work=WORK)


def helpers(image: str, members: Iterable[str], runner: str, owner: str) -> dict[str, Any]:
    """Return the manifests that accompany the Job: a privileged DaemonSet, and Services for pgpool and instances."""
    services = {"pgpool": {COMPONENT: "pgpool"}}
    services |= {member: {"statefulset.kubernetes.io/pod-name": member} for member in members}
    values = {"image": image, "runner": runner, "owner": owner, "runner_label": RUNNER, "port": PORT}
    return _made("gke_helpers.yaml.j2", services=services, shells=SHELL_DAEMONSET, **values)


def _made(template: str, **values: Any) -> dict[str, Any]:
    text = Template(Path(__file__).with_name(template).read_text(), undefined=StrictUndefined)
    manifest: dict[str, Any] = yaml.safe_load(
        text.render(job=JOB, labels=LABELS, component=COMPONENT, **values)
    )
    return manifest


def clients_node(nodes: Sequence[NodeInfo], pods: Sequence[PodInfo]) -> str:
    """Choose the clients' node: one without an instance, and if possible without a pooler. Raises TargetError."""
    pod_nodes = {
        part: {pod.node for pod in pods if pod.component == part} for part in ("postgres", "pgpool", "todo")
    }
    free = [node.name for node in nodes if node.ready and node.name not in pod_nodes["postgres"]]
    if not free:
        raise TargetError(
            "Every Ready node runs a PostgreSQL pod, so none is left for the clients; wait until all are Ready, or "
            "add one with `gcloud container clusters resize`."
        )
    return min(free, key=lambda name: (name in pod_nodes["pgpool"], name in pod_nodes["todo"], name))


def packed(root: Path) -> str:
    """Return the shell command that writes the clients' source code to stdout as a tar archive."""
    tar = ("tar", "--create", "--dereference", "--exclude=tests", "--exclude=__pycache__")
    sources = (f"--directory={root}", "kube_flask/chaos", "kube_flask/base/waiting.py")
    # The clients run in the pgpool image, which has no `requests`. These packages are pure Python.
    site_packages = Path(requests.__file__).parents[1]
    libraries = (
        f"--directory={site_packages}",
        "requests",
        "urllib3",
        "idna",
        "certifi",
        "charset_normalizer",
    )
    return shlex.join((*tar, "--exclude=*.so", *sources, *libraries))


def open_gke(args: argparse.Namespace, say: Callable[[str], None]) -> GkeTarget:
    """Verify that kube-flask created the cluster, ask for confirmation, and return the target, not yet entered.

    Raises SettingsError.
    """
    settings = settings_of(args)
    shell = Shell(settings.logs / "chaos.log")
    with as_settings_error():
        found()
        run = Run(settings, to_remove, guard)
        run.query_once(shell, "cluster")
        guard("", settings, run.facts)
        if not is_reachable(run.facts):
            state = run.facts.cluster.status if run.facts.cluster else "not there"
            raise StepFailed(f"{settings.description} is {state}", settings.command_line("up"))
        say(f"{settings.description}; context {settings.context}")
        if args.command != "heal" and not args.yes:
            confirm(settings, input if sys.stdin.isatty() else None)
        run.ensure(shell, DOWN_IN_CLUSTER[0])
    with kube_errors_as("{}."):
        kube = Kube(settings.kubeconfig, settings.context, settings.namespace)
    role = role_of(args.user, args.database, args.secret)
    return GkeTarget(settings, kube, CommandRunner(), role)


@contextmanager
def as_settings_error() -> Iterator[None]:
    """Turn a StepFailed of the `kube-flask up` code into a one-line SettingsError with its advice."""
    try:
        yield
    except StepFailed as failure:
        advice = f" Try: {failure.advice}" if failure.advice else ""
        raise SettingsError(f"{' '.join(str(failure).split())}.{advice}") from failure


def settings_of(args: argparse.Namespace) -> GkeSettings:
    """Return the GKE settings that the options select. Raises SettingsError."""
    try:
        return settings_from_args(args)
    except ValueError as error:
        raise SettingsError(f"{error}.") from error


def confirm(settings: GkeSettings, ask: Callable[[str], str] | None) -> None:
    """Raise SettingsError unless the user types the cluster's name. `ask` is None if there is no terminal."""
    question = f"Faults will be injected. Type the cluster's name, {settings.name}, to continue: "
    if ask is None:
        raise SettingsError("There is no terminal to confirm on, so no fault was injected; add --yes.")
    if ask(question).strip() != settings.name:
        raise SettingsError("No fault was injected: that is not the cluster's name.")


def check_holds(experiment: Experiment) -> None:
    """Raise SettingsError for a fault that is held so long that its node's self-heal timer could undo it."""
    for step in experiment.faults:
        if step.kind not in NO_SELF_HEAL_TIMER and step.hold_s > LEASE_S - SPARE_S:
            raise SettingsError(
                f"{experiment.name}: {step.kind} is held {step.hold_s:g} s; gke allows {LEASE_S - SPARE_S:g} s:"
                f" every node heals itself after {LEASE_S:g} s."
            )
