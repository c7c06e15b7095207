"""Choose the host name in the roles' Secrets, so that no client is sent to a name that the certificate lacks.

The name is that of the Service `pgpool-rw`. A certificate that a user or an earlier release has issued may cover only
`pgpool`, and a client with `sslmode=verify-full` then needs that name. libpq's URLs also get a fixed cluster IP.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Collection, Mapping
from http import HTTPStatus

from cryptography import x509

from ha.databases.declared import Hosts
from ha.net import tls
from ha.net.certificate_reload import CERTIFICATE, SWITCH_AFTER
from ha.net.kubernetes import ApiError, KubernetesApi

__all__ = ["ClientHost", "choose", "covers", "with_hostaddr"]

SETTLED_S = SWITCH_AFTER.total_seconds()
"""Every pod presents a certificate at most this long after one pod has first seen it."""


def covers(names: Collection[str], host: str) -> bool:
    """Return whether a certificate with these DNS names is valid for the host."""
    return not {host, f"*.{host.partition('.')[2]}"}.isdisjoint(name.lower() for name in names)


def choose(hosts: Hosts, current: str, names: Collection[str] | None, names_age_s: float) -> str:
    """Return the host for a Secret that now has `current`. `names` are the certificate's, or None if unknown."""
    if not hosts.fallback:
        return hosts.preferred
    if names is not None and covers(names, hosts.fallback) and not covers(names, hosts.preferred):
        return hosts.fallback
    is_settled = names is not None and names_age_s >= SETTLED_S
    return hosts.preferred if is_settled or current == hosts.preferred else hosts.fallback


def with_hostaddr(keys: Mapping[str, str], addresses: Mapping[str, str]) -> dict[str, str]:
    """Add each host's address to libpq's URLs, which then need no DNS. Other drivers reject or ignore the option."""
    urls = {text for key, text in keys.items() if key.endswith("libpq-uri")}
    added = {
        url: f"{url}&hostaddr={ip}" for url in urls for host, ip in addresses.items() if f"@{host}:" in url
    }
    return {key: added.get(text, text) for key, text in keys.items()}


class ClientHost:
    """Follows the names of the mounted certificate, and knows for how long they have been unchanged."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._names: frozenset[str] | None = None
        self._since = math.inf
        self._cluster_ips: dict[str, str] = {}

    def refresh(self) -> None:
        """Read the certificate again, and forget the Services' addresses."""
        self._cluster_ips = {}
        if (names := _mounted_names()) != self._names:
            self._names, self._since = names, self._clock()

    def choose(self, hosts: Hosts, current: str) -> str:
        """Return the host for a Secret that now has `current`."""
        return choose(hosts, current, self._names, self._clock() - self._since)

    def addresses(self, hosts: Hosts, api: KubernetesApi) -> dict[str, str]:
        """Return those fixed addresses that the Services really have, by host. Raises ApiError.

        `kubectl apply` updates the ConfigMap even if a Service is refused because another one has its address.
        """
        for host, _ in hosts.addresses:
            if host not in self._cluster_ips:
                self._cluster_ips[host] = _cluster_ip(api, host.partition(".")[0])
        return {host: address for host, address in hosts.addresses if self._cluster_ips[host] == address}


def _cluster_ip(api: KubernetesApi, service: str) -> str:
    try:
        return api.cluster_ip(service)
    except ApiError as error:
        if error.status not in (HTTPStatus.NOT_FOUND, HTTPStatus.FORBIDDEN):
            raise
        return ""


def _mounted_names() -> frozenset[str] | None:
    try:
        certificate = x509.load_pem_x509_certificate((tls.MOUNTED / CERTIFICATE).read_bytes())
        alternatives = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
    except (OSError, ValueError, x509.ExtensionNotFound):
        return None
    return frozenset(alternatives.value.get_values_for_type(x509.DNSName))
