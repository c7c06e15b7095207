"""Decide from the agents' statuses whether the cluster is healthy, and say why not."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum

from ha.status.client_access import access_problems
from ha.status.model import CLOSED, InstanceStatus, PoolerStatus

__all__ = [
    "Health",
    "Verdict",
    "all_full",
    "cluster_problems",
    "judge",
    "unreachable_poolers",
    "wanted_voters",
]

NO_POOLER = "no pooler pod was found behind the pgpool Service"


class Health(StrEnum):
    """UNKNOWN: no instance's agent has answered, so PostgreSQL may or may not serve clients."""

    HEALTHY = "healthy"
    DEGRADED = "degraded"
    UNKNOWN = "unknown"


@dataclass(frozen=True)
class Verdict:
    """The cluster's health, with one message for each problem. The messages quote the agents' own texts."""

    health: Health
    reasons: tuple[str, ...] = ()


def judge(instances: Sequence[InstanceStatus], poolers: Sequence[PoolerStatus]) -> Verdict:
    """Return the verdict on a cluster that should have a primary. New logins count if the statuses have `serving`."""
    of_clients = (problem.message for problem in access_problems(instances, poolers))
    reasons = (*cluster_problems(instances, poolers), *of_clients)
    if all(instance.error for instance in instances):
        return Verdict(Health.UNKNOWN, reasons)
    return Verdict(Health.DEGRADED if reasons else Health.HEALTHY, reasons)


def wanted_voters(instances: Sequence[InstanceStatus]) -> int:
    """Return the number of voting instances in the settings, or 0 if no agent has answered."""
    return max((instance.wanted.members for instance in instances), default=0)


def cluster_problems(instances: Sequence[InstanceStatus], poolers: Sequence[PoolerStatus]) -> list[str]:
    """Return what is wrong with the instances, their replication and the poolers' routes."""
    primaries = [instance.name for instance in instances if instance.is_primary]
    why = [*_primary_problems(instances, primaries), *all_full(instances)]
    corrupt = [instance for instance in instances if instance.corrupt]
    # The note of an instance with corrupt pages says what its repair waits for, or how to restore.
    why += [f"instance {instance.name}: {instance.note}" for instance in corrupt if instance.note]
    why += filter(None, (_instance_problem(instance, primaries) for instance in instances))
    running = [instance for instance in instances if instance.role in ("primary", "standby")]
    if len({instance.timeline for instance in running}) > 1:
        listed = ", ".join(f"{instance.name} on {instance.timeline}" for instance in running)
        why.append(f"the instances are on different timelines: {listed}")
    why += [
        f"instance {instance.name} has corrupt pages (checksum failures) in {', '.join(instance.corrupt)}"
        for instance in corrupt
    ]
    why += unreachable_poolers(poolers)
    for pooler in poolers:
        if not pooler.error:
            why += _routing_problems(pooler, _routed(instances), primaries)
    return why


def unreachable_poolers(poolers: Sequence[PoolerStatus]) -> list[str]:
    """Return a message for each pooler pod that has not answered, or one if there is no pod."""
    if not poolers:
        return [NO_POOLER]
    return [f"pooler {pooler.name} is unreachable: {pooler.error}" for pooler in poolers if pooler.error]


def all_full(instances: Sequence[InstanceStatus]) -> list[str]:
    """Return a message with the remedy if all volumes are full, so that no instance can accept writes."""
    if not instances or not all(instance.is_full for instance in instances):
        return []
    claims = " ".join(f"data-{instance.name}" for instance in instances)
    return [
        f"all volumes are full, so writes fail: enlarge them (kubectl edit pvc {claims}) or, while there is a "
        "primary, drop tables; the cluster then recovers automatically"
    ]


def _primary_problems(instances: Sequence[InstanceStatus], primaries: Sequence[str]) -> Iterator[str]:
    if not primaries:
        yield "no instance is primary"
        voting = sum(not instance.is_read_replica for instance in instances)
        if wanted_voters(instances) == 1 and voting > 1:
            yield (
                "the data is from a larger cluster, which cannot shrink to one instance: "
                f"set postgres.nodes back to {voting}"
            )
    if len(primaries) > 1:
        yield f"{len(primaries)} instances are primary: {', '.join(primaries)}"
    for instance in instances:
        if instance.is_primary and instance.resizing:
            yield f"{instance.wanted.members} voting instances are configured: {instance.resizing}"


def _instance_problem(instance: InstanceStatus, primaries: Sequence[str]) -> str | None:
    name, role = instance.name, instance.role
    if instance.error:
        return f"instance {name} is unreachable: {instance.error}"
    if instance.damage:
        return f"instance {name} cannot open its databases: {instance.damage}"
    if instance.promotion_error:
        return f"instance {name} could not be promoted: {instance.promotion_error}"
    # A primary in crash recovery refuses the agent's logins, which is no fault.
    if instance.action_error and (role, instance.state) != ("starting", "promoting"):
        return f"instance {name} is {instance.state}, and its agent keeps failing: {instance.action_error}"
    because = f": {instance.note}" if instance.note else ""
    if role not in ("primary", "standby"):
        return f"instance {name} is {role}{because}"
    if role == "standby" and not instance.streaming:
        return f"instance {name} is a standby that is not streaming{because}"
    if role == "standby" and instance.upstream and instance.upstream not in primaries:
        return f"instance {name} streams from {instance.upstream}, which is not the primary"
    if instance.is_closed:
        return f"instance {name}: {CLOSED}"
    if instance.paused:
        return f"instance {name} has paused WAL replay: it serves stale data and cannot become primary"
    return None


def _routed(instances: Sequence[InstanceStatus]) -> list[InstanceStatus]:
    """Return the instances that the poolers route to: all but those that a scale-up is still adding to the quorum."""
    voters = max((instance.started_with for instance in instances if instance.is_primary), default=0)
    return [
        instance
        for instance in instances
        if voters == 0 or instance.is_read_replica or instance.ordinal < voters
    ]


def _routing_problems(
    pooler: PoolerStatus, instances: Sequence[InstanceStatus], primaries: Sequence[str]
) -> Iterator[str]:
    name = pooler.name
    if pooler.primary is None:
        yield f"pooler {name} has no primary"
    elif primaries and pooler.primary not in primaries:
        yield f"pooler {name} wrongly uses {pooler.primary} as the primary"
    elif pooler.truth not in (None, pooler.primary):
        yield f"pooler {name} uses {pooler.primary} as the primary instead of {pooler.truth}"
    if not primaries:
        # All else follows from that, and would bury the instances' reasons.
        return
    backends = {backend.name: backend for backend in pooler.backends}
    for instance in instances:
        backend = backends.get(instance.name)
        if backend is None:
            yield f"pooler {name} has no backend for {instance.name}"
        elif backend.status not in ("up", "waiting") and not instance.is_closed:
            because = f": {error}" if (error := pooler.facts.get(instance.name)) else ""
            yield f"pooler {name} has marked {instance.name} {backend.status}{because}"
    if not pooler.ready:
        yield f"pooler {name} fails its test query: {pooler.probe}"
