"""The settings of the demo application."""

from __future__ import annotations

import re
from dataclasses import field
from typing import Annotated, Literal

from kube_flask.synth.settings.pods import Pods, Resources
from kube_flask.synth.settings.value_types import Flag, IntRange, Number, Text, group, require

__all__ = ["Todo"]

CLASS = re.compile(r"[a-z0-9]([-a-z0-9.]*[a-z0-9])?(/[A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?)?")


@group
class Todo:
    """The demo application."""

    enabled: Flag = False
    """If true, the demo application runs, with its role and database `todo`. It has no login. Turning it off keeps its
    data."""
    replicas: Annotated[int, IntRange(1, 50)] = 2
    """Number of application pods."""
    service_type: Literal["LoadBalancer", "NodePort", "ClusterIP"] = "ClusterIP"
    """Type of the application's Service. The application has no authentication: any client that reaches it can write to
    its database."""
    load_balancer_class: Annotated[
        str,
        Text(CLASS, "a load balancer class such as networking.gke.io/l4-regional-external", optional=True),
    ] = ""
    """The Service's `loadBalancerClass`. If empty, the cluster's default is used."""
    external_traffic: Literal["Cluster", "Local"] = "Cluster"
    """The Service's `externalTrafficPolicy`. With Local, only nodes with a ready pod receive traffic, so the load
    balancer notices a failed node.
    """
    node_port: Number = 30080
    """The Service's NodePort. With 0, the default outside the namespace `kube-flask`, Kubernetes chooses it, and an
    existing Service keeps its port.
    """
    workers: Annotated[int, IntRange(1, 64)] = 2
    """Number of gunicorn worker processes per pod."""
    pool_size: Annotated[int, IntRange(1, 256)] = 6
    """Maximum number of database connections per worker process."""
    cluster_page: Flag = True
    """Whether to serve the page /cluster, which shows every visitor the primary, the poolers and recent failovers."""
    resources: Resources = Resources(cpu="100m", memory="192Mi", memory_limit="512Mi")
    pods: Pods = field(default_factory=Pods)

    def __post_init__(self) -> None:
        balanced = not self.load_balancer_class or self.service_type == "LoadBalancer"
        require(
            balanced, "load_balancer_class", "requires service_type LoadBalancer; set that or remove this"
        )
        good = self.node_port == 0 or 30000 <= self.node_port <= 32767
        require(
            good, "node_port", f"is {self.node_port}; choose 30000 to 32767, or 0 to let the cluster choose"
        )
