"""The Jobs that issue or restore the TLS certificate, and the CronJob that renews it."""

from __future__ import annotations

from cdk8s_plus_33 import k8s
from constructs import Construct

from kube_flask.synth.constructs.expected_objects import issued_secrets
from kube_flask.synth.constructs.job import add_job
from kube_flask.synth.constructs.metadata import object_metadata, pod_metadata
from kube_flask.synth.constructs.pod import container_resources, pod_spec
from kube_flask.synth.constructs.rbac import add_role
from kube_flask.synth.constructs.security_context import CONTAINER_SECURITY_CONTEXT
from kube_flask.synth.constructs.volumes import mount, tmp_volume
from kube_flask.synth.settings import Settings

__all__ = ["add_certificates", "names"]

NAME = "certificates"
SERVICES = ("pgpool", "pgpool-rw", "pgpool-ro", "postgres", "postgres-reader", "backup")
BACKOFF_LIMIT = 10
DEADLINE_S = 600
MINUTE = 43
"""The minute of the hourly run. It avoids the full hour, when many other CronJobs start."""
PORT_FORWARD = ("localhost", "127.0.0.1")
"""The hosts of `kubectl port-forward`. Each installation has its own CA, so no other server passes as this one."""
SHORT_LIVED_MIN = 180
"""A certificate valid for fewer minutes than this can expire between two hourly runs.

If the user then goes back to a long validity, the CronJob becomes hourly again. The Job for those settings still exists
as finished and would not run again, so nothing would renew the short-lived certificate in time. The issuer of a
short-lived certificate therefore deletes the finished Jobs.
"""
JOB_NAME = k8s.EnvVar(
    name="JOB_NAME",
    value_from=k8s.EnvVarSource(
        field_ref=k8s.ObjectFieldSelector(field_path="metadata.labels['batch.kubernetes.io/job-name']")
    ),
)


def names(settings: Settings) -> list[str]:
    """Return the certificate's names: those of all Services and pods, of a port-forward, and `tls.names`."""
    suffixes = [f".{settings.namespace}.svc.{settings.cluster_domain}", f".{settings.namespace}.svc"]
    suffixes += [f".{settings.namespace}", ""]
    pods = [
        f"*.{settings.named(service)}{suffix}"
        for service in ("postgres", "postgres-reader")
        for suffix in suffixes
    ]
    short = filter(None, (*map(settings.named, SERVICES), settings.pgpool.extra_service))
    services = [f"{service}{suffix}" for service in short for suffix in suffixes]
    return list(dict.fromkeys([*services, *pods, *PORT_FORWARD, *settings.tls.names]))


def schedule(valid_min: int) -> str:
    """Return the cron schedule: hourly, or about twenty times per validity period if that is more often."""
    every_min = max(1, valid_min // 20)
    return f"{MINUTE} * * * *" if every_min >= 60 else f"*/{every_min} * * * *"


def add_certificates(chart: Construct, settings: Settings) -> None:
    """Add the Jobs, the CronJob and their RBAC, unless kube-flask issues no certificate.

    Each of the two Secrets has a Job that is deleted with it, so that the next apply runs that Job again
    (ha/commands/certificate_secrets.py). One Job would not do: an object is deleted only once all its owners are.
    """
    if not issued_secrets(settings):
        return
    scope = Construct(chart, NAME)
    meta, pod_settings = object_metadata(settings, NAME), settings.postgres.pods
    k8s.KubeServiceAccount(scope, "account", metadata=meta)
    # The Role needs the Jobs' names, but must be applied before them.
    rights = Construct(scope, "rights")
    jobs = [
        add_job(
            Construct(scope, secret),
            settings,
            NAME,
            _pod(settings, secret),
            pod_settings,
            backoff_limit=BACKOFF_LIMIT,
        )
        for secret in issued_secrets(settings)
    ]
    add_role(rights, settings, NAME, _rules(settings, jobs))
    template = k8s.PodTemplateSpec(metadata=pod_metadata(settings, NAME, pod_settings), spec=_pod(settings))
    job = k8s.JobSpec(backoff_limit=BACKOFF_LIMIT, active_deadline_seconds=DEADLINE_S, template=template)
    spec = k8s.CronJobSpec(
        schedule=schedule(settings.tls.valid_min),
        # A run stuck on a failed node must not block the next. Of two concurrent runs, only one writes the Secret.
        concurrency_policy="Allow",
        successful_jobs_history_limit=1,
        failed_jobs_history_limit=1,
        job_template=k8s.JobTemplateSpec(spec=job),
    )
    k8s.KubeCronJob(scope, "renewal", metadata=meta, spec=spec)


def _rules(settings: Settings, jobs: list[str]) -> list[k8s.PolicyRule]:
    """Return the issuer's RBAC rules. Kubernetes cannot restrict `create` to a resource name."""
    named, kinds = issued_secrets(settings), ["secrets", "configmaps"]
    # To change an object's owner, the admission plugin OwnerReferencesPermissionEnforcement also demands `delete`.
    rules = [
        k8s.PolicyRule(api_groups=[""], resources=kinds, verbs=["create"]),
        k8s.PolicyRule(api_groups=[""], resources=kinds, resource_names=named, verbs=["get", "patch"]),
        k8s.PolicyRule(api_groups=[""], resources=["configmaps"], resource_names=named, verbs=["delete"]),
        k8s.PolicyRule(
            api_groups=["batch"], resources=["jobs"], resource_names=jobs, verbs=["patch", "delete"]
        ),
    ]
    if settings.tls.valid_min < SHORT_LIVED_MIN:
        rules.append(k8s.PolicyRule(api_groups=["batch"], resources=["jobs"], verbs=["deletecollection"]))
    return rules


def _pod(settings: Settings, owner: str = "") -> k8s.PodSpec:
    """Return the issuer's pod. `owner` is the Secret with which the pod's Job must be deleted."""
    return pod_spec(
        settings,
        _container(settings, owner),
        volumes=[tmp_volume()],
        restart_policy="OnFailure",
        service_account=NAME,
        pods=settings.postgres.pods,
    )


def _container(settings: Settings, owner: str) -> k8s.Container:
    tls = settings.tls
    secret, copy = issued_secrets(settings)
    options = [
        f"--secret={secret}",
        f"--copy={copy}",
        f"--valid-min={tls.valid_min}",
        f"--authority={tls.authority}",
    ]
    if owner:
        options += [f"--owner={owner}", f"--job=$({JOB_NAME.name})"]
    if settings.name:
        options.append(f"--part-of={settings.part_of}")
    if tls.valid_min < SHORT_LIVED_MIN:
        options.append(f"--forget=app.kubernetes.io/part-of={settings.part_of},app.kubernetes.io/name={NAME}")
    return k8s.Container(
        name=NAME,
        image=settings.image("postgres"),
        image_pull_policy=settings.images.pulled,
        command=["python3", "-m", "ha.issuer", *options, *names(settings)],
        env=[JOB_NAME] if owner else None,
        resources=container_resources(settings.small(cpu="25m", memory="64Mi", memory_limit="128Mi")),
        security_context=CONTAINER_SECURITY_CONTEXT,
        volume_mounts=[mount("tmp", "/tmp")],
    )
