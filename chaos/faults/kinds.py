"""Loads the kinds of fault from kinds.yaml and maps each to its implementation."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Literal

from kube_flask.chaos.faults import network, nodes, pods
from kube_flask.chaos.faults.control import Control
from kube_flask.chaos.target import Fault
from kube_flask.chaos.yaml_file import read_yaml

Aim = Literal["member", "node", "pool", "link", "cluster"]
Make = Callable[[Control, str, str], Fault]
"""Builds a fault from the kind's name and its target: a pod, a node, a link `postgres-0>postgres-1`, or `cluster`."""
TODO_POD_LOST = "todo-pod-lost"
"""The only kind of fault that needs the todo application."""


@dataclass(frozen=True)
class FaultKind:
    """A kind of fault and what it can target. The header of kinds.yaml documents the fields."""

    name: str
    summary: str
    aims_at: Aim
    make: Make
    heals_itself: bool = False
    takes_node: bool = False
    excludes: Sequence[str] = ()
    last: bool = False

    def build(self, control: Control, on: str) -> Fault:
        """Return a fault of this kind that targets `on`."""
        return self.make(control, self.name, on)


PROCESSES: Mapping[str, Callable[[Sequence[pods.Process]], Sequence[pods.Process]]] = {
    "postmaster": partial(pods.top_level, comm="postgres"),
    "postgres": partial(pods.all_named, comm="postgres"),
    "backend": pods.backend,
    "repmgrd": partial(pods.all_named, comm="repmgrd"),
    "agent": pods.agent,
    "pgpool": partial(pods.top_level, comm="pgpool"),
    "all-of-pgpool": partial(pods.all_named, comm="pgpool"),
}


DROP_RULES: Mapping[str, Callable[[Control, str], Sequence[network.NodeRules]]] = {
    "cut both": partial(network.cut_off, rules=network.DROP_INCOMING + network.DROP_OUTGOING),
    "cut incoming": partial(network.cut_off, rules=network.DROP_INCOMING),
    "cut outgoing": partial(network.cut_off, rules=network.DROP_OUTGOING),
    "link nodes": partial(network.partition, rules=network.between_nodes),
    "link some": partial(network.partition, rules=partial(network.between_nodes, loss=network.LOSS)),
    "link members": partial(network.partition, rules=network.between_instances),
    "link servers": partial(
        network.partition, rules=partial(network.between_instances, port=network.SERVER_PORT)
    ),
    "dns": partial(network.everywhere, rules=network.DNS_DROPPED),
    "archive": partial(network.everywhere, rules=network.ARCHIVE_DROPPED),
}


def _kind(name: str, how: str, **options: Any) -> FaultKind:
    word, _, what = how.partition(" ")
    make: Make
    if what in PROCESSES:
        make = partial(pods.SignalFault, choose=PROCESSES[what], signal=word)
        return FaultKind(name, make=make, heals_itself=word == "KILL", **options)
    if how in DROP_RULES:
        make = partial(network.PacketsDropped, places=DROP_RULES[how], isolating=word == "cut")
    else:
        make = getattr(pods, how, None) or getattr(nodes, how)
    return FaultKind(name, make=make, **options)


KINDS: Mapping[str, FaultKind] = {
    name: _kind(name, **fields) for name, fields in read_yaml(Path(__file__).with_name("kinds.yaml")).items()
}
