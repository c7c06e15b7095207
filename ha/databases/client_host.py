"""Choose the host name in the roles' Secrets, so that no client is sent to a name that the certificate lacks.

The name is that of the Service `pgpool-rw`. A certificate that a user or an earlier release has issued may cover only
`pgpool`, and a client with `sslmode=verify-full` then needs that name.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Collection

from cryptography import x509

from ha.databases.declared import Hosts
from ha.net import tls
from ha.net.certificate_reload import CERTIFICATE, SWITCH_AFTER

__all__ = ["ClientHost", "choose", "covers"]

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


class ClientHost:
    """Follows the names of the mounted certificate, and knows for how long they have been unchanged."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._names: frozenset[str] | None = None
        self._since = math.inf

    def refresh(self) -> None:
        """Read the certificate again."""
        if (names := _mounted_names()) != self._names:
            self._names, self._since = names, self._clock()

    def choose(self, hosts: Hosts, current: str) -> str:
        """Return the host for a Secret that now has `current`."""
        return choose(hosts, current, self._names, self._clock() - self._since)


def _mounted_names() -> frozenset[str] | None:
    try:
        certificate = x509.load_pem_x509_certificate((tls.MOUNTED / CERTIFICATE).read_bytes())
        alternatives = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
    except (OSError, ValueError, x509.ExtensionNotFound):
        return None
    return frozenset(alternatives.value.get_values_for_type(x509.DNSName))
