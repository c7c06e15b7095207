"""The NetworkPolicy settings."""

from __future__ import annotations

import ipaddress
from typing import Annotated, Literal

from pydantic import AfterValidator, Strict

from kube_flask.synth.settings.value_types import DNS_LABEL, group, label, require

__all__ = ["Network", "is_range"]


def is_range(source: str) -> bool:
    """Return whether a source is a CIDR range rather than the name of a namespace."""
    return "/" in source


def _source(value: str) -> str:
    """Accept a namespace or a canonical CIDR range. The API server would reject other forms during the apply."""
    if DNS_LABEL.fullmatch(value):
        return value
    try:
        meant = ipaddress.ip_network(value, strict=False)
    except ValueError:
        why = f"is {value!r}; write the name of a namespace, or a CIDR range such as 10.0.0.0/16"
        raise ValueError(why) from None
    if str(meant) != value:
        raise ValueError(f"is {value!r}; write {meant}")
    return value


Source = Annotated[str, Strict(), AfterValidator(_source)]


@group
class Network:
    """NetworkPolicies for incoming connections. They take effect only if the cluster's network plugin enforces them."""

    policies: Literal["none", "jobs", "all"] = "jobs"
    """Which pods are isolated. `jobs`: only the Job pods, which accept no connections. `all`: every pod; only
    kube-flask's own pods and the sources below may connect. `none`: no policies are generated."""
    clients: tuple[Source, ...] = ()
    """Namespaces and CIDR ranges that may connect to the database, such as `[shop, 10.8.0.0/16]`. See
    docs/how-to/network-policies.md."""
    monitoring: tuple[Source, ...] = ()
    """Namespaces and CIDR ranges that may scrape the metrics."""
    browsers: tuple[Source, ...] = ()
    """Namespaces and CIDR ranges that may reach the demo application, such as an Ingress controller's namespace
    or `0.0.0.0/0`.
    """
    copies: tuple[Annotated[str, label("a namespace")], ...] = ()
    """Namespaces of other deployments that use this one's backup volume through their `backup.namespace`."""

    def __post_init__(self) -> None:
        for one in ("clients", "monitoring", "browsers", "copies"):
            why = f"has no effect while network.policies is {self.policies}; set that to all, or remove this"
            require(self.policies == "all" or not getattr(self, one), one, why)
