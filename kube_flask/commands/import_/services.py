"""Translate what surrounds the pods: storage, the Service, network policies, monitoring and backups."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from kube_flask.commands.import_.draft import Draft
from kube_flask.commands.import_.pods import metadata
from kube_flask.commands.import_.values import at, is_on, mapping, text
from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.postgres import MIN_STORAGE
from kube_flask.synth.settings.quantity import QUANTITY, memory_bytes
from kube_flask.synth.settings.value_types import DNS_LABEL

__all__ = ["translate_services"]

CLAIMS_ADDRESS = re.compile(
    r"hostname|-name\b|label-name|ip-?address|ips?\"|ipv[46]|eip-alloc", re.IGNORECASE
)
"""Annotations that bind a load balancer to an address or a name, which only one Service can have."""
POLICY_IS_ON = {"networkPolicy": False, "pgpool.networkPolicy": True, "postgresql.networkPolicy": True}
"""The chart's NetworkPolicies, and whether it creates each by default."""


def translate_services(draft: Draft) -> None:
    """Translate these values."""
    key, domain = draft.take("clusterDomain")
    if at(draft.release.values, key) or domain != Settings.cluster_domain:
        draft.set("cluster_domain", text(domain), key)
    _storage(draft)
    _service(draft)
    _network_policies(draft)
    _monitoring(draft)
    key, is_enabled = draft.take("backup.enabled")
    if is_on(is_enabled):
        draft.set(
            "backup.kind", "volume", key, why="with point-in-time recovery instead of dumps; prefer a bucket"
        )
        _size(draft, "backup.cronjob.storage.size", "backup.size")
        if not draft.release.text("backup.cronjob.storage.existingClaim"):
            draft.notes.append(
                "The chart's backups end in step 3. Step 4 deletes the volume with its dumps, so copy them."
            )
    else:
        draft.notes.append(
            "Backups go to a volume of twice storage.size; for a bucket or none, see docs/how-to/backups.md."
        )


def _storage(draft: Draft) -> None:
    _size(draft, "persistence.size", "storage.size", "allow for WAL and twice the data")
    key, name = draft.take("global.storageClass", "persistence.storageClass", "global.defaultStorageClass")
    if name == "-":
        draft.remark(key, "unsupported", "volumes need a StorageClass; name one in storage.class_name")
    elif name:
        draft.set("storage.class_name", text(name), key)
    if text(at(draft.release.values, "persistence.enabled")) == "false":
        draft.remark("persistence.enabled", "unsupported", "every instance has a persistent volume")


def _size(draft: Draft, source: str, setting: str, why: str = "") -> None:
    key, size = draft.take(source)
    if QUANTITY.fullmatch(text(size)) and memory_bytes(text(size)) < memory_bytes(MIN_STORAGE):
        size, why = MIN_STORAGE, "the minimum"
    draft.set(setting, text(size), key, why=why)


def _service(draft: Draft) -> None:
    key, port = draft.number("service.port", "service.ports.postgresql")
    if port not in (None, 5432):
        draft.remark(key, "unsupported", "the Services use the port 5432; change it in the application")
        draft.notes.append(
            f"Step 3 replaces the Service's port {port} with 5432. Point the application at pgpool-rw:5432 first."
        )
    key, kind = draft.take("service.type")
    if kind == "ClusterIP":
        return
    draft.set(
        "pgpool.service_type", text(kind), key, why="the Service pgpool-external, which gets a new address"
    )
    draft.notes.append(
        "Step 3 ends the chart's external address; give its clients that of pgpool-external first."
    )
    key, policy = draft.take("service.externalTrafficPolicy")
    draft.set("pgpool.external_traffic", text(policy), key)
    key, ranges = draft.take("service.loadBalancerSourceRanges")
    if ranges and kind == "LoadBalancer":
        draft.set("pgpool.source_ranges", ranges, key)
    for source in ("service.annotations", "pgpool.serviceAnnotations"):
        metadata(draft, source, "pgpool.service_annotations")
    for setting in [one for one in draft.entries if one.startswith("pgpool.service_annotations.")]:
        if CLAIMS_ADDRESS.search(setting):
            why = "the chart's Service has this address; add it to pgpool.service_annotations once that is deleted"
            draft.refuse(setting, why)


def _network_policies(draft: Draft) -> None:
    """Translate policies that restrict clients. Those that admit every client are the chart's default."""
    values = draft.release.values
    closed = [key for key in POLICY_IS_ON if _is_closed(values, key)]
    if not closed:
        return
    draft.set("network.policies", "all", *closed, why="list the clients' namespaces in network.clients")
    if namespace := draft.value("namespace"):
        draft.set("network.clients", [namespace], *closed)
    for key in closed:
        _admit_own_pods(draft, key)
        if labels := mapping(at(values, f"{key}.ingressNSMatchLabels")):
            selector = ",".join(f"{name}={text(value)}" for name, value in labels.items())
            draft.notes.append(f"Add the namespaces with the labels {selector} to network.clients.")


def _admit_own_pods(draft: Draft, policy: str) -> None:
    """Label kube-flask's pods as clients of the old instances, which they must reach during the move."""
    release = draft.release
    names = {"networkPolicy": release.full_name, "postgresql.networkPolicy": release.named("postgresql")}
    if policy in names and DNS_LABEL.fullmatch(label := f"{names[policy]}-client"):
        for group in ("postgres", "pgpool"):
            draft.set(f"{group}.pods.labels.{label}", "true", why=f"{policy} admits pods with this label")


def _is_closed(values: Mapping[Any, Any], policy: str) -> bool:
    is_enabled = at(values, f"{policy}.enabled")
    exists = POLICY_IS_ON[policy] if is_enabled is None else is_on(is_enabled)
    return exists and text(at(values, f"{policy}.allowExternal")) == "false"


def _monitoring(draft: Draft) -> None:
    key, is_enabled = draft.take("metrics.enabled")
    if not is_on(is_enabled):
        return
    draft.set("monitoring.exporter", True, key)
    key, is_enabled = draft.take("metrics.serviceMonitor.enabled")
    if is_on(is_enabled):
        draft.set("monitoring.pod_monitor", True, key)
        # The chart puts `selector` into the ServiceMonitor's labels too.
        for name in ("selector", "labels"):
            metadata(draft, f"metrics.serviceMonitor.{name}", "monitoring.labels")
