"""The pooler pods (pgpool and PgBouncer): their Deployment, PodDisruptionBudget and Services."""

from __future__ import annotations

from cdk8s_plus_33 import k8s
from constructs import Construct

from kube_flask.synth.constructs import rotation_keys, todo
from kube_flask.synth.constructs.agent_pod import agent_pod
from kube_flask.synth.constructs.deployment import ROLLING_UPDATE, progress_deadline_s
from kube_flask.synth.constructs.headless_service import add_headless_service
from kube_flask.synth.constructs.metadata import object_metadata, selector, selector_labels
from kube_flask.synth.constructs.move_forwarder import add_move_forwarder, may_have_forwarders
from kube_flask.synth.constructs.parts import as_usage_error
from kube_flask.synth.constructs.pod_disruption_budget import add_pod_disruption_budget
from kube_flask.synth.constructs.pooler_services import (
    HEADLESS_SERVICE,
    READ_ONLY_SERVICE,
    READ_WRITE_SERVICE,
    check_extra_service,
    fixed_addresses,
)
from kube_flask.synth.constructs.rbac import add_agent_service_account
from kube_flask.synth.constructs.scheduling import anti_affinity, beside, node_spread, zone_spread
from kube_flask.synth.constructs.values import named_port
from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.ports import POOL_PORTS, PORT, RELAY_PORT

__all__ = ["READ_ONLY_SERVICE", "SECRET_KEYS", "add_pgpool"]

NAME = HEADLESS_SERVICE
EXTERNAL_SERVICE = "pgpool-external"
PEERS_SERVICE = "pgpool-peers"
SECRET_KEYS = ("monitor-password", "pcp-password", "read-token")
"""The keys of kube-flask's Secret that a pooler pod requires. The demo application's password is optional."""
UNREADY_AFTER_S = 2
GRACE_S = 30
"""The termination grace period: 15 s of draining clients (ha/pgpool/agent.py), then pgpool's fast shutdown on a
slow machine.
"""


def add_pgpool(chart: Construct, settings: Settings) -> None:
    """Add all objects of the pooler."""
    add_agent_service_account(chart, settings, NAME, ["get"])
    add_headless_service(chart, settings, NAME, POOL_PORTS, only_ready=True)
    # The agents and cancel requests must also reach a pod that waits for a primary or drains its clients.
    add_headless_service(chart, settings, NAME, {"agent": POOL_PORTS["agent"]}, name=PEERS_SERVICE)
    k8s.KubeService(
        chart,
        "writing",
        metadata=object_metadata(settings, READ_WRITE_SERVICE, NAME),
        spec=_client_service(settings, [*_client_ports(), *_relay_port(settings)], READ_WRITE_SERVICE),
    )
    k8s.KubeService(
        chart,
        "reading",
        metadata=object_metadata(settings, READ_ONLY_SERVICE, NAME),
        spec=_read_only_service(settings),
    )
    _add_external_service(chart, settings)
    # In its source's namespace, a copy would redirect the source's applications to itself.
    if settings.pgpool.extra_service and settings.restore.purpose != "copy":
        _add_extra_service(chart, settings)
    add_move_forwarder(chart, settings)
    # Pooler pods hold no data, so an unhealthy one must never block a drain.
    add_pod_disruption_budget(chart, settings, NAME, "AlwaysAllow")
    k8s.KubeDeployment(chart, "pools", metadata=object_metadata(settings, NAME), spec=_deployment(settings))


def _client_service(settings: Settings, ports: list[k8s.ServicePort], name: str = "") -> k8s.ServiceSpec:
    """Return a Service for clients in the cluster. Its cluster IP has only ready pods, whatever a DNS cache holds."""
    return k8s.ServiceSpec(
        type="ClusterIP",
        cluster_ip=fixed_addresses(settings).get(settings.host(name)) if name else None,
        # `internalTrafficPolicy: Local` would drop the connections of a node that has no ready pooler pod.
        traffic_distribution="PreferSameNode" if settings.pgpool.node_local else None,
        selector=selector_labels(NAME, settings.part_of),
        ports=ports,
    )


def _add_extra_service(chart: Construct, settings: Settings) -> None:
    """Add the read-write Service once more, under the user's name for it. Raises UsageError."""
    with as_usage_error():
        check_extra_service(settings)
    if settings.move.service_selector and not settings.move.keep_service:
        # The source's chart still has this Service, and the forwarder pods are in it.
        return
    name, meta = settings.pgpool.extra_service, object_metadata(settings, NAME)
    # By this annotation, `kube-flask deploy` recognises the Service once the settings no longer have its name.
    annotations = {**(meta.annotations or {}), "kube-flask/extra-service": name}
    meta = k8s.ObjectMeta(name=name, namespace=meta.namespace, labels=meta.labels, annotations=annotations)
    # kube-proxy matches endpoints by the port's name. If that changed when this Service replaces another
    # one, connections would be refused until the endpoints have followed.
    ports = _client_ports(settings.pgpool.extra_service_port_name)
    k8s.KubeService(chart, "extra", metadata=meta, spec=_client_service(settings, ports))


