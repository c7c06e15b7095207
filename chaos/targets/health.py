"""Pure functions that find health problems in what the instances, pgpool, the agents and Kubernetes report."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from kube_flask.chaos.events import PoolView

APPLICATION = "todo"
"""The demo application, which may not be installed."""
WORKLOADS = (("statefulset", "postgres"), ("deployment", "pgpool"), ("deployment", APPLICATION))
CONTROLLERS = ("kube-controller-manager", "kube-scheduler")
"""The Leases of Kubernetes' controllers. The controllers exit when they cannot renew them, and recover later than
the API server. Until then disruption budgets, endpoints and pods are not reconciled, so the next fault must wait.
"""
RENEWED_S = 6.0
"""The oldest healthy Lease, in seconds. Controllers renew every 2 s (leaderElection.retryPeriod)."""
ATTACHED = ("up", "waiting")
"""The backend states in which pgpool routes sessions. `waiting` means up, but without a connection so far."""
STATUS = "ha status --json || true"
"""A shell command for any PostgreSQL pod that prints the status of all agents."""
UNKNOWN = "`ha status` does not list all instances."


@dataclass(frozen=True)
class Server:
    """The state that an instance reports. `error` is set if it did not answer."""

    name: str
    role: str = "silent"
    """`primary`, `standby`, or `silent`."""
    timeline: int = 0
    streaming: int = 0
    """On a primary: the number of streaming standbys. On a standby: 1 if its WAL receiver is streaming."""
    paused: bool = False
    """On a standby: whether WAL replay is paused, so that it serves stale data."""
    error: str = ""


def judge_servers(servers: Sequence[Server]) -> list[str]:
    """Return problems unless there is exactly one primary and all other instances stream on its timeline."""
    why = [
        f"{server.name} does not answer SQL: {server.error}." for server in servers if server.role == "silent"
    ]
    primaries = [server for server in servers if server.role == "primary"]
    if len(primaries) != 1:
        names = " and ".join(server.name for server in primaries) or "none"
        return [*why, f"Expected one primary, found {names}."]
    primary, standbys = primaries[0], len(servers) - 1
    if primary.streaming != standbys:
        why.append(f"{primary.streaming} standbys stream from {primary.name}, expected {standbys}.")
    for server in servers:
        if server.role == "standby" and not server.streaming:
            why.append(f"{server.name} is a standby that is not streaming.")
        elif server.role == "standby" and server.timeline != primary.timeline:
            why.append(
                f"{server.name} is on timeline {server.timeline}, {primary.name} on {primary.timeline}."
            )
        elif server.paused:
            why.append(f"{server.name} has paused WAL replay.")
    return why


def judge_pools(views: Sequence[PoolView], servers: Sequence[Server], wanted: int) -> list[str]:
    """Return problems unless every pooler has all instances attached and routes writes to the primary."""
    why = [] if len(views) == wanted else [f"There are {len(views)} pgpool pods, expected {wanted}."]
    primary = next((server.name for server in servers if server.role == "primary"), None)
    for view in views:
        if view.error:
            why.append(f"{view.pod} does not report its backends: {view.error}.")
            continue
        off = [s.name for s in servers if view.status.get(s.name) not in ATTACHED]
        if off:
            seen = ", ".join(f"{name} {view.status.get(name, 'unknown')}" for name in off)
            why.append(f"{view.pod} does not use all instances: {seen}.")
        writes = [
            name for name, role in view.roles.items() if role == "primary" and view.status[name] in ATTACHED
        ]
        if primary and writes != [primary]:
            why.append(
                f"{view.pod} sends writes to {' and '.join(writes) or 'no instance'}, the primary is {primary}."
            )
    return why


def judge_workloads(counts: Mapping[str, Mapping[str, int]]) -> list[str]:
    """Return a problem for each workload whose pods are not all present, Ready and up to date."""
    why = []
    for name, count in counts.items():
        seen = {key: count[key] for key in ("replicas", "ready", "updated")}
        if set(seen.values()) != {count["wanted"]}:
            listed = ", ".join(f"{number} {key}" for key, number in seen.items())
            why.append(f"{name} has {listed}; {count['wanted']} are wanted.")
    return why


def judge_controllers(silent_s: Mapping[str, float]) -> list[str]:
    """Return a problem for each Kubernetes controller whose Lease is too old. `silent_s` has the Leases' ages."""
    return [
        f"{name} has not renewed its Lease for {silent:.0f} s."
        for name, silent in silent_s.items()
        if silent > RENEWED_S
    ]


def judge_agents(output: str, pod: str, members: int) -> list[str]:
    """Return the problems listed in the output of `ha status --json`, except those that clients cause.

    An experiment's own load may fill a connection limit. That does not mean that the platform has not recovered.
    """
    try:
        status = json.loads(output)
        problems = [why for why in status["why"] if why not in status.get("workload", ())]
        unknown = len(status["nodes"]) < members
        return [*(f"{why}." for why in problems), *([UNKNOWN] if unknown else [])]
    except ValueError, KeyError, TypeError:
        return [f"`ha status` in {pod} printed {' '.join(output.split())[:200]!r}."]
