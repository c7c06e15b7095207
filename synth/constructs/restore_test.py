"""The CronJob that tests the backups by restoring the latest state into a temporary volume."""

from __future__ import annotations

import math
from dataclasses import replace

from cdk8s import ApiObject, JsonPatch
from cdk8s_plus_33 import k8s
from constructs import Construct

from kube_flask.synth.constructs import agent_config
from kube_flask.synth.constructs.admission.policy import cluster_metadata
from kube_flask.synth.constructs.backup_volumes import backup_mounts, backup_volumes
from kube_flask.synth.constructs.metadata import object_metadata, pod_metadata
from kube_flask.synth.constructs.pod import CONFIG_DIR, POD_NAME, SECRETS_DIR, container_resources, pod_spec
from kube_flask.synth.constructs.security_context import CONTAINER_SECURITY_CONTEXT
from kube_flask.synth.constructs.stateful_set import volume_claim_spec
from kube_flask.synth.constructs.tls_volume import tls_mounts, tls_volumes
from kube_flask.synth.constructs.values import quantity
from kube_flask.synth.constructs.volumes import (
    INSTANCE_TMP_SIZE,
    config_volume,
    empty_dir,
    mount,
    secret_volume,
    tmp_volume,
)
from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.quantity import cpu_cores, memory_bytes

__all__ = ["add_priority_class", "add_restore_test"]

NAME = "restore-test"
SECRET_KEYS = ("read-token", "peer-token")
HOUR = 3
"""The test runs at night in UTC. MINUTE avoids the full hour, when many other CronJobs start."""
MINUTE = 17
DAY_S, BYTES_PER_DAY = 24 * 3600, 500 << 30
"""The test gets a day for each 500Gi of a volume. That is twice what a disk of 125 MB/s should need."""
KEPT_S = 3600
"""How long a finished Job keeps its log and its volume. The usual alert KubeJobFailed needs 15 minutes to fire."""
DATA = "/var/lib/postgresql"
CPU = "100m"
"""The CPU request, which is also the pod's weight on a busy node. On an idle node, it uses more."""
PRIORITY = -1
"""Below that of a pod without a class. Cluster Autoscaler adds no node for a pod below -10."""
MEMORY_REQUEST = k8s.EnvVar(
    name="MEMORY_REQUEST",
    value_from=k8s.EnvVarSource(resource_field_ref=k8s.ResourceFieldSelector(resource="requests.memory")),
)
"""If this is 0, the restored server takes little memory."""
IGNORE_EVICTIONS = k8s.PodFailurePolicyRule(
    action="Ignore",
    on_pod_conditions=[k8s.PodFailurePolicyOnPodConditionsPattern(type="DisruptionTarget", status="True")],
)
"""A drain or a preemption says nothing about the backups, so the test starts again until the Job's deadline."""


def add_priority_class(chart: Construct, settings: Settings) -> None:
    """Add the class with which the test's pod gives way to every other pod.

    On a full cluster, the pending pod would otherwise take the capacity of the next instance that restarts.
    """
    if name := _priority_class(settings):
        own = cluster_metadata(settings, NAME)
        k8s.KubePriorityClass(
            chart,
            "restore-test-priority",
            metadata=k8s.ObjectMeta(name=name, labels=own.labels, annotations=own.annotations),
            value=PRIORITY,
            preemption_policy="Never",
        )


def _priority_class(settings: Settings) -> str:
    """Return the class's name, or "" without one. It must not begin with `system-`, as a namespace may."""
    has_class = settings.cluster_scoped and settings.backup.is_written
    return ".".join(filter(None, (NAME, settings.namespace, settings.name))) if has_class else ""


def _resources(settings: Settings) -> k8s.ResourceRequirements:
    """Return an instance's memory, which its shared_buffers need, or no requests if the pod has no PriorityClass.

    A pod without requests takes no capacity from another, and is the first that the kubelet evicts.
    """
    resources = settings.postgres.resources
    if settings.cluster_scoped:
        return container_resources(replace(resources, cpu=min(CPU, resources.cpu, key=cpu_cores)))
    nothing = {"cpu": quantity("0"), "memory": quantity("0")}
    return k8s.ResourceRequirements(requests=nothing, limits=container_resources(resources).limits)


