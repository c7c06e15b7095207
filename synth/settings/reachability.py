"""Refuse settings that open a way in which `network.policies: all` would then block without any error."""

from __future__ import annotations

from kube_flask.synth.settings.monitoring import Monitoring
from kube_flask.synth.settings.network import Network, is_range
from kube_flask.synth.settings.pgpool import Pgpool
from kube_flask.synth.settings.value_types import require

__all__ = ["require_reachable"]


def require_reachable(network: Network, pgpool: Pgpool, monitoring: Monitoring) -> None:
    """Raise SettingsError if the NetworkPolicies admit no external client, or no Prometheus."""
    if network.policies != "all":
        return
    has_range = bool(pgpool.visible_ranges) or any(map(is_range, network.clients))
    whose = "clients'" if pgpool.external_traffic == "Local" else "nodes'"
    require(
        pgpool.service_type == "ClusterIP" or has_range,
        "pgpool.service_type",
        f"is {pgpool.service_type}, but network.policies: all blocks its clients; "
        f"add the {whose} CIDR range to network.clients",
    )
    require(
        not monitoring.pod_monitor or bool(network.monitoring),
        "monitoring.pod_monitor",
        "is true, but network.policies: all blocks Prometheus; add its namespace to network.monitoring",
    )
