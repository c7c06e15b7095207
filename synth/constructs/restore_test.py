"""The Job that restores the latest state into a volume of its own, now and then, only to see that it works."""

from __future__ import annotations

from cdk8s import Chart
from cdk8s_plus_33 import k8s

from synth.constructs import agent_config
from synth.constructs import pod as kube
from synth.constructs.backup_config import mounts, volumes
from synth.settings import Settings

__all__ = ["add_proof"]

NAME = "restore-test"
SECRET_KEYS = ("read-token", "peer-token")
HOUR = 3
"""At night in UTC, and not at a full hour, where everybody's Jobs begin."""
MINUTE = 17
MOST_S = 24 * 3600
DATA = "/var/lib/postgresql"


def add_proof(chart: Chart, settings: Settings) -> None:
    """Add it, where there are backups to be tried."""
    if settings.backup.kind == "none" or not settings.backup.test_every_d:
        return
    container = k8s.Container(
        name=NAME,
        image=settings.image("postgres"),
        image_pull_policy=settings.images.pulled,
        command=["ha", "prove"],
        env=[kube.POD_NAME],
        resources=kube.container_resources(settings.postgres.resources),
        security_context=kube.LOCKED_DOWN,
        volume_mounts=[
            kube.mount("scratch", DATA),
            kube.mount("config", kube.CONFIG_DIR, read_only=True),
            kube.mount("secrets", kube.SECRETS_DIR, read_only=True),
            *mounts(settings),
            *kube.tls_mounts(settings, shows=False),
            kube.mount("run", "/run/postgresql"),
            kube.mount("tmp", "/tmp"),
            kube.mount("shm", "/dev/shm"),
        ],
    )
    pod = kube.pod_spec(
        settings,
        container,
        volumes=[
            _scratch(settings),
            kube.config_volume(agent_config.CONFIG_MAP),
            kube.secret_volume(settings, SECRET_KEYS),
            *volumes(settings),
            *kube.tls_volumes(settings, shows=False),
            kube.empty_dir("run", "16Mi"),
            kube.tmp(),
            kube.empty_dir("shm", "64Mi"),
        ],
        pods=settings.postgres.pods,
        restart_policy="Never",
    )
    template = k8s.PodTemplateSpec(
        metadata=kube.pod_metadata(settings, NAME, settings.postgres.pods), spec=pod
    )
    job = k8s.JobSpec(backoff_limit=1, active_deadline_seconds=MOST_S, template=template)
    spec = k8s.CronJobSpec(
        schedule=schedule(settings.backup.test_every_d),
        time_zone="Etc/UTC",
        concurrency_policy="Forbid",
        successful_jobs_history_limit=1,
        failed_jobs_history_limit=1,
        job_template=k8s.JobTemplateSpec(spec=job),
    )
    k8s.KubeCronJob(chart, "restore-test", metadata=kube.metadata(settings, NAME), spec=spec)


def schedule(every_d: int) -> str:
    """Cron counts from the first of each month: so often at least, and once a month where that is rarer."""
    days = "*" if every_d == 1 else f"*/{min(every_d, 31)}"
    return f"{MINUTE} {HOUR} {days} * *"


def _scratch(settings: Settings) -> k8s.Volume:
    """A volume as the databases have, which goes with the pod."""
    spec = kube.claim_spec(settings.storage.size, settings.storage.class_name)
    template = k8s.PersistentVolumeClaimTemplate(spec=spec)
    return k8s.Volume(name="scratch", ephemeral=k8s.EphemeralVolumeSource(volume_claim_template=template))
