"""The base class of the kind and GKE targets, and the resolution of roles such as `candidate` to pods and nodes.

A recorder is a script that samples an instance, and tries to write to it, from inside its container.
"""

# ruff: noqa: D102  The methods are documented in Target.

from __future__ import annotations

import json
import random
import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

from kube_flask.chaos.clients.postgres import Login
from kube_flask.chaos.clients.scheduling import at_once
from kube_flask.chaos.faults.control import Control
from kube_flask.chaos.faults.kinds import KINDS, TODO_POD_LOST, FaultKind
from kube_flask.chaos.kube import MANAGER, Kube, KubeError
from kube_flask.chaos.observers.kubernetes import LOGS_S, Budgets, Decisions
from kube_flask.chaos.observers.on_node import NodeRecorder, Place
from kube_flask.chaos.observers.status import StatusObserver
from kube_flask.chaos.target import Fault, Load, Observer, Recorder, Target, TargetError, TargetFacts, Timed
from kube_flask.chaos.targets.clients import HTTP, SUMMARIES, Role
from kube_flask.chaos.targets.health import APPLICATION, WORKLOADS, Server
from kube_flask.synth.settings import RELEASE

VERSION_LABEL = "app.kubernetes.io/version"
LABELS = {"app.kubernetes.io/part-of": MANAGER}
"""The labels of every object that a run creates. Objects with them are deleted after the run."""


class KubernetesTarget(Target, ABC):
    """The base of the kind and GKE targets, which differ in how they kill a node and run commands on it."""

    logs_every_s = LOGS_S
    kinds: Mapping[str, FaultKind] = KINDS
    has_application = True
    """Whether the demo application was installed when the target was entered."""
    control: Control
    """Access to the cluster for faults, once the target is entered."""
    writer: Login | None = None
    """The login that recorders on the nodes write with. None means the demo application's."""
    clients_on = ""
    """The node that runs the clients, which no fault may hit. Empty if they run outside the cluster."""
    _stack: ExitStack
    """The cleanups to run on exit."""

    def __exit__(self, kind: object, *_: object) -> None:
        """Delete the test rows and objects. Raises TargetError, unless another exception is propagating."""
        with self._stack:
            try:
                self.forget()
            except TargetError:
                if kind is None:
                    raise

    @abstractmethod
    def forget(self) -> None:
        """Delete the rows that the runs wrote. Raises TargetError."""

    @abstractmethod
    def servers(self) -> Sequence[Server]:
        """Return the state that each instance reports. Raises TargetError."""

    @abstractmethod
    def container(self, member: str) -> Place:
        """Return a way to run commands in an instance's container during a network partition. Raises KubeError."""

    def workload_kinds(self) -> Mapping[str, str]:
        return SUMMARIES

    def unserved(self) -> Collection[str]:
        return () if self.has_application else HTTP

    def fault_kinds(self) -> Mapping[str, str]:
        return {
            name: kind.summary
            for name, kind in self.kinds.items()
            if self.has_application or name != TODO_POD_LOST
        }

    def fault(self, kind: str, on: str) -> Fault:
        if kind not in self.kinds:
            raise TargetError(f"There is no fault {kind!r} here; use one of {', '.join(self.kinds)}.")
        wanted, snapshot = self.kinds[kind], self.snapshot()
        names = aim(snapshot, wanted.aims_at, on)
        if self.clients_on and self.clients_on in snapshot.hit(wanted.aims_at, names):
            raise TargetError(
                f"The clients run on {self.clients_on}, and {kind} on {on} would hit it; choose another node."
            )
        faults = [wanted.build(self.control, name) for name in names]
        return faults[0] if len(faults) == 1 else CompoundFault(faults)

    def snapshot(self) -> Snapshot:
        """Return each instance's current role and each pod's node. Raises TargetError."""
        kube, servers = self.control.kube, self.servers()
        with kube_errors_as("{}; the pods' nodes cannot be determined."):
            pod_nodes = {pod.name: pod.node for pod in kube.pods("postgres")}
            pools = {pod.name: pod.node for pod in kube.pods("pgpool") if pod.node and not pod.ending}
            return Snapshot(servers, pod_nodes, pools, list(kube.nodes()))

    def observers(self) -> Sequence[Observer]:
        kube = self.control.kube
        return [Budgets(kube, self.control.evictions), Decisions(kube, self.logs_every_s)]

    def status_observer(self, members: Sequence[str], load: Load) -> Observer | None:
        return StatusObserver(members, self.container, load)

    def on_node(self, member: str, run: str) -> Recorder:
        """Return a recorder that runs in the instance's container, and so keeps working during a partition."""
        return NodeRecorder(member, run, lambda: self.container(member), self.writer)


