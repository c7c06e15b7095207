"""The PostgreSQL nodes: StatefulSet, headless Service, disruption budget and the agents' configuration."""

from __future__ import annotations

from cdk8s import Chart
from cdk8s_plus_33 import k8s

from synth.constructs import agent_config, pod, rotation_keys, todo
from synth.constructs.admission.immutable_settings import guarded
from synth.constructs.backup_config import mounts, volumes
from synth.constructs.backup_store import add_store
from synth.constructs.common import add_account, add_budget, add_headless_service, agent_pod
from synth.constructs.exporter import add_exporter
from synth.constructs.restore_test import add_proof
from synth.settings import Pods, Resources, Settings
from synth.settings.ports import PORTS
from synth.settings.quantity import memory_mb

__all__ = ["SECRET_KEYS", "add_postgres"]

NAME, READERS = "postgres", "postgres-reader"
MIN_READY_S = 5
"""A rollout touches the next node only when the last one has streamed for so long."""
UNREADY_AFTER_S = 15
"""Longer than a handoff or failover: the standbys wait for their new primary in it, and a StatefulSet deletes at once
every old pod that is not ready when a rollout comes to it (Kubernetes 1.37)."""
SECRET_KEYS = ("postgres-password", "repmgr-password", "monitor-password", "read-token", "peer-token")
"""And the todo application's, where that is enabled."""


def add_postgres(chart: Chart, settings: Settings) -> None:
    """Add everything the PostgreSQL nodes consist of."""
    # Whose application's keys no longer fit its password gets them anew.
    add_account(chart, settings, NAME, ["get", "patch"], settings.backup.identity)
    config_meta = guarded(pod.metadata(settings, agent_config.CONFIG_MAP, "kube-flask"), settings)
    k8s.KubeConfigMap(chart, "config", metadata=config_meta, data=agent_config.data(settings))
    # Also the name of a node that is not ready: the others must be able to ask it for its vote.
    add_headless_service(chart, settings, NAME, PORTS)
    # A node that does not stream may be the one the quorum waits for: it goes only when two others are well.
    add_budget(chart, settings, NAME, "IfHealthyBudget")
    nodes_meta = guarded(pod.metadata(settings, NAME), settings)
    own = settings.postgres
    pod.add_stateful_set(
        chart, "nodes", nodes_meta, _stateful_set(settings, NAME, own.nodes, own.resources, own.pods)
    )
    if own.readers is not None:
        add_headless_service(chart, settings, READERS, PORTS)
        readers = _stateful_set(
            settings, READERS, own.readers, settings.readers.resources, settings.readers.pods
        )
        pod.add_stateful_set(chart, "readers", pod.metadata(settings, READERS), readers)
    add_store(chart, settings)
    add_proof(chart, settings)
    add_exporter(chart, settings)


def _stateful_set(
    settings: Settings, name: str, replicas: int, resources: Resources, pods: Pods
) -> k8s.StatefulSetSpec:
    # A reader holds nothing that the members lack.
    claims = "Retain" if name == NAME else "Delete"
    return k8s.StatefulSetSpec(
        service_name=name,
        replicas=replicas,
        min_ready_seconds=MIN_READY_S,
        # All nodes at once: after a blackout no node may wait for another to be ready before it can vote.
        pod_management_policy="Parallel",
        selector=pod.selector(name),
        # Without a partition a pod that is replaced meanwhile comes back at the old revision, which a Parallel set
        # deletes at once, for ever (stateful_set_utils.go, newVersionedStatefulSetPod, 1.37).
        update_strategy=k8s.StatefulSetUpdateStrategy(
            type="RollingUpdate", rolling_update=k8s.RollingUpdateStatefulSetStrategy(partition=0)
        ),
        persistent_volume_claim_retention_policy=k8s.StatefulSetPersistentVolumeClaimRetentionPolicy(
            when_deleted=claims, when_scaled=claims
        ),
        volume_claim_templates=[pod.claim("data", settings.storage.size, settings.storage.class_name)],
        template=agent_pod(
            settings,
            NAME,
            resources,
            secret_keys=SECRET_KEYS,
            later_keys=(*todo.keys(settings), *rotation_keys.keys()),
            ports=PORTS,
            run="/run/postgresql",
            shm_size=_half(resources.memory_limit),
            unready_after_s=UNREADY_AFTER_S,
            name=name,
            data=[pod.mount("data", "/var/lib/postgresql"), *mounts(settings)],
            extra=volumes(settings),
            pods=pods,
            affinity=pod.anti_affinity(settings, name),
            spread=pod.zone_spread(
                name, hard_for=replicas if settings.zones == "hard" and name == NAME else 0
            ),
            grace_s=settings.postgres.termination_grace_s,
        ),
    )


def _half(memory: str) -> str:
    """Parallel queries allocate in /dev/shm, which is half the memory on any Linux; as the API server writes it."""
    mib = memory_mb(memory) // 2
    return f"{mib}Mi" if mib % 1024 else f"{mib // 1024}Gi"
