"""The settings of the pooler pods."""

from __future__ import annotations

import ipaddress
import re
from dataclasses import field
from typing import Annotated, Literal

from pydantic import AfterValidator, Strict

from kube_flask.synth.settings.pods import Pods, Resources
from kube_flask.synth.settings.todo import CLASS
from kube_flask.synth.settings.value_types import Annotation, Flag, IntRange, LabelName, Text, group, require

__all__ = ["Pgpool"]

SERVICE_NAME = re.compile(r"[a-z]([-a-z0-9]{0,61}[a-z0-9])?")


def _cidr(value: str) -> str:
    """Accept a CIDR range in its canonical form, which a NetworkPolicy requires."""
    try:
        meant = ipaddress.ip_network(value, strict=False)
    except ValueError:
        raise ValueError(f"is {value!r}; write a CIDR range such as 203.0.113.0/24") from None
    if str(meant) != value:
        raise ValueError(f"is {value!r}; write {meant}")
    return value


def _cluster_ip(value: str) -> str:
    """Accept nothing, or an IP address in the form in which the API server reports it."""
    if not value:
        return value
    try:
        meant = ipaddress.ip_address(value.partition("%")[0])
    except ValueError:
        raise ValueError(f"is {value!r}; write an IP address such as 10.96.0.54") from None
    if str(meant) != value:
        raise ValueError(f"is {value!r}; write {meant}")
    return value


ClusterIp = Annotated[str, Strict(), AfterValidator(_cluster_ip)]


@group
class Pgpool:
    """The pooler pods, which run pgpool and PgBouncer and route connections to the primary or to a standby."""

    replicas: Annotated[int, IntRange(1, 10)] = 2
    """Number of pooler pods, at least 2 unless `postgres.nodes` is 1.
    They are sized so that the rest carry all clients if one fails.
    """
    clients_per_s: Annotated[int, IntRange(1, 1000)] = 20
    """New connections per second that the pooler pods must be able to hold during a failover.
    pgpool's `num_init_children` and PostgreSQL's `max_connections` are derived from it.
    A lower `max_connections` in `postgres.parameters` takes precedence.
    """
    pooled_clients: Annotated[int, IntRange(10, 50000)] = 5000
    """Maximum client connections per pooler pod on the PgBouncer port (6432); each uses 31 KB of memory.
    If not set, it is lowered to what fits into `resources.memory_limit`.
    """
    pooled_sessions: Annotated[int, IntRange(1, 1000)] = 20
    """Server connections that PgBouncer opens to the primary, per role, database and pooler pod. `max_connections` is
    not raised for them; see docs/how-to/pooling.md."""
    min_ready_s: Annotated[int, IntRange(0, 600, "seconds")] = 35
    """How long a rollout keeps an old pooler pod after its replacement is ready, so that no DNS cache holds only
    old addresses. Where DNS answers are cached, keep it above the TTL of the cluster's DNS (30 s).
    """
    resources: Resources = Resources(cpu="250m", memory="256Mi", memory_limit="512Mi")
    pods: Pods = field(default_factory=Pods)
    service_type: Literal["LoadBalancer", "NodePort", "ClusterIP"] = "ClusterIP"
    """Type of the Service `pgpool-external` (ports 5432, 5433 and 6432), for clients outside the cluster.
    ClusterIP keeps it closed.
    """
    service_annotations: dict[LabelName, Annotation] = field(default_factory=dict)
    """Annotations of that Service, such as for an internal load balancer."""
    source_ranges: tuple[Annotated[str, Strict(), AfterValidator(_cidr)], ...] = ()
    """CIDR ranges that the load balancer admits (`loadBalancerSourceRanges`). A load balancer requires them, also an
    internal one. `0.0.0.0/0` admits every address."""
    load_balancer_class: Annotated[
        str,
        Text(CLASS, "a load balancer class such as networking.gke.io/l4-regional-internal", optional=True),
    ] = ""
    """That Service's `loadBalancerClass`. Empty means the cluster's default; on EKS, write `service.k8s.aws/nlb`."""
    external_traffic: Literal["Cluster", "Local"] = "Local"
    """That Service's `externalTrafficPolicy`. With Local, the pods see the clients' addresses."""
    node_local: Flag = False
    """If true, clients use the pooler pod on their own node, so that no other node's failure hangs their connections.
    It needs Kubernetes 1.34. `replicas` then defaults to `postgres.nodes`. See docs/how-to/node-failure.md."""
    client_grace_s: Annotated[int, IntRange(1, 3600, "seconds")] = 30
    """With `node_local`, how long a terminating pooler pod keeps its sessions before it starts to drain them.
    Use your applications' longest `terminationGracePeriodSeconds`.
    """
    cluster_ip: ClusterIp = ""
    """A fixed cluster IP for `pgpool-rw`, with which clients connect without DNS. An existing Service must keep the
    address that it has.
    """
    read_only_cluster_ip: ClusterIp = ""
    """The same for `pgpool-ro`."""
    extra_service: Annotated[
        str, Text(SERVICE_NAME, "a Service's name, such as shop-postgresql-ha-pgpool", optional=True)
    ] = ""
    """The name of one more Service like `pgpool-rw`, for applications that keep their host name. It gets no prefix."""
    extra_service_port_name: Annotated[str, Text(SERVICE_NAME, "a port's name, such as postgresql")] = (
        "postgres"
    )
    """The name of its port 5432. Keep that of the Service it replaces, or connections are refused briefly."""

    def __post_init__(self) -> None:
        for one in ("source_ranges", "load_balancer_class"):
            why = f"has no effect while service_type is {self.service_type}; set LoadBalancer, or remove this"
            require(self.service_type == "LoadBalancer" or not getattr(self, one), one, why)
        require(
            self.service_type != "LoadBalancer" or bool(self.source_ranges),
            "service_type",
            "is LoadBalancer, which needs pgpool.source_ranges; list your clients' CIDR ranges, "
            "or write [0.0.0.0/0] to admit every address",
        )
        why = "has no effect without node_local; set that to true, or remove this"
        require(self.node_local or self.client_grace_s == Pgpool.client_grace_s, "client_grace_s", why)
        why = "is the name of another port of that Service; choose another"
        require(self.extra_service_port_name not in ("read", "pooled"), "extra_service_port_name", why)
        why = "is the same as cluster_ip; give each Service its own address"
        require(
            not self.cluster_ip or self.cluster_ip != self.read_only_cluster_ip, "read_only_cluster_ip", why
        )

    @property
    def balanced_replicas(self) -> int:
        """The number of pods over which one application's connections are spread."""
        return 1 if self.node_local else self.replicas

    @property
    def visible_ranges(self) -> tuple[str, ...]:
        """The source ranges, if the pooler pods see those addresses instead of the nodes'."""
        return self.source_ranges if self.external_traffic == "Local" else ()
