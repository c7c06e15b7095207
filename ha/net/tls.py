"""How the platform's parts ask each other for TLS, by `tls.mode`: libpq's keywords, and the same for HTTP.

disable: in clear text. prefer: with TLS, unchecked, and in clear text with who has none. require: with TLS, to who has
a certificate of the platform's authorities for its name.
"""

from __future__ import annotations

import ssl
from functools import lru_cache
from http.client import HTTPConnection
from pathlib import Path

from ha.base.settings import Settings

__all__ = ["AUTHORITIES", "MOUNTED", "Connection", "authorities", "client_context", "keywords"]

MOUNTED = Path("/etc/kube-flask/tls")
"""Where synth mounts the Secret with the certificate."""
AUTHORITIES = "ca.crt"


def authorities(settings: Settings) -> Path:
    """Return the file of those that are trusted: the agent's own, in a pod without one the Secret's."""
    own = settings.run / AUTHORITIES
    return own if own.exists() else MOUNTED / AUTHORITIES


def keywords(settings: Settings) -> dict[str, str]:
    """Return what libpq is told for a connection to a server, whose name must be its `host`."""
    if settings.tls.mode != "require":
        return {"sslmode": settings.tls.mode}
    return {"sslmode": "verify-full", "sslrootcert": str(settings.run / AUTHORITIES)}


@lru_cache(maxsize=2)
def client_context(trusted: bytes | None) -> ssl.SSLContext:
    """Return a context that checks by these authorities, or checks nothing. Raises OSError."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if trusted is None:
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    elif trusted.strip():
        context.load_verify_locations(cadata=trusted.decode("ascii", errors="ignore"))
    return context


class Connection(HTTPConnection):
    """To an agent, at a name or an address."""

    def __init__(self, settings: Settings, host: str, timeout_s: float) -> None:
        super().__init__(host, settings.agent_port, timeout=timeout_s)
        self._settings = settings

    def connect(self) -> None:
        """Connect as `tls.mode` says; nothing has been sent when this fails. Raises OSError."""
        mode = self._settings.tls.mode
        context = client_context(authorities(self._settings).read_bytes() if mode == "require" else None)
        super().connect()
        if mode == "disable":
            return
        try:
            # All parts show one certificate, so this name stands for those that are called by their address, too.
            self.sock = context.wrap_socket(self.sock, server_hostname=self._settings.pools)
        except (ssl.SSLError, ConnectionError):
            self.sock = None
            if mode == "require":
                raise
            super().connect()