@contextmanager
def kube_errors_as(message: str = "The platform cannot be reached: {}.") -> Iterator[None]:
    """Turn a KubeError into a TargetError with this message, in which {} stands for the original error."""
    try:
        yield
    except KubeError as error:
        raise TargetError(message.replace("{}", str(error))) from error


def workload_counts(kube: Kube) -> dict[str, dict[str, int]]:
    """Return the pod counts of each workload, skipping the demo application if it is absent. Raises KubeError."""
    found = {}
    for kind, name in WORKLOADS:
        try:
            found[name] = kube.counts(kind, name)
        except KubeError as error:
            if name != APPLICATION or not error.is_missing:
                raise
    return found


def password_of(role: Role, kube: Kube) -> str:
    """Read a role's password from its Secret. Raises TargetError."""
    advice = f"give the Secret of {role.user} with --secret, or another role with --user"
    with kube_errors_as(f"{{}}; {advice}."):
        values = kube.secret(role.secret)
    if role.key not in values:
        there = ", ".join(values) or "none"
        raise TargetError(f"The Secret {role.secret} has no key {role.key} (it has {there}); {advice}.")
    return values[role.key]


def facts_of(config_map: Mapping[str, str], labels: Mapping[str, str]) -> TargetFacts:
    """Describe the deployed platform, given the data and the labels of the agents' ConfigMap.

    The release is that of the version label, because the cluster may run another release than this checkout. Without
    the label it is the checkout's.
    """
    settings = json.loads(config_map["ha.json"])
    # An instance's name is the first label of its host name.
    members = tuple(str(host).split(".", 1)[0] for host in settings["members"])
    profile = settings["timing"]["profile"]
    release = labels.get(VERSION_LABEL) or RELEASE
    return TargetFacts(members, settings["sync_standbys"], release, profile, len(members))


# -- what a fault hits -----------------------------------------------------------------------------

POOL_ROLES = {"pool": 0, "pgpool-a": 0, "pgpool-b": 1, "pool-on-primary-node": 0, "any": 0}
"""The role names for pooler pods, each with its index in the list of those pods."""
ARROWS = ("<>", ">")


