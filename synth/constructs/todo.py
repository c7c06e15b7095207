"""The todo demo application: Deployment, Service, PodDisruptionBudget, and the schema migration Job."""

from __future__ import annotations

from typing import Any

from cdk8s_plus_33 import k8s
from constructs import Construct

from kube_flask.synth.constructs import rotation_keys
from kube_flask.synth.constructs.deployment import ROLLING_UPDATE, progress_deadline_s
from kube_flask.synth.constructs.job import add_job
from kube_flask.synth.constructs.metadata import object_metadata, pod_metadata, selector, selector_labels
from kube_flask.synth.constructs.pod import SECRETS_DIR, container_resources, pod_spec
from kube_flask.synth.constructs.pod_disruption_budget import add_pod_disruption_budget
from kube_flask.synth.constructs.pooler_services import host_aliases
from kube_flask.synth.constructs.probes import http_probe
from kube_flask.synth.constructs.rbac import INSTANCES
from kube_flask.synth.constructs.role_secrets import first_host
from kube_flask.synth.constructs.scheduling import anti_affinity, zone_spread
from kube_flask.synth.constructs.security_context import CONTAINER_SECURITY_CONTEXT
from kube_flask.synth.constructs.tls_volume import ONLY_SCRAM, tls_mounts, tls_query, tls_volumes
from kube_flask.synth.constructs.values import named_port
from kube_flask.synth.constructs.volumes import mount, secret_volume, tmp_volume
from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.ports import AGENT_PORT, POOLED_PORT, PORT, READ_PORT

__all__ = ["MIGRATION", "add_migration", "add_todo", "keys"]

NAME = "todo"
MIGRATION = "migrate"
SECRET_KEYS = ("todo-password",)
READ_TOKEN = "read-token"
"""The key with the read-only token for the agents' API, which the page /cluster uses."""
HTTP_PORT, METRICS_PORT = 8000, 9100
DRAIN_S = 15
"""Seconds after SIGTERM during which the pod still accepts requests, until every kube-proxy has removed it.

That takes up to 7 s when a node is drained while all cores are busy.
"""
GRACEFUL_S = 30
"""Further seconds in which a request that is waiting for a failover may finish before it is aborted."""
MIN_READY_S = 5
"""A rollout terminates an old pod only after its replacement has been ready for this long."""
MIGRATION_BACKOFF_LIMIT = 60
"""The migration Job's retries. Each waits 5 minutes for the database, so the Job gives up after about 10 hours."""


def keys(settings: Settings) -> tuple[str, ...]:
    """Return the demo application's keys in kube-flask's Secret, if the application is enabled."""
    return SECRET_KEYS if settings.todo.enabled else ()


def add_todo(chart: Construct, settings: Settings) -> None:
    """Add the application."""
    k8s.KubeService(chart, "service", metadata=object_metadata(settings, NAME), spec=_service(settings))
    add_pod_disruption_budget(chart, settings, NAME, "AlwaysAllow")
    k8s.KubeDeployment(chart, "app", metadata=object_metadata(settings, NAME), spec=_deployment(settings))


def add_migration(chart: Construct, settings: Settings) -> None:
    """Add the Job that brings the database schema up to date; running it again is safe."""
    container = k8s.Container(
        name=MIGRATION, command=["python3", "-m", "app", "migrate"], env=_env(settings), **_common(settings)
    )
    pod = pod_spec(
        settings, container, volumes=_volumes(settings), pods=settings.todo.pods, restart_policy="OnFailure"
    )
    add_job(chart, settings, MIGRATION, pod, settings.todo.pods, backoff_limit=MIGRATION_BACKOFF_LIMIT)


def _service(settings: Settings) -> k8s.ServiceSpec:
    node_port = settings.todo.node_port if settings.todo.service_type != "ClusterIP" else 0
    port = k8s.ServicePort(name="http", port=80, target_port=named_port("http"), node_port=node_port or None)
    outside = settings.todo.service_type != "ClusterIP" and settings.todo.external_traffic == "Local"
    return k8s.ServiceSpec(
        type=settings.todo.service_type,
        load_balancer_class=settings.todo.load_balancer_class or None,
        external_traffic_policy="Local" if outside else None,
        selector=selector_labels(NAME, settings.part_of),
        ports=[port],
    )


