"""Resolve the database's host name before each new connection, and keep the last answer while DNS is down.

libpq would resolve through glibc, whose attempts share one socket. When a name server dies with its node, conntrack
sends all of them to the dead server, and a request waits 6 s for a 503. dnspython uses a new socket for each attempt.
"""

from __future__ import annotations

from dns.exception import DNSException
from dns.inet import is_address
from dns.resolver import NXDOMAIN, NoAnswer, Resolver

__all__ = ["Addresses"]

TRY_S = 0.25
"""Timeout of one attempt. It is short because one of two name servers may be down."""
LOOKUP_S = 1.0
"""Timeout of all attempts together."""


class Addresses:
    """The addresses of one host name. `resolver` defaults to the name servers in resolv.conf."""

    def __init__(self, host: str, resolver: Resolver | None = None) -> None:
        self._host = host
        self._resolver = resolver
        self._known: tuple[str, ...] = ()

    def lookup(self) -> tuple[str, ...]:
        """Return the current addresses, or the last ones if DNS is down. A name that DNS does not know has none."""
        if self._host.startswith("/") or is_address(self._host):
            return ()
        try:
            self._known = self._query(self._resolver or Resolver())
        except (NXDOMAIN, NoAnswer):
            self._known = ()
        except (DNSException, OSError):
            # Keep the known addresses when no name server answers.
            pass
        return self._known

    def _query(self, resolver: Resolver) -> tuple[str, ...]:
        resolver.timeout, resolver.lifetime = TRY_S, LOOKUP_S
        try:
            records = resolver.resolve(self._host, "A", search=True)
        except NoAnswer:
            records = resolver.resolve(self._host, "AAAA", search=True)
        return tuple(str(address) for address in records)
