"""The platform on the GKE cluster of `kube-flask up --on gke`; its clients run in the cluster."""

# ruff: noqa: D102  What the methods of a target are for stands at those of Target.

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

import yaml
from jinja2 import StrictUndefined, Template

from chaos.clients.postgres import Login
from chaos.deadlines import DEADLINES
from chaos.events import Present, parse
from chaos.experiment import Experiment
from chaos.faults.control import Control, FaultError
from chaos.faults.heal import heal_all
from chaos.history import History
from chaos.kube import COMPONENT, MANAGER, Kube, KubeError, NodeInfo, PodInfo
from chaos.observers.on_node import Place, shifted
from chaos.settings import SettingsError
from chaos.targets import health
from chaos.targets.client_plan import Plan
from chaos.targets.clients import POOLED, PORT, TODO, Role, role_of
from chaos.targets.gke.clients import RemoteLoad, clock_of, inside
from chaos.targets.gke.nodes import CALL_S, JOB, KINDS, RUNNER, SHELLS, GkeNodes, Programs, into_pod, kubectl
from chaos.targets.kubernetes import LABELS, KubernetesTarget, counted, explained, facts_of, password_of
from chaos.targets.target import MARK, Load, TargetError, TargetFacts
from cluster.gke.cli import made
from cluster.gke.plan import guard, standing, to_remove
from cluster.gke.run import INSIDE, Run
from cluster.gke.settings import GkeSettings
from cluster.gke.tool import found
from cluster.shell import Shell, StepFailed

WORK = "/work"
"""Folder of the clients' pod, with the instrument's source and the runs."""
EXISTS = "AlreadyExists"
"""kubectl's word for an object that is there."""
UNLEASED = ("cpu-hog", "node-killed", "node-drained", "node-recreated")
"""What a node has no timer for: busy loops end by themselves, Google's API or the cluster's undoes the others."""
LEASE_S = 180.0
"""A node undoes what was done on it after this time, should the runner be gone."""
SPARE_S = 60.0
"""Between the longest hold and the moment at which a node heals itself, for a heal that is slow."""
KUBELET = 10250
"""The way of every `kubectl exec` into a node, so no cut closes it: the heal must get there."""
READY_S = 300.0
CLIENTS_S = 7200.0
STATUS_S = 30.0
WAIT_S = 180
NEEDED = "iptables-restore ip6tables-restore systemd-run pgrep pkill ps awk sed setsid"
"""What the scripts of chaos/faults call on nodes, beside what every Linux has."""
MISSING = 'for it; do command -v "$it" > /dev/null || echo "$it"; done'


