"""The connection pools: Deployment, disruption budget, and the addresses for writing and for reading."""

from __future__ import annotations

from cdk8s import Chart
from cdk8s_plus_33 import k8s

from synth.constructs import pod, rotation_keys, todo
from synth.constructs.common import add_account, add_budget, add_headless_service, agent_pod
from synth.settings import Settings
from synth.settings.ports import POOL_PORTS, PORT

__all__ = ["SECRET_KEYS", "add_pgpool"]

NAME = "pgpool"
READING = "pgpool-ro"
SECRET_KEYS = ("monitor-password", "pcp-password", "read-token")
"""And the todo application's, where that is enabled."""
UNREADY_AFTER_S = 2
KEEPALIVE = {
    "net.ipv4.tcp_keepalive_time": "60",
    "net.ipv4.tcp_keepalive_intvl": "10",
    "net.ipv4.tcp_keepalive_probes": "6",
}
"""A client that has vanished without a word holds its locks for 2 minutes; the kernel's own times are 2 hours. pgpool
asks after its clients and has no setting for when. Pod Security allows these in every profile."""
GRACE_S = 30
"""10 s in which clients are led elsewhere (ha/pgpool/agent.py), and pgpool's fast stop on a slow machine."""


def add_pgpool(chart: Chart, settings: Settings) -> None:
    """Add everything the pools consist of."""
    add_account(chart, settings, NAME, ["get"])
    # All pools, also unready ones: both unready must not mean that the name is unknown. Clients take the
    # first address that answers.
    add_headless_service(chart, settings, NAME, POOL_PORTS)
    k8s.KubeService(chart, "reading", metadata=pod.metadata(settings, READING, NAME), spec=_reading_service())
    # Pools hold no data: a broken one must never stand in the way of a drain.
    add_budget(chart, settings, NAME, "AlwaysAllow")
    k8s.KubeDeployment(chart, "pools", metadata=pod.metadata(settings, NAME), spec=_deployment(settings))


def _reading_service() -> k8s.ServiceSpec:
    """The port for reading under PostgreSQL's usual number, for clients that can be given nothing but a host.

    One address stands for all pools, and the network chooses: whoever meets a pool that does not serve cannot go on to
    the next by itself, so other than in the headless Service only ready ones are behind it.
    """
    port = k8s.ServicePort(name="read", port=PORT, target_port=pod.named("read"))
    return k8s.ServiceSpec(type="ClusterIP", selector=pod.labels(NAME), ports=[port])


def _deployment(settings: Settings) -> k8s.DeploymentSpec:
    return k8s.DeploymentSpec(
        replicas=settings.pgpool.replicas,
        min_ready_seconds=settings.pgpool.min_ready_s,
        selector=pod.selector(NAME),
        # One extra pool at a time, which max_connections counts; never one fewer than promised.
        strategy=pod.ONE_BY_ONE,
        template=agent_pod(
            settings,
            NAME,
            settings.pgpool.resources,
            secret_keys=SECRET_KEYS,
            later_keys=(*todo.keys(settings), *rotation_keys.keys(["monitor"], ["read-token"])),
            ports=POOL_PORTS,
            run="/run/pgpool",
            shm_size="64Mi",
            unready_after_s=UNREADY_AFTER_S,
            pods=settings.pgpool.pods,
            affinity=pod.anti_affinity(settings, NAME, per_rollout=True),
            spread=pod.zone_spread(NAME),
            grace_s=GRACE_S,
            sysctls=KEEPALIVE,
        ),
    )
