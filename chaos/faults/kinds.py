"""Every kind of fault by name, as kinds.yaml lists them, and how each is made."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Literal

import yaml

from chaos.faults import network, nodes, pods
from chaos.faults.control import Control
from chaos.targets.target import Fault

Aim = Literal["member", "node", "pool", "link", "cluster"]
Make = Callable[[Control, str, str], Fault]
"""Is given the kind's name and what is hit: a pod, a node, a link `postgres-0>postgres-1`, `cluster`."""
TODO_POD_LOST = "todo-pod-lost"
"""Of all kinds the one that needs the application."""


@dataclass(frozen=True)
class FaultKind:
    """What can be done, and to what; kinds.yaml says what the rest means."""

    name: str
    summary: str
    aims_at: Aim
    make: Make
    heals_itself: bool = False
    takes_node: bool = False
    excludes: Sequence[str] = ()
    last: bool = False

    def build(self, control: Control, on: str) -> Fault:
        """Return a fault that hits what `on` names."""
        return self.make(control, self.name, on)


PROCESSES: Mapping[str, Callable[[Sequence[pods.Process]], Sequence[pods.Process]]] = {
    "postmaster": partial(pods.eldest, comm="postgres"),
    "postgres": partial(pods.family, comm="postgres"),
    "backend": pods.backend,
    "repmgrd": partial(pods.family, comm="repmgrd"),
    "agent": pods.agent,
    "pgpool": partial(pods.eldest, comm="pgpool"),
    "all-of-pgpool": partial(pods.family, comm="pgpool"),
}


PLACES: Mapping[str, Callable[[Control, str], Sequence[network.Place]]] = {
    "cut both": partial(network.cut_off, rules=network.DEAF + network.MUTE),
    "cut incoming": partial(network.cut_off, rules=network.DEAF),
    "cut outgoing": partial(network.cut_off, rules=network.MUTE),
    "link nodes": partial(network.parted, rules=network.between_nodes),
    "link some": partial(network.parted, rules=partial(network.between_nodes, loss=network.LOSS)),
    "link members": partial(network.parted, rules=network.between_members),
    "link servers": partial(network.parted, rules=partial(network.between_members, port=network.SERVER_PORT)),
    "dns": partial(network.everywhere, rules=network.DNS_DROPPED),
    "archive": partial(network.everywhere, rules=network.ARCHIVE_DROPPED),
}


def _kind(name: str, how: str, **options: Any) -> FaultKind:
    word, _, what = how.partition(" ")
    make: Make
    if what in PROCESSES:
        make = partial(pods.SignalFault, choose=PROCESSES[what], signal=word)
        return FaultKind(name, make=make, heals_itself=word == "KILL", **options)
    if how in PLACES:
        make = partial(network.PacketsDropped, places=PLACES[how], isolating=word == "cut")
    else:
        make = getattr(pods, how, None) or getattr(nodes, how)
    return FaultKind(name, make=make, **options)


KINDS: Mapping[str, FaultKind] = {
    name: _kind(name, **told)
    for name, told in yaml.safe_load(Path(__file__).with_name("kinds.yaml").read_text()).items()
}