def _deployment(settings: Settings) -> k8s.DeploymentSpec:
    # Settings copied from the original may still have its address, and the original accepts the same password.
    aliases = [] if settings.restore.lineage or settings.site.name else host_aliases(settings)
    pod = pod_spec(
        settings,
        _server(settings),
        volumes=_volumes(settings, *([READ_TOKEN] if settings.todo.cluster_page else [])),
        pods=settings.todo.pods,
        affinity=anti_affinity(settings, NAME, per_rollout=True),
        spread=zone_spread(NAME, part_of=settings.part_of),
        grace_s=DRAIN_S + GRACEFUL_S + 10,
        is_stateless=True,
        host_aliases=[k8s.HostAlias(**one) for one in aliases],
    )
    return k8s.DeploymentSpec(
        replicas=settings.todo.replicas,
        min_ready_seconds=MIN_READY_S,
        selector=selector(NAME, settings.part_of),
        strategy=ROLLING_UPDATE,
        progress_deadline_seconds=progress_deadline_s(settings),
        template=k8s.PodTemplateSpec(metadata=pod_metadata(settings, NAME, settings.todo.pods), spec=pod),
    )


def _server(settings: Settings) -> k8s.Container:
    """Return the gunicorn container. It is restarted if /healthz does not respond for 30 s."""
    todo = settings.todo
    sizes = {
        "TODO_POOLED_PORT": POOLED_PORT,
        "TODO_READ_PORT": READ_PORT,
        "TODO_METRICS_PORT": METRICS_PORT,
        "TODO_WORKERS": todo.workers,
        "TODO_POOL_SIZE": todo.pool_size,
        "TODO_DRAIN_S": DRAIN_S,
        "TODO_GRACEFUL_S": GRACEFUL_S,
        **(_cluster_page(settings) if todo.cluster_page else {}),
    }
    return k8s.Container(
        name=NAME,
        env=_env(settings) + [k8s.EnvVar(name=name, value=str(value)) for name, value in sizes.items()],
        ports=[
            k8s.ContainerPort(name="http", container_port=HTTP_PORT),
            k8s.ContainerPort(name="metrics", container_port=METRICS_PORT),
        ],
        startup_probe=http_probe("http", "/healthz", period_s=1, timeout_s=2, failures=60),
        # /readyz queries the database, so the probe must tolerate a failover. If all pods left the Service, clients
        # would get a refused connection instead of a 503 with Retry-After.
        readiness_probe=http_probe("http", "/readyz", period_s=2, timeout_s=5, failures=15),
        liveness_probe=http_probe("http", "/healthz", period_s=5, timeout_s=5, failures=6),
        **_common(settings),
    )


def _cluster_page(settings: Settings) -> dict[str, str]:
    """Return the environment for the page /cluster: the addresses of the agents' API and the read-only token."""
    # List all possible instances. The agents report how many exist, so scaling restarts no application pod.
    pods = [(name, name.rpartition("-")[0]) for name in INSTANCES]
    members = (
        f"{settings.named(pod)}={settings.host(f'{pod}.{service}')}:{AGENT_PORT}" for pod, service in pods
    )
    return {
        "TODO_CLUSTER_MEMBERS": ",".join(members),
        "TODO_CLUSTER_POOLS": f"{settings.host('pgpool')}={settings.host('pgpool-peers')}:{AGENT_PORT}",
        "TODO_CLUSTER_TOKEN_FILE": f"{SECRETS_DIR}/{READ_TOKEN}",
    }


def _env(settings: Settings) -> list[k8s.EnvVar]:
    dsn = f"postgresql+psycopg2://todo@{first_host(settings)}:{PORT}/todo?{tls_query(settings)}&{ONLY_SCRAM}"
    return [
        k8s.EnvVar(name="TODO_DSN", value=dsn),
        k8s.EnvVar(name="TODO_PASSWORD_FILE", value=f"{SECRETS_DIR}/{SECRET_KEYS[0]}"),
    ]


def _volumes(settings: Settings, *more: str) -> list[k8s.Volume]:
    secrets = secret_volume(settings, (*SECRET_KEYS, *more), rotation_keys.keys([NAME], []))
    return [secrets, tmp_volume(), *tls_volumes(settings, is_server=False)]


def _common(settings: Settings) -> dict[str, Any]:
    """Return the Container arguments that the server and the migration share."""
    return {
        "image": settings.image("todo"),
        "image_pull_policy": settings.images.pulled,
        "resources": container_resources(settings.todo.resources),
        "security_context": CONTAINER_SECURITY_CONTEXT,
        "volume_mounts": [
            mount("secrets", SECRETS_DIR, read_only=True),
            mount("tmp", "/tmp"),
            *tls_mounts(settings, is_server=False),
        ],
    }
