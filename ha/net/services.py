"""Find the pooler pods behind their headless Service, and notice when the instances' Service is missing."""

from __future__ import annotations

from collections.abc import Sequence

from ha.base.names import all_poolers, named
from ha.base.settings import Member, Settings
from ha.net.hosts_file import TRY_S, addresses, lookup
from ha.net.pod_addresses import PODS

__all__ = ["CLIENT_SERVICE", "missing_services", "pool_addresses", "ready_poolers", "running_pool_addresses"]

API_S = 1.0
CLIENT_SERVICE = "pgpool-rw"


def pool_addresses(settings: Settings) -> list[str]:
    """Return the pooler pods' addresses from the Kubernetes API, else from DNS, whose answer may be 30 s old."""
    name = all_poolers(settings)
    return PODS.of_service(name.partition(".")[0], API_S) or addresses(name, settings.agent_port)


def running_pool_addresses(settings: Settings) -> list[str]:
    """Leave out terminating pods if the API answers. On a dead node, a replaced pod stays terminating for ever."""
    return PODS.of_service(settings.pools.partition(".")[0], API_S) or pool_addresses(settings)


def ready_poolers(settings: Settings) -> int | None:
    """Return the number of pods to which the read-write Service sends clients, or None if the API does not say."""
    return PODS.count_ready(named(settings, CLIENT_SERVICE), API_S)


def missing_services(answering: Sequence[Member]) -> list[str]:
    """Return a warning for each Service under which none of these running instances has a DNS record."""
    hosts: dict[str, list[str]] = {}
    for member in answering:
        _, *domain = member.host.split(".")
        if domain[2:3] == ["svc"]:
            hosts.setdefault(domain[0], []).append(member.host)
    return [
        f"the names under the Service {service} do not resolve, although its instances answer: "
        f"check it (kubectl get service {service}) and apply the manifests again"
        for service, names in hosts.items()
        # If the Service has endpoints, a negative DNS answer is only an outdated one from a cache.
        if not PODS.of_service(service, API_S) and all(lookup(name, TRY_S).gone for name in names)
    ]
