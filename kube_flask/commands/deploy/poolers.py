"""Checks the settings of node-local poolers and fixed cluster IPs against the cluster, and suggests them."""

from collections.abc import Iterator, Mapping
from typing import NamedTuple

from kube_flask.commands.deploy.objects import Key, Object
from kube_flask.installation.diagnosis import Problem
from kube_flask.installation.service_proxy import CONDITION, PREFER_SAME_NODE, ServiceProxy
from kube_flask.synth.constructs.pooler_services import READ_ONLY_SERVICE, READ_WRITE_SERVICE, fixed_addresses
from kube_flask.synth.settings import Settings

__all__ = ["Nodes", "changed_addresses", "node_local_problem", "proxy_problem", "suggestion"]

FEW_NODES = range(3, 7)
"""Each further pooler pod raises max_connections, so a larger cluster should not have one on every node."""


class Nodes(NamedTuple):
    """How many nodes admit a pooler pod, and how many admit only applications."""

    for_poolers: int
    others: int


def node_local_problem(settings: Settings, minor: int | None, nodes: Nodes | None) -> Problem | None:
    """Return why `pgpool.node_local` will not cover all clients."""
    pods = settings.pgpool.replicas
    if not settings.pgpool.node_local:
        return None
    if minor is not None and minor < PREFER_SAME_NODE:
        what = f"pgpool.node_local needs Kubernetes 1.{PREFER_SAME_NODE}, and the cluster runs 1.{minor}"
        return Problem(what, "remove the setting, or upgrade the cluster")
    if nodes is None:
        return None
    if nodes.for_poolers < pods and settings.anti_affinity == "hard":
        what = f"the pooler pods need {pods} of the nodes and can use {nodes.for_poolers}, so some will be Pending"
        return Problem(what, "add nodes, or lower pgpool.replicas", is_note=True)
    if (covered := min(pods, nodes.for_poolers)) < sum(nodes):
        resize = f"set pgpool.replicas to {nodes.for_poolers}, or " if _can_cover(nodes) else ""
        return Problem(
            f"only {covered} of {sum(nodes)} nodes get a pooler pod",
            f"{resize}give applications a pod affinity (docs/how-to/node-failure.md)",
            is_note=True,
        )
    return None


def proxy_problem(settings: Settings, proxy: ServiceProxy) -> Problem | None:
    """Note a Service proxy with which `pgpool.node_local` may protect no client."""
    if not settings.pgpool.node_local or not proxy.name or proxy.is_suitable:
        return None
    return Problem(
        f"pgpool.node_local needs {CONDITION}, and the cluster has {proxy.name}",
        "see docs/how-to/neighbours.md#service-proxies",
        is_note=True,
    )


def _can_cover(nodes: Nodes) -> bool:
    return nodes.for_poolers in FEW_NODES and not nodes.others


def suggestion(
    settings: Settings, minor: int | None, nodes: Nodes | None, proxy: ServiceProxy
) -> Problem | None:
    """Suggest `pgpool.node_local` for a highly available installation on a few nodes."""
    applies = proxy.is_suitable and (minor or 0) >= PREFER_SAME_NODE and settings.postgres.nodes > 1
    if settings.pgpool.node_local or not (applies and nodes and _can_cover(nodes)):
        return None
    return Problem(
        "an application without timeouts hangs when the node of its pooler pod fails",
        f"give each node its own with `pgpool: {{node_local: true, replicas: {nodes.for_poolers}}}`",
        is_note=True,
    )


def changed_addresses(settings: Settings, live: Mapping[Key, Object]) -> Iterator[Problem]:
    """Yield a problem for each fixed cluster IP that differs from the one of the existing Service."""
    for service, setting in ((READ_WRITE_SERVICE, "cluster_ip"), (READ_ONLY_SERVICE, "read_only_cluster_ip")):
        key = Key("Service", settings.named(service), settings.namespace)
        wants = fixed_addresses(settings).get(settings.host(service))
        if wants and key in live and (has := live[key]["spec"]["clusterIP"]) != wants:
            yield Problem(f"the cluster IP of {key} cannot change", f"set pgpool.{setting} to {has}")