class GkeTarget(KubernetesTarget):
    """Target `gke`."""

    name = "gke"
    kinds = KINDS

    def __init__(self, settings: GkeSettings, kube: Kube, tool: Programs, role: Role = TODO) -> None:
        self._settings, self._kube, self._tool, self._role = settings, kube, tool, role
        self._runner = secrets.token_hex(4)
        nodes = GkeNodes(tool, settings, self._runner)
        self.control = Control(kube, nodes, lease_s=LEASE_S, spared_port=KUBELET, ready_s=READY_S)
        self._offset = 0.0
        """What to add to the clients' clock, in seconds."""

    def __enter__(self) -> GkeTarget:
        """Put the clients' pod and the privileged pods into the cluster, make the ledger. Raises TargetError."""
        with ExitStack() as stack:
            stack.enter_context(self._kube)
            if self._role != TODO:
                password = password_of(self._role, self._kube)
                self.writer = Login(self._role.user, password, self._role.database)
            self.clients_on = self._equip(stack)
            self._tool.run(inside(self._settings, "prepare", stdin=self.plan("").to_json()), 2 * CALL_S)
            self.check_nodes()
            self._stack = stack.pop_all()
        return self

    def forget(self) -> None:
        self._tool.run(inside(self._settings, "forget", MARK, stdin=self.plan("").to_json()), 2 * CALL_S)

    def _equip(self, stack: ExitStack) -> str:
        """Make the clients' Job and a privileged pod on every node, until the stack ends; return the clients' node.

        Raises TargetError, also when another runner is there.
        """
        s = self._settings
        with explained():
            node = clients_node(self._kube.node_infos(), self._kube.pods())
            image = self._kube.images("deployment", "pgpool")[0]
            self.has_application = health.APPLICATION in counted(self._kube)
        made = json.dumps(job(node, image, self._role))
        create = kubectl(s, "create", "--filename=-", "--output=jsonpath={.metadata.uid}", stdin=made)
        try:
            uid = self._tool.run(replace(create, into="JOB_UID"))
        except FaultError as error:
            if EXISTS not in str(error):
                raise
            heal = f"kube-flask chaos heal --on gke --project {s.project}"
            raise TargetError(
                f"Somebody else judges {s.place} (job/{JOB} is there); wait, or if they are dead: {heal}"
            ) from error
        stack.callback(self._remove)
        self._apply(helpers(image, self.facts().members, self._runner, uid.strip()))
        for wait in (
            ("rollout", "status", f"daemonset/{SHELLS}"),
            ("wait", "--for=jsonpath={.status.ready}=1", f"job/{JOB}"),
        ):
            self._tool.run(kubectl(s, *wait, f"--timeout={WAIT_S}s"), WAIT_S + CALL_S)
        script = f"mkdir -p {WORK}/src {WORK}/runs && tar --extract --no-same-owner --directory={WORK}/src"
        unpack = into_pod(s, f"job/{JOB}", "sh", "-c", script, stdin="")
        self._tool.run(replace(unpack, piped=packed(s.root)))
        return node

    def _apply(self, manifest: Mapping[str, Any]) -> None:
        words = ("apply", "--server-side", "--force-conflicts", f"--field-manager={MANAGER}", "--filename=-")
        self._tool.run(kubectl(self._settings, *words, stdin=json.dumps(manifest)))

    def _remove(self) -> list[str]:
        """Remove all that any runner made in the cluster; return the names."""
        ours = ",".join(f"{key}={value}" for key, value in LABELS.items())
        flags = (f"--selector={ours}", "--output=name", "--ignore-not-found", "--wait=false")
        delete = kubectl(self._settings, "delete", "jobs,daemonsets,services", *flags)
        return self._tool.run(delete).split()

    def check_nodes(self) -> None:
        """Look on every node for the programs that faults and heals call there. Raises FaultError."""
        control, needed = self.control, NEEDED.split()
        for node, missing in control.on_every_node(MISSING, *needed).items():
            if missing:
                raise FaultError(
                    f"{node} has no {', '.join(missing)}, so nothing can be broken and healed on it."
                )

    def facts(self) -> TargetFacts:
        return self._facts

    @cached_property
    def _facts(self) -> TargetFacts:
        with explained(f"The platform cannot be reached: {{}}. {self._settings.again('up')}"):
            return facts_of(self._kube.config_map("ha"), self._kube.config_map_labels("ha"))

    def workload_kinds(self) -> Mapping[str, str]:
        """Return all but PgBouncer's: the clients' pod is told no address of it."""
        return {kind: summary for kind, summary in super().workload_kinds().items() if kind not in POOLED}

    def plan(self, run: str, rates: Mapping[str, float] | None = None) -> Plan:
        """Return what the clients of a run are given. Raises TargetError."""
        members = {member: f"chaos-{member}:{PORT}" for member in self.facts().members}
        todo, role = "todo:80" if self.has_application else "", self._role
        pool = f"chaos-pgpool:{PORT}"
        return Plan(run, rates or {}, members, pool, todo, CLIENTS_S, role.user, role.database)

    def load(self, rates: Mapping[str, float], run: str) -> Callable[[History], Load]:
        plan = self.plan(run, rates)
        offset = self._offset = clock_of(self._settings)
        return lambda history: RemoteLoad(self._tool, self._settings, plan, history, self.pools, offset)

    def pools(self) -> dict[str, str]:
        """Return the addresses of pgpool's pods; none when the API server is silent."""
        with suppress(KubeError):
            return {pod.name: pod.ip for pod in self._kube.pods("pgpool") if pod.ip and not pod.ending}
        return {}

    def container(self, member: str) -> Place:
        """Return a member's container; `kubectl exec` goes the way that no cut closes."""
        return lambda argv: into_pod(self._settings, member, *argv, stdin="").words

    def servers(self) -> Sequence[health.Server]:
        """Return what every member's agent reports. Raises TargetError."""
        return health.servers_in(self._status(), self.facts().members)

    def _status(self) -> str:
        """Return what `ha status` says in the first pod that can be asked. Raises TargetError."""
        ready = {pod.name for pod in self._kube.pods("postgres") if pod.stands}
        why: TargetError = FaultError("No PostgreSQL pod is Ready, so nobody can be asked.")
        for member in sorted(self.facts().members, key=lambda name: name not in ready):
            try:
                return self._tool.run(into_pod(self._settings, member, "sh", "-c", health.STATUS), STATUS_S)
            except TargetError as error:
                why = error
        raise why

    def troubles(self) -> list[str]:
        """Return why it is not healthy: the workloads by the API server, then all else by `ha status`."""
        try:
            counts = counted(self._kube)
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
        """Undo what any run may have left; when not entered, also what it left in the cluster. Raises TargetError."""
        if self.clients_on:
            return heal_all(self.control)
        with self._kube, ExitStack() as stack:
            left = self._remove()
            with explained():
                image = self._kube.images("deployment", "pgpool")[0]
            stack.callback(self._remove)
            self._apply(helpers(image, (), self._runner, ""))
            return [
                *heal_all(self.control),
                *(f"{name} of a former run was there and is removed." for name in left),
            ]


