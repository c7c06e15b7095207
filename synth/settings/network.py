"""The settings of the network policies."""

from __future__ import annotations

import ipaddress
from typing import Annotated, Literal

from pydantic import AfterValidator, Strict

from synth.settings.value_types import DNS_LABEL, group, label, require

__all__ = ["Network", "is_range"]


def is_range(source: str) -> bool:
    """Tell a range of addresses from the name of a namespace."""
    return "/" in source


def _source(value: str) -> str:
    """The API server takes a range in one spelling only, and would refuse it in the middle of an apply."""
    if DNS_LABEL.fullmatch(value):
        return value
    try:
        meant = ipaddress.ip_network(value, strict=False)
    except ValueError:
        why = f"is {value!r}; write the name of a namespace, or addresses such as 10.0.0.0/16"
        raise ValueError(why) from None
    if str(meant) != value:
        raise ValueError(f"is {value!r}; write {meant}")
    return value


Source = Annotated[str, Strict(), AfterValidator(_source)]


@group
class Network:
    """Who may reach the platform's pods, where the cluster's network enforces policies."""

    policies: Literal["none", "jobs", "all"] = "jobs"
    """Which pods are closed. jobs: those that take no connection. all: the others too, to whoever is not named here.
    none: no policy is written, and those that the cluster has stay."""
    clients: tuple[Source, ...] = ()
    """Namespaces and addresses that reach the database, such as `[shop, 10.8.0.0/16]`. Pods in the platform's own
    namespace do with the label `kube-flask/client: "true"`."""
    monitoring: tuple[Source, ...] = ()
    """Namespaces and addresses that reach the metrics."""
    browsers: tuple[Source, ...] = ()
    """Namespaces and addresses that reach the todo application: that of an Ingress controller, or `0.0.0.0/0`."""
    copies: tuple[Annotated[str, label("a namespace")], ...] = ()
    """Namespaces of the platforms whose `backup.namespace` names this one."""

    def __post_init__(self) -> None:
        for one in ("clients", "monitoring", "browsers", "copies"):
            why = f"closes nothing while network.policies is {self.policies}; set that to all, or leave this out"
            require(self.policies == "all" or not getattr(self, one), one, why)
