"""The pod that keeps backups on a volume of its own, for `backup: {kind: volume}`.

It speaks S3 (ha/backup/s3_server.py), although pgBackRest opens the same files over SFTP. Released agents know only
S3, and
need the store during a rolling upgrade and from other namespaces. And over SFTP pgBackRest 2.55 syncs no directory, so
a power cut could lose a WAL segment that counts as archived.
"""

from __future__ import annotations

from cdk8s import Chart
from cdk8s_plus_33 import k8s

from synth.constructs import agent_config
from synth.constructs import pod as kube
from synth.constructs.backup_config import NAME, PORT, mounts, volumes
from synth.settings import Settings

__all__ = ["add_store"]


def add_store(chart: Chart, settings: Settings) -> None:
    """Add the pod with its volume, where the settings want one of their own."""
    if settings.backup.kind != "volume" or settings.backup.namespace:
        return
    ports = {"store": PORT}
    service = k8s.ServiceSpec(
        cluster_ip="None",
        selector=kube.labels(NAME),
        ports=[k8s.ServicePort(name="store", port=PORT, target_port=kube.named("store"))],
    )
    k8s.KubeService(chart, "store-service", metadata=kube.metadata(settings, NAME), spec=service)
    container = k8s.Container(
        name=NAME,
        image=settings.image("postgres"),
        image_pull_policy=settings.images.pulled,
        command=["ha", "store"],
        env=[kube.POD_NAME],
        ports=[k8s.ContainerPort(name=name, container_port=port) for name, port in ports.items()],
        resources=kube.container_resources(settings.small(cpu="20m", memory="96Mi", memory_limit="512Mi")),
        security_context=kube.LOCKED_DOWN,
        volume_mounts=[
            kube.mount("store", "/var/lib/postgresql"),
            kube.mount("config", kube.CONFIG_DIR, read_only=True),
            *mounts(settings),
            *kube.tls_mounts(settings),
            kube.mount("run", "/run/postgresql"),
            kube.mount("tmp", "/tmp"),
        ],
        readiness_probe=k8s.Probe(tcp_socket=k8s.TcpSocketAction(port=kube.named("store")), period_seconds=5),
    )
    pod = kube.pod_spec(
        settings,
        container,
        volumes=[
            kube.config_volume(agent_config.CONFIG_MAP),
            *volumes(settings),
            *kube.tls_volumes(settings),
            kube.empty_dir("run", "16Mi"),
            kube.tmp(),
        ],
        pods=settings.postgres.pods,
    )
    spec = k8s.StatefulSetSpec(
        service_name=NAME,
        replicas=1,
        selector=kube.selector(NAME),
        # Whoever deletes the platform keeps its backups.
        persistent_volume_claim_retention_policy=k8s.StatefulSetPersistentVolumeClaimRetentionPolicy(
            when_deleted="Retain", when_scaled="Retain"
        ),
        volume_claim_templates=[kube.claim("store", settings.backup.size, settings.storage.class_name)],
        template=k8s.PodTemplateSpec(
            metadata=kube.pod_metadata(
                settings, NAME, settings.postgres.pods, agent_config.read_at_start(settings, NAME)
            ),
            spec=pod,
        ),
    )
    kube.add_stateful_set(chart, "store", kube.metadata(settings, NAME), spec)