def _client_ports(first_name: str = "postgres") -> list[k8s.ServicePort]:
    return [
        k8s.ServicePort(name=name, port=POOL_PORTS[target], target_port=named_port(target))
        for name, target in ((first_name, "postgres"), ("read", "read"), ("pooled", "pooled"))
    ]


def _relay_port(settings: Settings) -> list[k8s.ServicePort]:
    is_used = settings.move.source or may_have_forwarders(settings)
    return [k8s.ServicePort(name="move", port=RELAY_PORT)] if is_used else []


def _container_ports(settings: Settings) -> dict[str, int]:
    """Return the named ports. While all databases move, the Services' port 5432 leads to the relay.

    The relay cannot sort sessions by database, because TLS hides the name.
    """
    move = settings.move
    is_relayed = move.source and move.moving(settings.databases).keys() == settings.databases.keys()
    return POOL_PORTS | ({"postgres": RELAY_PORT} if is_relayed and not settings.todo.enabled else {})


def _read_only_service(settings: Settings) -> k8s.ServiceSpec:
    """Return the Service that exposes the read-only port as 5432, for clients that can configure only a host name.

    It has a single cluster IP, so a client cannot try the next pod by itself. Unlike the headless Service, it therefore
    includes only ready pods.
    """
    port = k8s.ServicePort(name="read", port=PORT, target_port=named_port("read"))
    return _client_service(settings, [port], READ_ONLY_SERVICE)


def _add_external_service(chart: Construct, settings: Settings) -> None:
    """Add the Service for clients outside the cluster. It includes only ready pods, and not the agent's port.

    It exists as ClusterIP when it is not wanted: `kubectl apply` does not delete an omitted object, so removing the
    setting would otherwise leave the database exposed.
    """
    pool, meta = settings.pgpool, object_metadata(settings, EXTERNAL_SERVICE, NAME)
    annotations = pool.service_annotations | dict(meta.annotations or {})
    meta = k8s.ObjectMeta(
        name=meta.name, namespace=meta.namespace, labels=meta.labels, annotations=annotations
    )
    spec = k8s.ServiceSpec(
        type=pool.service_type,
        load_balancer_class=pool.load_balancer_class or None,
        load_balancer_source_ranges=list(pool.source_ranges) or None,
        external_traffic_policy=None if pool.service_type == "ClusterIP" else pool.external_traffic,
        selector=selector_labels(NAME, settings.part_of),
        ports=_client_ports(),
    )
    k8s.KubeService(chart, "external", metadata=meta, spec=spec)


def _placement(settings: Settings) -> tuple[k8s.Affinity, list[k8s.TopologySpreadConstraint]]:
    """Return the scheduling rules. A node-local pod's replacement prefers the node that has the old pod's clients."""
    zones = zone_spread(NAME, part_of=settings.part_of)
    if settings.pgpool.node_local and settings.anti_affinity == "hard":
        return beside(settings, NAME), [node_spread(settings, NAME, settings.pgpool.replicas), *zones]
    return anti_affinity(settings, NAME, per_rollout=True), zones


def _deployment(settings: Settings) -> k8s.DeploymentSpec:
    affinity, spread = _placement(settings)
    # A drain evicts a node-local pod together with its clients, which need their sessions to finish their work.
    delay_s = settings.pgpool.client_grace_s if settings.pgpool.node_local else 0
    delay = k8s.Lifecycle(pre_stop=k8s.LifecycleHandler(sleep=k8s.SleepAction(seconds=delay_s)))
    return k8s.DeploymentSpec(
        replicas=settings.pgpool.replicas,
        min_ready_seconds=settings.pgpool.min_ready_s,
        selector=selector(NAME, settings.part_of),
        # PostgreSQL's max_connections is sized for exactly one extra pooler pod during a rollout.
        strategy=ROLLING_UPDATE,
        progress_deadline_seconds=progress_deadline_s(settings),
        template=agent_pod(
            settings,
            NAME,
            settings.pgpool.resources,
            secret_keys=SECRET_KEYS,
            optional_keys=(*todo.keys(settings), *rotation_keys.keys(["monitor"], ["read-token"])),
            ports=_container_ports(settings),
            run="/run/pgpool",
            shm_size="64Mi",
            unready_after_s=UNREADY_AFTER_S,
            pods=settings.pgpool.pods,
            affinity=affinity,
            spread=spread,
            lifecycle=delay if delay_s else None,
            grace_s=delay_s + GRACE_S,
            is_stateless=True,
        ),
    )
