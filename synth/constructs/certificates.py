"""The Job that creates the platform's certificate, and the CronJob that renews it."""

from __future__ import annotations

from cdk8s import Chart
from cdk8s_plus_33 import k8s
from constructs import Construct

from synth.constructs import pod as kube
from synth.constructs.common import add_job, add_role
from synth.settings import Settings

__all__ = ["add_certificates", "names"]

NAME = "certificates"
SERVICES = ("pgpool", "pgpool-ro", "postgres", "postgres-reader", "backup")
RESTARTS = 10
MOST_S = 600
MINUTE = 43
"""Not at a full hour, where everybody's Jobs begin."""
SHORT_MIN = 180
"""A certificate of a shorter life can end between two hourly runs. An apply that returns to earlier settings brings
those back and finds its Job finished, so whoever makes such a certificate deletes the finished Jobs."""


def names(settings: Settings) -> list[str]:
    """Every name by which a part can be called, from any namespace."""
    ends = [f".{settings.namespace}.svc.{settings.cluster_domain}", f".{settings.namespace}.svc"]
    ends += [f".{settings.namespace}", ""]
    pods = [f"*.{service}{end}" for service in ("postgres", "postgres-reader") for end in ends]
    own = [f"{service}{end}" for service in SERVICES for end in ends]
    return list(dict.fromkeys([*own, *pods, *settings.tls.names]))


def schedule(valid_min: int) -> str:
    """Every hour, and twenty times in a life that is shorter than a day."""
    every_min = max(1, valid_min // 20)
    return f"{MINUTE} * * * *" if every_min >= 60 else f"*/{every_min} * * * *"


def add_certificates(chart: Chart, settings: Settings) -> None:
    """Add both, and their right to write one Secret; nothing where the certificate is not the platform's own."""
    if settings.tls.secret or not settings.tls_secret:
        return
    scope = Construct(chart, NAME)
    meta, place = kube.metadata(settings, NAME), settings.postgres.pods
    k8s.KubeServiceAccount(scope, "account", metadata=meta)
    add_role(scope, settings, NAME, _rules(settings))
    pod = kube.pod_spec(
        settings,
        _container(settings),
        volumes=[kube.tmp()],
        restart_policy="OnFailure",
        service_account=NAME,
        pods=place,
    )
    add_job(scope, settings, NAME, pod, place, restarts=RESTARTS)
    template = k8s.PodTemplateSpec(metadata=kube.pod_metadata(settings, NAME, place), spec=pod)
    job = k8s.JobSpec(backoff_limit=RESTARTS, active_deadline_seconds=MOST_S, template=template)
    spec = k8s.CronJobSpec(
        schedule=schedule(settings.tls.valid_min),
        # A run on a lost node must not hold up the next; of two at once only one writes.
        concurrency_policy="Allow",
        successful_jobs_history_limit=1,
        failed_jobs_history_limit=1,
        job_template=k8s.JobTemplateSpec(spec=job),
    )
    k8s.KubeCronJob(scope, "renewal", metadata=meta, spec=spec)


def _rules(settings: Settings) -> list[k8s.PolicyRule]:
    """`create` cannot be limited to a name (the API server does not know it yet), the others are."""
    named = [settings.tls_secret]
    rules = [
        k8s.PolicyRule(api_groups=[""], resources=["secrets"], verbs=["create"]),
        k8s.PolicyRule(api_groups=[""], resources=["secrets"], resource_names=named, verbs=["get", "patch"]),
    ]
    if settings.tls.valid_min < SHORT_MIN:
        rules.append(k8s.PolicyRule(api_groups=["batch"], resources=["jobs"], verbs=["deletecollection"]))
    return rules


def _container(settings: Settings) -> k8s.Container:
    tls = settings.tls
    wanted = [
        f"--secret={settings.tls_secret}",
        f"--valid-min={tls.valid_min}",
        f"--authority={tls.authority}",
    ]
    if tls.valid_min < SHORT_MIN:
        wanted.append(f"--forget=app.kubernetes.io/part-of=kube-flask,app.kubernetes.io/name={NAME}")
    return k8s.Container(
        name=NAME,
        image=settings.image("postgres"),
        image_pull_policy=settings.images.pulled,
        command=["python3", "-m", "ha.issuer", *wanted, *names(settings)],
        resources=kube.container_resources(settings.small(cpu="50m", memory="64Mi", memory_limit="128Mi")),
        security_context=kube.LOCKED_DOWN,
        volume_mounts=[kube.mount("tmp", "/tmp")],
    )
