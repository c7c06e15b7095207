"""The PostgreSQL instances: StatefulSets, headless Services, PodDisruptionBudget and the agents' ConfigMap."""

from __future__ import annotations

from cdk8s_plus_33 import k8s
from constructs import Construct

from kube_flask.synth.constructs import agent_config, rotation_keys, todo
from kube_flask.synth.constructs.admission.immutable_settings import storage_annotations, with_policy_metadata
from kube_flask.synth.constructs.agent_pod import agent_pod
from kube_flask.synth.constructs.backup_repository import add_backup_repository
from kube_flask.synth.constructs.backup_volumes import backup_mounts, backup_volumes
from kube_flask.synth.constructs.expected_objects import expected_objects_file
from kube_flask.synth.constructs.exporter import add_exporter
from kube_flask.synth.constructs.headless_service import add_headless_service
from kube_flask.synth.constructs.metadata import object_metadata, selector
from kube_flask.synth.constructs.pod_disruption_budget import add_pod_disruption_budget
from kube_flask.synth.constructs.rbac import add_agent_service_account
from kube_flask.synth.constructs.restore_test import add_restore_test
from kube_flask.synth.constructs.scheduling import anti_affinity, zone_spread
from kube_flask.synth.constructs.stateful_set import add_stateful_set, volume_claim_template
from kube_flask.synth.constructs.volumes import INSTANCE_TMP_SIZE, mount
from kube_flask.synth.settings import Pods, Resources, Settings
from kube_flask.synth.settings.ports import PORTS
from kube_flask.synth.settings.prune_protection import APPLIED_FIRST, confirmed_pruning
from kube_flask.synth.settings.quantity import memory_mb

__all__ = ["SECRET_KEYS", "add_postgres"]

NAME, READERS = "postgres", "postgres-reader"
MIN_READY_S = 5
"""A rollout restarts the next instance only after the previous one has been streaming for this long."""
UNREADY_AFTER_S = 15
"""An instance turns unready only after failing its readiness probe for this long.

That exceeds a switchover or failover, so standbys stay ready while they wait for the new primary. They must, because
during a rollout the StatefulSet controller of Kubernetes 1.37 immediately deletes every old pod that is not ready.
"""
SECRET_KEYS = ("postgres-password", "repmgr-password", "monitor-password", "read-token", "peer-token")
"""The keys of kube-flask's Secret that an instance requires. The demo application's password is optional."""


def add_postgres(chart: Construct, settings: Settings) -> None:
    """Add all objects of the PostgreSQL instances, and those for backups and the exporter."""
    # The agent needs `patch`: when a role's password changes, it updates the keys of the role's Secret that contain the
    # password, such as connection URLs.
    add_agent_service_account(chart, settings, NAME, ["get", "patch"], settings.backup.identity)
    config_meta = with_policy_metadata(
        object_metadata(settings, agent_config.CONFIG_MAP, "kube-flask"),
        settings,
        storage_annotations(settings) | APPLIED_FIRST,
    )
    config = agent_config.data(settings) | expected_objects_file(settings)
    k8s.KubeConfigMap(chart, "config", metadata=config_meta, data=config)
    # The Service includes unready pods, because other instances must be able to request their votes.
    add_headless_service(chart, settings, NAME, PORTS)
    # The quorum may depend on an unready instance, so it may be evicted only while enough others are healthy.
    add_pod_disruption_budget(chart, settings, NAME, "IfHealthyBudget")
    nodes_meta = with_policy_metadata(object_metadata(settings, NAME), settings, confirmed_pruning(settings))
    postgres = settings.postgres
    add_stateful_set(
        chart,
        "nodes",
        nodes_meta,
        _stateful_set(settings, NAME, postgres.nodes, postgres.resources, postgres.pods),
    )
    if postgres.readers is not None:
        add_headless_service(chart, settings, READERS, PORTS)
        readers = _stateful_set(
            settings, READERS, postgres.readers, settings.readers.resources, settings.readers.pods
        )
        add_stateful_set(chart, "readers", object_metadata(settings, READERS), readers)
    add_backup_repository(chart, settings)
    add_restore_test(chart, settings)
    add_exporter(chart, settings)


def _stateful_set(
    settings: Settings, name: str, replicas: int, resources: Resources, pods: Pods
) -> k8s.StatefulSetSpec:
    # A read replica's volume holds nothing that the voting instances lack, so it can be deleted.
    retention = "Retain" if name == NAME else "Delete"
    must_spread = name == NAME and (settings.zones == "hard" or settings.min_zones > 1)
    return k8s.StatefulSetSpec(
        service_name=settings.named(name),
        replicas=replicas,
        min_ready_seconds=MIN_READY_S,
        # Start all pods at once: after a full outage, no instance becomes ready until a majority can vote.
        pod_management_policy="Parallel",
        selector=selector(name, settings.part_of),
        # Without an explicit partition, a pod replaced during a rollout is recreated at the old revision, which a
        # Parallel StatefulSet deletes again, in an endless loop (stateful_set_utils.go, newVersionedStatefulSetPod,
        # 1.37).
        update_strategy=k8s.StatefulSetUpdateStrategy(
            type="RollingUpdate", rolling_update=k8s.RollingUpdateStatefulSetStrategy(partition=0)
        ),
        persistent_volume_claim_retention_policy=k8s.StatefulSetPersistentVolumeClaimRetentionPolicy(
            when_deleted=retention, when_scaled=retention
        ),
        volume_claim_templates=[
            volume_claim_template("data", settings.storage.size, settings.storage.class_name)
        ],
        template=agent_pod(
            settings,
            NAME,
            resources,
            secret_keys=SECRET_KEYS,
            optional_keys=(*todo.keys(settings), *rotation_keys.keys()),
            ports=PORTS,
            run="/run/postgresql",
            tmp_size=INSTANCE_TMP_SIZE,
            shm_size=_shm_size(resources.memory_limit),
            unready_after_s=UNREADY_AFTER_S,
            name=name,
            data=[mount("data", "/var/lib/postgresql"), *backup_mounts(settings)],
            extra=backup_volumes(settings),
            pods=pods,
            affinity=anti_affinity(settings, name),
            spread=zone_spread(
                name,
                hard_for=replicas if must_spread else 0,
                min_zones=settings.min_zones,
                part_of=settings.part_of,
            ),
            grace_s=settings.postgres.termination_grace_s,
        ),
    )


def _shm_size(memory: str) -> str:
    """Return half the memory as a canonical quantity: Linux's usual size of /dev/shm, which parallel queries use."""
    mib = memory_mb(memory) // 2
    return f"{mib}Mi" if mib % 1024 else f"{mib // 1024}Gi"
