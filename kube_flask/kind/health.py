"""Checks whether an existing kind cluster can be reused. `observe` gathers the facts and `judge` evaluates them."""

import json
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from enum import Enum

from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell
from kube_flask.base.waiting import attempts

SETTLE_TIMEOUT_S = 60.0
"""How long a cluster with correct addresses may take to respond, to allow for a busy host or a restarting node."""


class Verdict(Enum):
    """The state of the cluster. WAIT means that it may still become healthy."""

    ABSENT = "absent"
    HEALTHY = "healthy"
    WAIT = "wait"
    BROKEN = "broken"


@dataclass(frozen=True)
class Facts:
    """The observed state of a cluster."""

    running: Mapping[str, bool]
    """Whether each node container is running."""
    addresses: Mapping[str, str]
    """The containers' current IP addresses."""
    known_addresses: Mapping[str, str]
    """The addresses at creation, which certificates and routes depend on. Empty if creation did not finish."""
    ready: Mapping[str, bool] | None
    """Whether each node is Ready. None if the API server does not respond."""
    service_reachable: Mapping[str, bool]
    """Whether each node can reach the API server through its Service address."""


def judge(expected: frozenset[str], facts: Facts) -> tuple[Verdict, str]:
    """Return the cluster's state and a short reason."""
    if not facts.running:
        return Verdict.ABSENT, "no cluster exists"
    if set(facts.running) != expected:
        return Verdict.BROKEN, f"it has {len(facts.running)} nodes, not {len(expected)}"
    if not facts.known_addresses:
        return Verdict.BROKEN, "its creation was interrupted"
    stopped = sorted(n for n, runs in facts.running.items() if not runs)
    if stopped:
        return Verdict.BROKEN, f"{', '.join(stopped)} is not running"
    if facts.addresses != facts.known_addresses:
        return Verdict.BROKEN, "Docker restarted its nodes with different addresses"
    if facts.ready is None:
        return Verdict.WAIT, "its API server does not respond"
    unready = sorted(n for n in expected if not facts.ready.get(n))
    if unready:
        return Verdict.WAIT, f"{', '.join(unready)} is not Ready"
    cut_off = sorted(n for n in expected if not facts.service_reachable.get(n))
    if cut_off:
        return Verdict.WAIT, f"Services are unreachable from {', '.join(cut_off)}"
    return Verdict.HEALTHY, "every node is Ready and Services are reachable"


def parse_ready(nodes: str) -> dict[str, bool]:
    """Return node name → Ready from `kubectl get nodes -o json`."""
    return {
        node["metadata"]["name"]: any(
            c["type"] == "Ready" and c["status"] == "True" for c in node["status"].get("conditions", ())
        )
        for node in json.loads(nodes)["items"]
    }


def containers(shell: Shell, settings: Settings) -> dict[str, tuple[bool, str]]:
    """Return the cluster's containers: name → (is running, IP address)."""
    label = f"label=io.x-k8s.kind.cluster={settings.name}"
    names = (
        shell.try_output(["docker", "ps", "--all", "--filter", label, "--format", "{{.Names}}"]) or ""
    ).split()
    if not names:
        return {}
    words = "{{.Name}} {{.State.Running}} {{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}"
    lines = (shell.try_output(["docker", "inspect", "--format", words, *names]) or "").splitlines()
    rows = [line.split() for line in lines]
    return {row[0].lstrip("/"): (row[1] == "true", row[2] if len(row) > 2 else "") for row in rows}


def observe(shell: Shell, settings: Settings, known_addresses: Mapping[str, str]) -> Facts:
    """Observe the cluster once, with short timeouts."""
    seen = containers(shell, settings)
    ready, reachable = None, {}
    if seen and settings.kubeconfig.exists():
        kubectl = shell.kubectl(settings.kubectl)
        nodes = kubectl.try_run("--request-timeout=5s", "get", "nodes", "-o", "json", timeout_s=10)
        ready = parse_ready(nodes) if nodes else None
    if ready is not None:
        first_address = settings.service_subnet.rsplit(".", 1)[0] + ".1"
        probe = ["curl", "--silent", "--insecure", "--max-time", "3", f"https://{first_address}/readyz"]
        with ThreadPoolExecutor() as threads:
            answers = threads.map(
                lambda name: shell.try_output(["docker", "exec", name, *probe], timeout_s=10), seen
            )
            reachable = {name: answer == "ok" for name, answer in zip(seen, answers, strict=True)}
    return Facts(
        running={name: runs for name, (runs, _) in seen.items()},
        addresses={name: address for name, (_, address) in seen.items()},
        known_addresses=known_addresses,
        ready=ready,
        service_reachable=reachable,
    )


def settle(
    shell: Shell, settings: Settings, known_addresses: Mapping[str, str], timeout_s: float = SETTLE_TIMEOUT_S
) -> tuple[Verdict, str]:
    """Poll while the verdict is WAIT, and return the final verdict. A timeout counts as BROKEN."""
    expected = frozenset(settings.nodes)
    reason = ""
    for _ in attempts(timeout_s, 1.0):
        verdict, reason = judge(expected, observe(shell, settings, known_addresses))
        if verdict is not Verdict.WAIT:
            return verdict, reason
    return Verdict.BROKEN, f"{reason} (waited {timeout_s:.0f} s)"