def add_restore_test(chart: Construct, settings: Settings) -> None:
    """Add the CronJob, if backups are enabled.

    Without restore tests it is suspended, because `kube-flask restore` takes its scratch pod from the template.
    """
    if not settings.backup.is_written:
        return
    container = k8s.Container(
        name=NAME,
        image=settings.image("postgres"),
        image_pull_policy=settings.images.pulled,
        command=["ha", "prove"],
        env=[POD_NAME] if settings.cluster_scoped else [POD_NAME, MEMORY_REQUEST],
        resources=_resources(settings),
        security_context=CONTAINER_SECURITY_CONTEXT,
        volume_mounts=[
            mount("scratch", DATA),
            mount("config", CONFIG_DIR, read_only=True),
            mount("secrets", SECRETS_DIR, read_only=True),
            *backup_mounts(settings),
            *tls_mounts(settings, is_server=False),
            mount("run", "/run/postgresql"),
            mount("tmp", "/tmp"),
            mount("shm", "/dev/shm"),
        ],
    )
    pod = pod_spec(
        settings,
        container,
        volumes=[
            _scratch(settings),
            config_volume(settings.named(agent_config.CONFIG_MAP)),
            secret_volume(settings, SECRET_KEYS),
            *backup_volumes(settings),
            *tls_volumes(settings, is_server=False),
            empty_dir("run", "16Mi"),
            tmp_volume(INSTANCE_TMP_SIZE),
            empty_dir("shm", "64Mi"),
        ],
        # With the instances' priority class, the test would preempt pooler and application pods.
        pods=replace(settings.postgres.pods, priority_class=_priority_class(settings)),
        restart_policy="Never",
    )
    template = k8s.PodTemplateSpec(metadata=pod_metadata(settings, NAME, settings.postgres.pods), spec=pod)
    job = k8s.JobSpec(
        backoff_limit=1,
        pod_failure_policy=k8s.PodFailurePolicy(rules=[IGNORE_EVICTIONS]),
        active_deadline_seconds=DAY_S * math.ceil(memory_bytes(settings.storage.largest) / BYTES_PER_DAY),
        ttl_seconds_after_finished=KEPT_S,
        template=template,
    )
    spec = k8s.CronJobSpec(
        schedule=schedule(settings.backup.test_every_d or 1),
        suspend=None if settings.backup.test_every_d else True,
        time_zone="Etc/UTC",
        concurrency_policy="Forbid",
        successful_jobs_history_limit=1,
        failed_jobs_history_limit=1,
        job_template=k8s.JobTemplateSpec(spec=job),
    )
    cron_job = k8s.KubeCronJob(chart, "restore-test", metadata=object_metadata(settings, NAME), spec=spec)
    # A cloud grants access to the bucket by ServiceAccount, so the pod needs that of the instances. It is not passed to
    # `pod_spec`, which would also mount its API token; workload identity does not use that token.
    account = "/spec/jobTemplate/spec/template/spec/serviceAccountName"
    ApiObject.of(cron_job).add_json_patch(JsonPatch.add(account, settings.named("postgres")))


def schedule(every_d: int) -> str:
    """Return a cron schedule that runs at least every `every_d` days. Cron restarts the count each month."""
    days = "*" if every_d == 1 else f"*/{min(every_d, 31)}"
    return f"{MINUTE} {HOUR} {days} * *"


def _scratch(settings: Settings) -> k8s.Volume:
    """Return an ephemeral volume with the StorageClass of a data volume, and the largest size that it can have."""
    spec = volume_claim_spec(settings.storage.largest, settings.storage.class_name)
    template = k8s.PersistentVolumeClaimTemplate(spec=spec)
    return k8s.Volume(name="scratch", ephemeral=k8s.EphemeralVolumeSource(volume_claim_template=template))
