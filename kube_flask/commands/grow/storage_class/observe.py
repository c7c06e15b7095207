"""Reads an installation's claims, pods and agents into an `Observation`."""

import json
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any

from kube_flask.base import volumes
from kube_flask.base.kubectl import Kubectl
from kube_flask.commands.grow.storage_class.decisions import Instance, Observation
from kube_flask.installation.containers import LOCAL_PSQL
from kube_flask.installation.installation import STATEFUL_SET, Installation
from kube_flask.installation.status import ha_status

__all__ = ["READERS", "claim_name", "in_pod", "instance_of", "observe", "used_bytes"]

READERS = "postgres-reader"
VOLUME = "/var/lib/postgresql"
SLOTS = (
    "SELECT slot_name, failover FROM pg_catalog.pg_replication_slots "
    "WHERE slot_type = 'logical' AND NOT temporary AND invalidation_reason IS NULL"
)
DU_TIMEOUT_S = 600.0


def claim_name(instance: str) -> str:
    """Return the name of an instance's claim."""
    return f"data-{instance}"


def in_pod(name: str, *command: str) -> tuple[str, ...]:
    """Return the arguments with which kubectl runs a command beside an instance's PostgreSQL."""
    return "exec", name, "--container=postgres", "--", *command


def observe(installation: Installation, kubectl: Kubectl) -> Observation:
    """Return the present state. Raises KubectlError."""
    voting = installation.selector(STATEFUL_SET)
    report = _report(ha_status(kubectl, voting, "--json")[0])
    # The objects are read after the slow `ha status`, so that a pod that has just been evicted is noticed.
    both = installation.selector(STATEFUL_SET, READERS)
    items = kubectl.get("statefulsets,pods,persistentvolumeclaims", both)["items"]
    objects = {(one["kind"], one["metadata"]["name"]): one for one in items}
    statuses = {node["name"]: node for node in report["nodes"]}
    instances = [
        replace(one, status=statuses.get(one.name, {}))
        for component in (STATEFUL_SET, READERS)
        for one in _instances(objects, installation.named(component), is_voting=component == STATEFUL_SET)
    ]
    is_quiet = all(one.pod == "ready" for one in instances)
    unknown = (replace(one, set_aside=None, slots=None) for one in instances)
    return Observation(
        tuple(_with_contents(kubectl, one) if is_quiet else one for one in unknown),
        tuple(why for why in report["why"] if why not in report.get("workload", ())),
    )


def _report(output: str) -> Any:
    try:
        return json.loads(output)
    except ValueError:
        return {"nodes": [], "why": [output]}


def _instances(objects: Mapping[tuple[str, str], Any], name: str, *, is_voting: bool) -> Iterator[Instance]:
    stateful_set = objects.get(("StatefulSet", name))
    for ordinal in range(stateful_set["spec"]["replicas"] if stateful_set else 0):
        pod = f"{name}-{ordinal}"
        claim = objects.get(("PersistentVolumeClaim", claim_name(pod)))
        yield replace(instance_of(pod, stateful_set, claim, objects.get(("Pod", pod))), is_voting=is_voting)


def instance_of(name: str, stateful_set: Any, claim: Any, pod: Any) -> Instance:
    """Describe an instance by its Kubernetes objects. `claim` and `pod` are None if they do not exist."""
    found = Instance(
        name,
        claim="missing",
        pod=_pod_state(stateful_set, pod),
        pod_uid=pod["metadata"]["uid"] if pod else "",
    )
    if not claim:
        return found
    parsed, metadata = volumes.claim_of(claim), claim["metadata"]
    is_unbound = claim["status"].get("phase") == "Pending" and not claim["spec"].get("volumeName")
    return replace(
        found,
        claim="deleted" if "deletionTimestamp" in metadata else "unbound" if is_unbound else "bound",
        storage_class=parsed.storage_class,
        # An unfulfilled request does not count, because it may be one that no storage accepts.
        size=parsed.capacity or parsed.asked,
        requested=min(parsed.asked, parsed.capacity or parsed.asked, key=volumes.number),
        claim_metadata=metadata,
    )


def _pod_state(stateful_set: Any, pod: Any) -> Any:
    if not pod:
        return "missing"
    if "deletionTimestamp" in pod["metadata"]:
        return "terminating"
    if not pod["spec"].get("nodeName"):
        return "unscheduled"
    if not any(
        (one["type"], one["status"]) == ("Ready", "True") for one in pod["status"].get("conditions", ())
    ):
        return "unready"
    status = stateful_set.get("status", {})
    is_known = status.get("observedGeneration") == stateful_set["metadata"]["generation"]
    revision = pod["metadata"]["labels"].get("controller-revision-hash")
    return "ready" if is_known and revision == status.get("updateRevision") else "outdated"


def _with_contents(kubectl: Kubectl, one: Instance) -> Instance:
    """Read what a clone does not copy. The agents report both, but only some time after a restart."""
    files = kubectl.try_run(*in_pod(one.name, "ls", VOLUME))
    psql = *LOCAL_PSQL, "--dbname=repmgr", f"--command={SLOTS}"
    slots = kubectl.try_run(*in_pod(one.name, *psql))
    rows = [row.partition("|") for row in (slots or "").split()]
    return replace(
        one,
        set_aside=None if files is None else tuple(n for n in files.split() if n.startswith("pgdata.before")),
        slots=None if slots is None else frozenset(name for name, _, failover in rows if failover == "t"),
        own_slots=tuple(name for name, _, failover in rows if failover == "f"),
    )


def used_bytes(kubectl: Kubectl, name: str) -> int:
    """Return the size of an instance's data. Local and NFS volumes can hold more than their claims say."""
    # du fails if PostgreSQL removes a file meanwhile, but still prints the total.
    script = f"du -skc {VOLUME}/pgdata* 2>/dev/null | tail -n 1 | cut -f 1"
    return int(kubectl.run(*in_pod(name, "sh", "-c", script), timeout_s=DU_TIMEOUT_S)) * 1024
