"""Heals all faults from the cluster's state alone, because the run that injected them may have crashed."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Sequence

from kube_flask.chaos.faults.control import PAUSED, RUNNING, Control, script
from kube_flask.chaos.faults.network import CHAIN
from kube_flask.chaos.faults.nodes import MANIFESTS, uncordon, wait_for_api, wait_ready

HEAL = script("heal", "hog_end", "remove_chains", "manifests_back")


def heal_all(control: Control) -> list[str]:
    """Undo every fault that any run left behind. Return one message per repair, or an empty list.

    Raises TargetError if a fault cannot be healed.
    """
    done: list[str] = []
    started: dict[str, float] = {}
    """The wall-clock time at which each node was started."""
    for node, state in control.nodes.states().items():
        if state == PAUSED:
            control.nodes.unpause(node)
            done.append(f"{node} was paused and has been resumed.")
        elif state != RUNNING:
            started[node] = time.time()
            control.nodes.start(node)
            done.append(f"{node} was down and has been started.")
    for node, lines in control.on_every_node(HEAL, CHAIN, MANIFESTS).items():
        done += heal_messages(node, lines)
    wait_for_api(control)
    if started:
        wait_ready(control, started)
    return done + [f"{node} was uncordoned." for node in control.kube.nodes() if uncordon(control, node)]


def heal_messages(node: str, lines: Sequence[str]) -> list[str]:
    """Turn the output of the HEAL script on a node into messages for the user."""
    found: dict[str, Counter[str]] = {}
    for word, *rest in map(str.split, filter(None, lines)):
        found.setdefault(word, Counter())[rest[-1]] += 1
    phrases = []
    if chains := found.get("chain"):
        phrases.append(f"{len(chains)} iptables chain{'s were' if len(chains) > 1 else ' was'} removed.")
    if hung := found.get("process"):
        names = ", ".join(f"{name} ({n} processes)" if n > 1 else name for name, n in hung.items())
        phrases.append(f"stopped processes were resumed: {names}.")
    if "hog" in found:
        phrases.append("busy loops were stopped.")
    if restored := found.get("manifest"):
        phrases.append(f"the manifest of {', '.join(restored)} was restored.")
    return [f"On {node}, {phrase}" for phrase in phrases]
