"""The backup repository for `backup: {kind: volume}`: a StatefulSet with one pod and its own volume.

It serves S3 (ha/backup/s3/), although pgBackRest could also use SFTP. Over SFTP, pgBackRest 2.55 does not fsync
directories, so a power failure could lose a WAL segment that counts as archived.
"""

from __future__ import annotations

from cdk8s_plus_33 import k8s
from constructs import Construct

from kube_flask.synth.constructs import agent_config
from kube_flask.synth.constructs.backup_config import NAME, PORT
from kube_flask.synth.constructs.backup_volumes import backup_mounts, backup_volumes
from kube_flask.synth.constructs.metadata import object_metadata, pod_metadata, selector, selector_labels
from kube_flask.synth.constructs.pod import CONFIG_DIR, POD_NAME, container_resources, pod_spec
from kube_flask.synth.constructs.rbac import add_role
from kube_flask.synth.constructs.security_context import CONTAINER_SECURITY_CONTEXT
from kube_flask.synth.constructs.stateful_set import add_stateful_set, volume_claim_template
from kube_flask.synth.constructs.tls_volume import tls_mounts, tls_volumes
from kube_flask.synth.constructs.values import named_port
from kube_flask.synth.constructs.volume_growth import claim_rule
from kube_flask.synth.constructs.volumes import config_volume, empty_dir, mount, tmp_volume
from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.backup import SIZE_FOLLOWS

__all__ = ["add_backup_repository"]


def add_backup_repository(chart: Construct, settings: Settings) -> None:
    """Add the repository's Service and StatefulSet, if this deployment has its own backup volume."""
    if not settings.backup.has_own_volume:
        return
    ports = {"store": PORT}
    service = k8s.ServiceSpec(
        cluster_ip="None",
        selector=selector_labels(NAME, settings.part_of),
        ports=[k8s.ServicePort(name="store", port=PORT, target_port=named_port("store"))],
    )
    k8s.KubeService(chart, "store-service", metadata=object_metadata(settings, NAME), spec=service)
    container = k8s.Container(
        name=NAME,
        image=settings.image("postgres"),
        image_pull_policy=settings.images.pulled,
        command=["ha", "store"],
        env=[POD_NAME],
        ports=[k8s.ContainerPort(name=name, container_port=port) for name, port in ports.items()],
        resources=container_resources(settings.small(cpu="20m", memory="96Mi", memory_limit="512Mi")),
        security_context=CONTAINER_SECURITY_CONTEXT,
        volume_mounts=[
            mount("store", "/var/lib/postgresql"),
            mount("config", CONFIG_DIR, read_only=True),
            *backup_mounts(settings),
            *tls_mounts(settings),
            mount("run", "/run/postgresql"),
            mount("tmp", "/tmp"),
        ],
        readiness_probe=k8s.Probe(tcp_socket=k8s.TcpSocketAction(port=named_port("store")), period_seconds=5),
    )
    pod = pod_spec(
        settings,
        container,
        volumes=[
            config_volume(settings.named(agent_config.CONFIG_MAP)),
            *backup_volumes(settings, optional=False),
            *tls_volumes(settings),
            empty_dir("run", "16Mi"),
            tmp_volume(),
        ],
        pods=settings.postgres.pods,
        service_account=NAME if settings.backup_max_size else None,
        may_have_had_account=True,
    )
    if settings.backup_max_size:
        _add_service_account(Construct(chart, "store-growth"), settings)
    spec = k8s.StatefulSetSpec(
        service_name=settings.named(NAME),
        replicas=1,
        selector=selector(NAME, settings.part_of),
        # Deleting the StatefulSet must not delete the backups.
        persistent_volume_claim_retention_policy=k8s.StatefulSetPersistentVolumeClaimRetentionPolicy(
            when_deleted="Retain", when_scaled="Retain"
        ),
        volume_claim_templates=[
            volume_claim_template("store", settings.backup_size, settings.storage.class_name)
        ],
        template=k8s.PodTemplateSpec(
            metadata=pod_metadata(
                settings, NAME, settings.postgres.pods, agent_config.read_at_start(settings, NAME)
            ),
            spec=pod,
        ),
    )
    add_stateful_set(chart, "store", _metadata(settings), spec)


def _metadata(settings: Settings) -> k8s.ObjectMeta:
    """Mark a size that follows `storage.size`, so that `kube-flask grow` changes both claim templates."""
    own = object_metadata(settings, NAME)
    annotations = {
        **(own.annotations or {}),
        **({} if settings.backup.size else {SIZE_FOLLOWS: "storage.size"}),
    }
    return k8s.ObjectMeta(name=own.name, namespace=own.namespace, labels=own.labels, annotations=annotations)


def _add_service_account(chart: Construct, settings: Settings) -> None:
    """Add the account with which the pod enlarges its claim, and records that as an Event."""
    k8s.KubeServiceAccount(chart, "account", metadata=object_metadata(settings, NAME))
    record = k8s.PolicyRule(api_groups=[""], resources=["events"], verbs=["create"])
    add_role(chart, settings, NAME, [claim_rule([f"store-{settings.named(NAME)}-0"]), record])