@dataclass(frozen=True)
class Snapshot:
    """The cluster at one point in time: the instances in ordinal order, and the nodes of instances and poolers."""

    members: Sequence[Server]
    pod_nodes: Mapping[str, str]
    """The node of each instance."""
    pools: Mapping[str, str]
    nodes: Sequence[str]

    def named(self, on: str) -> list[str]:
        """Return the instances that have this role or name. Raises TargetError."""
        primaries = [member.name for member in self.members if member.role == "primary"]
        standbys = [member.name for member in self.members if member.role == "standby"]
        streaming = [member.name for member in self.members if member.role == "standby" and member.streaming]
        names = [member.name for member in self.members]
        others = [name for name in names if name not in primaries]
        roles = {
            "primary": primaries if len(primaries) == 1 else [],
            "standby": standbys[:1],
            # The last standby keeps this role while the first is down, so that faults on both can overlap.
            "other-standby": standbys[1:2] or [name for name in others[1:][-1:] if name in standbys],
            # The likely next primary: among standbys at the same WAL position, repmgr prefers the lowest node ID.
            "candidate": streaming[:1],
            "standbys": standbys,
            "all": names,
            "any": [random.choice(names)],
        }
        if not (found := roles.get(on, [name for name in names if name == on])):
            raise TargetError(
                f"No instance is {on!r} now ({', '.join(f'{s.name} {s.role}' for s in self.members)}); "
                f"use one of {', '.join([*roles, *names])}."
            )
        return found

    def pods(self, on: str) -> list[str]:
        """Return the instances or the pooler pod with this role or name. Raises TargetError.

        The role `any` selects a random instance, never a pooler pod.
        """
        is_pool = on in self.pools or on in POOL_ROLES.keys() - {"any"}
        return [self.pool(on)] if is_pool else self.named(on)

    def pool(self, on: str) -> str:
        """Return the pooler pod with this role or name. Raises TargetError."""
        names = sorted(self.pools)
        if on == "any":
            random.shuffle(names)
        elif on == "pool-on-primary-node":
            [primary] = self.named("primary")
            home = self.node_of(primary)
            # Prefer a pooler pod on the primary's node. If there is none, the first pod by name is used.
            names.sort(key=lambda name: self.pools[name] != home)
        place = names.index(on) if on in names else POOL_ROLES.get(on, len(names))
        if place < len(names):
            return names[place]
        raise TargetError(f"No pgpool pod is {on!r} now; use one of {', '.join([*POOL_ROLES, *names])}.")

    def node_of(self, member: str) -> str:
        """Return an instance's node. Raises TargetError if its pod is not scheduled."""
        if not (node := self.pod_nodes.get(member, "")):
            raise TargetError(f"{member} is not scheduled on a node; wait until it is, or name a node.")
        return node

    def node(self, on: str) -> list[str]:
        """Return the node with this name, or the nodes of the pods with this role or name. Raises TargetError."""
        if on in self.nodes:
            return [on]
        return [self.pools.get(pod) or self.node_of(pod) for pod in self.pods(on)]

    def links(self, on: str) -> list[str]:
        """Expand `A>B` (one way) or `A<>B` (both ways) to one link per pair of instances. Raises TargetError."""
        arrow = next((arrow for arrow in ARROWS if arrow in on), None)
        if arrow is None:
            raise TargetError(
                f"{on!r} is not a link; name both ends, such as primary>standby (one way) or primary<>standbys."
            )
        ends = [self.named(end) for end in on.split(arrow)]
        if len(ends) != 2 or set(ends[0]) & set(ends[1]):
            raise TargetError(f"{on!r} is not a link between two different instances.")
        return [f"{one}{arrow}{other}" for one in ends[0] for other in ends[1]]

    def hit(self, aims_at: str, names: Sequence[str]) -> list[str]:
        """Return the nodes that a node or link fault on these names affects. Raises TargetError."""
        if aims_at == "link":
            return [self.node_of(end) for link in names for end in re.split("<?>", link)]
        return list(names) if aims_at == "node" else []


def aim(snapshot: Snapshot, aims_at: str, on: str) -> list[str]:
    """Resolve `on` to the names of pods, nodes or links, one for each fault to build. Raises TargetError.

    `on` may be a comma-separated list, which is how a history records a fault that hit several.
    """
    if aims_at == "cluster":
        return ["cluster"]
    called: Mapping[str, Callable[[str], list[str]]] = {
        "member": snapshot.pods,
        "pool": lambda on: [snapshot.pool(on)],
        "node": snapshot.node,
        "link": snapshot.links,
    }
    return [name for part in on.split(",") for name in called[aims_at](part)]


class CompoundFault:
    """The same fault in several places at once."""

    def __init__(self, faults: Sequence[Fault]) -> None:
        self._faults = tuple(faults)
        self.name = faults[0].name
        self.on = ",".join(fault.on for fault in faults)
        self.isolates = tuple(member for fault in faults for member in fault.isolates)

    def end_after(self, hold_s: float) -> None:
        """Pass the duration to the faults that can end by themselves."""
        for fault in self._faults:
            if isinstance(fault, Timed):
                fault.end_after(hold_s)

    def inject(self) -> float:
        """Inject all faults concurrently and return the earliest injection time. Their errors propagate."""
        return min(at_once([fault.inject for fault in self._faults]))

    def heal(self) -> None:
        """Heal all faults, even if healing one of them fails. Their errors propagate."""
        with ExitStack() as stack:
            for fault in self._faults:
                stack.callback(fault.heal)
