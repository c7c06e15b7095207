"""The application: Deployment, Service, disruption budget, and the Job that migrates its database."""

from __future__ import annotations

from typing import Any

from cdk8s import Chart
from cdk8s_plus_33 import k8s

from synth.constructs import pod as kube
from synth.constructs import rotation_keys
from synth.constructs.common import add_budget, add_job
from synth.settings import Settings
from synth.settings.ports import AGENT_PORT, POOLED_PORT, PORT, READ_PORT

__all__ = ["MIGRATION", "add_migration", "add_todo", "keys"]

NAME = "todo"
MIGRATION = "migrate"
SECRET_KEYS = ("todo-password",)
READ_TOKEN = "read-token"
"""For the page /cluster."""
HTTP_PORT, METRICS_PORT = 8000, 9100
DRAIN_S = 15
"""Seconds after SIGTERM in which requests are still taken: kube-proxies must hear that the pod goes.

Where a node is drained and all cores are busy, that takes them up to 7 s.
"""
GRACEFUL_S = 30
"""Seconds a request that waits out a failover may still run after that; then it is cut."""
MIN_READY_S = 5
"""A rollout ends an old pod only when its successor has stayed ready for so long."""
MIGRATION_RESTARTS = 60
"""Each run waits 5 minutes for the database by itself, so the Job gives up after about 10 hours."""


def keys(settings: Settings) -> tuple[str, ...]:
    """What the platform's Secret has for this application."""
    return SECRET_KEYS if settings.todo.enabled else ()


def add_todo(chart: Chart, settings: Settings) -> None:
    """Add the application."""
    k8s.KubeService(chart, "service", metadata=kube.metadata(settings, NAME), spec=_service(settings))
    add_budget(chart, settings, NAME, "AlwaysAllow")
    k8s.KubeDeployment(chart, "app", metadata=kube.metadata(settings, NAME), spec=_deployment(settings))


def add_migration(chart: Chart, settings: Settings) -> None:
    """Add the Job that brings the database schema up to date; running it again is safe."""
    container = k8s.Container(
        name=MIGRATION, command=["python3", "-m", "app", "migrate"], env=_env(settings), **_common(settings)
    )
    pod = kube.pod_spec(
        settings, container, volumes=_volumes(settings), pods=settings.todo.pods, restart_policy="OnFailure"
    )
    add_job(chart, settings, MIGRATION, pod, settings.todo.pods, restarts=MIGRATION_RESTARTS)


def _service(settings: Settings) -> k8s.ServiceSpec:
    node_port = settings.todo.node_port if settings.todo.service_type != "ClusterIP" else 0
    port = k8s.ServicePort(name="http", port=80, target_port=kube.named("http"), node_port=node_port or None)
    outside = settings.todo.service_type != "ClusterIP" and settings.todo.external_traffic == "Local"
    return k8s.ServiceSpec(
        type=settings.todo.service_type,
        load_balancer_class=settings.todo.load_balancer_class or None,
        external_traffic_policy="Local" if outside else None,
        selector=kube.labels(NAME),
        ports=[port],
    )


def _deployment(settings: Settings) -> k8s.DeploymentSpec:
    pod = kube.pod_spec(
        settings,
        _server(settings),
        volumes=_volumes(settings, *([READ_TOKEN] if settings.todo.cluster_page else [])),
        pods=settings.todo.pods,
        affinity=kube.anti_affinity(settings, NAME, per_rollout=True),
        spread=kube.zone_spread(NAME),
        grace_s=DRAIN_S + GRACEFUL_S + 10,
    )
    return k8s.DeploymentSpec(
        replicas=settings.todo.replicas,
        min_ready_seconds=MIN_READY_S,
        selector=kube.selector(NAME),
        strategy=kube.ONE_BY_ONE,
        template=k8s.PodTemplateSpec(
            metadata=kube.pod_metadata(settings, NAME, settings.todo.pods), spec=pod
        ),
    )


def _server(settings: Settings) -> k8s.Container:
    """gunicorn. /readyz asks the database, /healthz restarts a process that answers nothing for 30 s."""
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
        startup_probe=kube.http_probe("http", "/healthz", period_s=1, timeout_s=2, failures=60),
        # Readiness asks the database. It must outlast a failover: with every pod taken out of the Service, clients
        # would be refused where a 503 with Retry-After tells them what is going on.
        readiness_probe=kube.http_probe("http", "/readyz", period_s=2, timeout_s=5, failures=15),
        liveness_probe=kube.http_probe("http", "/healthz", period_s=5, timeout_s=5, failures=6),
        **_common(settings),
    )


def _cluster_page(settings: Settings) -> dict[str, str]:
    """Whom the page /cluster asks: the agents' own API, with the token that only reads."""
    # All that there can be: the agents tell how many there are, and no pod of the application is replaced for that.
    names = [f"postgres-{ordinal}" for ordinal in range(5)]
    members = (f"{name}={settings.host(f'{name}.postgres')}:{AGENT_PORT}" for name in names)
    return {
        "TODO_CLUSTER_MEMBERS": ",".join(members),
        "TODO_CLUSTER_POOLS": f"pgpool={settings.host('pgpool')}:{AGENT_PORT}",
        "TODO_CLUSTER_TOKEN_FILE": f"{kube.SECRETS_DIR}/{READ_TOKEN}",
    }


def _env(settings: Settings) -> list[k8s.EnvVar]:
    dsn = f"postgresql+psycopg2://todo@{settings.host('pgpool')}:{PORT}/todo?{kube.tls_query(settings)}"
    return [
        k8s.EnvVar(name="TODO_DSN", value=dsn),
        k8s.EnvVar(name="TODO_PASSWORD_FILE", value=f"{kube.SECRETS_DIR}/{SECRET_KEYS[0]}"),
    ]


def _volumes(settings: Settings, *more: str) -> list[k8s.Volume]:
    secrets = kube.secret_volume(settings, (*SECRET_KEYS, *more), rotation_keys.keys([NAME], []))
    return [secrets, kube.tmp(), *kube.tls_volumes(settings, shows=False)]


def _common(settings: Settings) -> dict[str, Any]:
    """What the server's and the migration's containers share, as arguments of a Container."""
    return {
        "image": settings.image("todo"),
        "image_pull_policy": settings.images.pulled,
        "resources": kube.container_resources(settings.todo.resources),
        "security_context": kube.LOCKED_DOWN,
        "volume_mounts": [
            kube.mount("secrets", kube.SECRETS_DIR, read_only=True),
            kube.mount("tmp", "/tmp"),
            *kube.tls_mounts(settings, shows=False),
        ],
    }
