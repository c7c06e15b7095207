"""The platform on Kubernetes as a target: what kind and GKE share, and what a role such as `candidate` hits."""

# ruff: noqa: D102  What the methods of a target are for stands at those of Target.

from __future__ import annotations

import json
import random
import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass

from chaos.clients.postgres import Login
from chaos.clients.scheduling import at_once
from chaos.faults.control import Control
from chaos.faults.kinds import KINDS, TODO_POD_LOST, FaultKind
from chaos.kube import MANAGER, Kube, KubeError
from chaos.observers.kubernetes import Budgets, Decisions
from chaos.observers.on_node import OnNode, Place
from chaos.targets.clients import HTTP, SUMMARIES, Role
from chaos.targets.health import APPLICATION, WORKLOADS, Server
from chaos.targets.target import Fault, Observer, Recorder, Target, TargetError, TargetFacts
from synth.settings import RELEASE

VERSION_LABEL = "app.kubernetes.io/version"
LABELS = {"app.kubernetes.io/part-of": MANAGER}
"""Every object with them was made by a run, and is removed after it."""


class KubernetesTarget(Target, ABC):
    """What the targets kind and GKE share. They differ in how a node is killed and how a shell on it is opened."""

    kinds: Mapping[str, FaultKind] = KINDS
    has_application = True
    """Whether the platform's own application was installed when the target was entered."""
    control: Control
    """Access to the cluster for faults, once the target is entered."""
    writer: Login | None = None
    """As whom recorders write on the nodes; None: as the application."""
    clients_on = ""
    """The node of the clients, which no fault may hit; empty: they run on none."""
    _stack: ExitStack
    """What exit undoes."""

    def __exit__(self, kind: object, *_: object) -> None:
        """Remove the rows of the runs and all of ours. Raises TargetError, unless another error is on its way."""
        with self._stack:
            try:
                self.forget()
            except TargetError:
                if kind is None:
                    raise

    @abstractmethod
    def forget(self) -> None:
        """Remove the rows of the runs. Raises TargetError."""

    @abstractmethod
    def servers(self) -> Sequence[Server]:
        """Return what every member reports of itself. Raises TargetError."""

    @abstractmethod
    def container(self, member: str) -> Place:
        """Return how to run a command in a member's container while its node is cut off. Raises KubeError."""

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
            raise TargetError(f"There is no fault {kind!r} here; say one of {', '.join(self.kinds)}.")
        wanted, seen = self.kinds[kind], self.snapshot()
        names = aim(seen, wanted.aims_at, on)
        if self.clients_on and self.clients_on in seen.hit(wanted.aims_at, names):
            raise TargetError(
                f"The clients run on {self.clients_on}, and {kind} on {on} would hit it; aim elsewhere."
            )
        faults = [wanted.build(self.control, name) for name in names]
        return faults[0] if len(faults) == 1 else Together(faults)

    def snapshot(self) -> Snapshot:
        """Return who is primary, and where the pods are. Raises TargetError."""
        kube, servers = self.control.kube, self.servers()
        with explained("{}; without it the places of the pods are unknown."):
            homes = {pod.name: pod.node for pod in kube.pods("postgres")}
            pools = {pod.name: pod.node for pod in kube.pods("pgpool") if pod.node and not pod.ending}
            return Snapshot(servers, homes, pools, list(kube.nodes()))

    def observers(self) -> Sequence[Observer]:
        kube = self.control.kube
        return [Budgets(kube, self.control.evictions), Decisions(kube)]

    def on_node(self, member: str, run: str) -> Recorder:
        """Return a recorder that runs in the member's own container, also while its node is cut off."""
        return OnNode(member, run, lambda: self.container(member), self.writer)


@contextmanager
def explained(sentence: str = "The platform cannot be reached: {}.") -> Iterator[None]:
    """Say of an error of the API server, which comes where {} stands, what it means. Raises TargetError."""
    try:
        yield
    except KubeError as error:
        raise TargetError(sentence.replace("{}", str(error))) from error


def counted(kube: Kube) -> dict[str, dict[str, int]]:
    """Return how many pods each workload has; the application may not be installed. Raises KubeError."""
    found = {}
    for kind, name in WORKLOADS:
        try:
            found[name] = kube.counts(kind, name)
        except KubeError as error:
            if name != APPLICATION or not error.is_missing:
                raise
    return found


def password_of(role: Role, kube: Kube) -> str:
    """Return what the role's Secret says. Raises TargetError when that cannot be had."""
    advice = f"name the Secret of {role.user} by --secret, or another role by --user"
    with explained(f"{{}}; {advice}."):
        values = kube.secret(role.secret)
    if role.key not in values:
        there = ", ".join(values) or "none"
        raise TargetError(f"The Secret {role.secret} has no key {role.key}, there are {there}; {advice}.")
    return values[role.key]


def facts_of(config_map: Mapping[str, str], labels: Mapping[str, str]) -> TargetFacts:
    """Describe the deployed platform, given the data and the labels of the agents' ConfigMap.

    The release is that of the version label, because the cluster may run another release than this checkout. Without
    the label it is the checkout's.
    """
    settings = json.loads(config_map["ha.json"])
    # The first labels of their hosts' names.
    members = tuple(str(host).split(".", 1)[0] for host in settings["members"])
    profile = settings["timing"]["profile"]
    release = labels.get(VERSION_LABEL) or RELEASE
    return TargetFacts(members, settings["sync_standbys"], release, profile, len(members))