def job(node: str, image: str, role: Role = TODO) -> dict[str, Any]:
    """Return the Job whose pod carries the clients, on a node; they log in as a role."""
    return _made("gke_job.yaml.j2", node=node, image=image, role=role, platform=TODO, work=WORK)


def helpers(image: str, members: Iterable[str], runner: str, owner: str) -> dict[str, Any]:
    """Return what goes with the Job: a privileged pod on every node, and Services for pgpool and each member."""
    services = {"pgpool": {COMPONENT: "pgpool"}}
    services |= {member: {"statefulset.kubernetes.io/pod-name": member} for member in members}
    values = {"image": image, "runner": runner, "owner": owner, "runner_label": RUNNER, "port": PORT}
    return _made("gke_helpers.yaml.j2", services=services, shells=SHELLS, **values)


def _made(template: str, **values: Any) -> dict[str, Any]:
    text = Template(Path(__file__).with_name(template).read_text(), undefined=StrictUndefined)
    made: dict[str, Any] = yaml.safe_load(text.render(job=JOB, labels=LABELS, component=COMPONENT, **values))
    return made


def clients_node(nodes: Sequence[NodeInfo], pods: Sequence[PodInfo]) -> str:
    """Return the node for the clients: no fault of a member or pool is to hit them. Raises TargetError."""
    homes = {
        part: {pod.node for pod in pods if pod.component == part} for part in ("postgres", "pgpool", "todo")
    }
    free = [node.name for node in nodes if node.ready and node.name not in homes["postgres"]]
    if not free:
        raise TargetError(
            "Every ready node carries a PostgreSQL pod, so none is left for the clients; wait until all are Ready, or "
            "add one with `gcloud container clusters resize`."
        )
    return min(free, key=lambda name: (name in homes["pgpool"], name in homes["todo"], name))


def packed(root: Path) -> str:
    """Return the command that writes the instrument's own source as a tar archive."""
    words = ("tar", "--create", f"--directory={root}", "--exclude=tests", "--exclude=__pycache__", "chaos")
    # The only module outside chaos/ that the clients import.
    return shlex.join((*words, "cluster/waiting.py"))


def open_gke(args: argparse.Namespace, say: Callable[[str], None]) -> GkeTarget:
    """Return the target, not entered yet, when the cluster is ours and the user agreed. Raises SettingsError."""
    settings = settings_of(args)
    shell = Shell(settings.logs / "chaos.log")
    with in_a_sentence():
        found()
        run = Run(settings, to_remove, guard)
        run.glance(shell, "cluster")
        guard("", settings, run.facts)
        if not standing(run.facts):
            state = run.facts.cluster.status if run.facts.cluster else "not there"
            raise StepFailed(f"{settings.place} is {state}", settings.again("up"))
        say(f"{settings.place}; context {settings.context}")
        if args.command != "heal" and not args.yes:
            agreed(settings, input if sys.stdin.isatty() else None)
        run.ensure(shell, INSIDE[0])
    with explained("{}."):
        kube = Kube(settings.kubeconfig, settings.context, settings.namespace)
    role = role_of(args.user, args.database, args.secret)
    return GkeTarget(settings, kube, Programs(), role)


@contextmanager
def in_a_sentence() -> Iterator[None]:
    """Say of a step of `kube-flask up` why it failed, and what to do. Raises SettingsError."""
    try:
        yield
    except StepFailed as failure:
        advice = f" Try: {failure.advice}" if failure.advice else ""
        raise SettingsError(f"{' '.join(str(failure).split())}.{advice}") from failure


def settings_of(args: argparse.Namespace) -> GkeSettings:
    """Return the settings of the cluster that is meant. Raises SettingsError."""
    try:
        return made(args)
    except ValueError as error:
        raise SettingsError(f"{error}.") from error


def agreed(settings: GkeSettings, ask: Callable[[str], str] | None) -> None:
    """Ask whether the cluster may be broken; `ask` is None without a terminal. Raises SettingsError unless it may."""
    question = f"It will be broken on purpose. Type the cluster's name, {settings.name}, to go on: "
    if ask is None:
        raise SettingsError("Nobody is there to be asked (no terminal), so nothing was broken; add --yes.")
    if ask(question).strip() != settings.name:
        raise SettingsError("Nothing was broken: that is not the cluster's name.")


def check_holds(experiment: Experiment) -> None:
    """Refuse a fault that its node would heal by itself before its time. Raises SettingsError."""
    for step in experiment.faults:
        if step.kind not in UNLEASED and step.hold_s > LEASE_S - SPARE_S:
            raise SettingsError(
                f"{experiment.name}: {step.kind} is held {step.hold_s:g} s, on gke it may be {LEASE_S - SPARE_S:g} s:"
                f" every node heals itself after {LEASE_S:g} s."
            )