# -- what a fault hits -----------------------------------------------------------------------------

POOL_ROLES = {"pool": 0, "pgpool-a": 0, "pgpool-b": 1, "pool-on-primary-node": 0, "any": 0}
"""Which of the pgpool pods each of them is."""
ARROWS = ("<>", ">")


@dataclass(frozen=True)
class Snapshot:
    """The platform at one moment: members in the order of their ordinals, and where they and the pgpool pods are."""

    members: Sequence[Server]
    homes: Mapping[str, str]
    """The members' nodes."""
    pools: Mapping[str, str]
    nodes: Sequence[str]

    def named(self, on: str) -> list[str]:
        """Return the members of a role or name. Raises TargetError."""
        primaries = [member.name for member in self.members if member.role == "primary"]
        standbys = [member.name for member in self.members if member.role == "standby"]
        streaming = [member.name for member in self.members if member.role == "standby" and member.streaming]
        names = [member.name for member in self.members]
        roles = {
            "primary": primaries if len(primaries) == 1 else [],
            "standby": standbys[:1],
            "other-standby": standbys[1:2],
            # repmgr prefers the lowest node id among those that received the same.
            "candidate": streaming[:1],
            "standbys": standbys,
            "all": names,
            "any": [random.choice(names)],
        }
        if not (found := roles.get(on, [name for name in names if name == on])):
            raise TargetError(
                f"Nobody is {on!r} now ({', '.join(f'{s.name} {s.role}' for s in self.members)}); "
                f"say one of {', '.join([*roles, *names])}."
            )
        return found

    def pods(self, on: str) -> list[str]:
        """Return the members, or the pool pod, of a role or name; `any` means a member. Raises TargetError."""
        is_pool = on in self.pools or on in POOL_ROLES.keys() - {"any"}
        return [self.pool(on)] if is_pool else self.named(on)

    def pool(self, on: str) -> str:
        """Return the pool pod of a role or name. Raises TargetError."""
        names = sorted(self.pools)
        if on == "any":
            random.shuffle(names)
        elif on == "pool-on-primary-node":
            [primary] = self.named("primary")
            home = self.node_of(primary)
            # Where none is there, the first one elsewhere stands in.
            names.sort(key=lambda name: self.pools[name] != home)
        place = names.index(on) if on in names else POOL_ROLES.get(on, len(names))
        if place < len(names):
            return names[place]
        raise TargetError(f"No pgpool pod is {on!r} now; say one of {', '.join([*POOL_ROLES, *names])}.")

    def node_of(self, member: str) -> str:
        """Return the node of a member. Raises TargetError when its pod is on none."""
        if not (node := self.homes.get(member, "")):
            raise TargetError(f"{member} is on no node now; wait until it is scheduled, or name a node.")
        return node

    def node(self, on: str) -> list[str]:
        """Return the nodes of a node's, member's or pool's name or role. Raises TargetError."""
        if on in self.nodes:
            return [on]
        return [self.pools.get(pod) or self.node_of(pod) for pod in self.pods(on)]

    def links(self, on: str) -> list[str]:
        """Return the links between every pair of `<members><arrow><members>`. Raises TargetError."""
        arrow = next((arrow for arrow in ARROWS if arrow in on), None)
        if arrow is None:
            raise TargetError(
                f"{on!r} is no link; say who with whom, such as primary>standby (one way) or primary<>standbys."
            )
        ends = [self.named(end) for end in on.split(arrow)]
        if len(ends) != 2 or set(ends[0]) & set(ends[1]):
            raise TargetError(f"{on!r} is no link between two different members.")
        return [f"{one}{arrow}{other}" for one in ends[0] for other in ends[1]]

    def hit(self, aims_at: str, names: Sequence[str]) -> list[str]:
        """Return the nodes that faults with such names break or cut as a whole. Raises TargetError."""
        if aims_at == "link":
            return [self.node_of(end) for link in names for end in re.split("<?>", link)]
        return list(names) if aims_at == "node" else []


def aim(seen: Snapshot, aims_at: str, on: str) -> list[str]:
    """Return the names that a fault of this aim is built with, one fault each. Raises TargetError.

    Several names or roles stand with commas between them, as a history tells of a fault that hit several.
    """
    if aims_at == "cluster":
        return ["cluster"]
    called: Mapping[str, Callable[[str], list[str]]] = {
        "member": seen.pods,
        "pool": lambda on: [seen.pool(on)],
        "node": seen.node,
        "link": seen.links,
    }
    return [name for part in on.split(",") for name in called[aims_at](part)]


class Together:
    """The same fault in several places at once."""

    def __init__(self, faults: Sequence[Fault]) -> None:
        self._faults = tuple(faults)
        self.name = faults[0].name
        self.on = ",".join(fault.on for fault in faults)
        self.isolates = tuple(member for fault in faults for member in fault.isolates)

    def inject(self) -> float:
        """Break everything at the same time, and return the first moment. Raises what the faults raise."""
        return min(at_once([fault.inject for fault in self._faults]))

    def heal(self) -> None:
        """Put everything right; one that cannot be healed keeps no other from it. Raises what the faults raise."""
        with ExitStack() as stack:
            for fault in self._faults:
                stack.callback(fault.heal)
