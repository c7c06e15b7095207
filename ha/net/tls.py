"""Encrypt and verify the connections between the platform's components, for libpq and for HTTP.

The server's name and certificate are always checked against the platform's CAs. `tls.mode` concerns only clients.
"""

from __future__ import annotations

import os
import ssl
import struct
from functools import lru_cache
from http.client import HTTPConnection
from pathlib import Path

from ha.base.atomic_file import put
from ha.base.settings import Settings
from ha.net.trust_anchors import anchored

__all__ = [
    "CA_FILE",
    "MOUNTED",
    "SSL_REQUEST",
    "Connection",
    "ca_file",
    "client_context",
    "keywords",
    "openssl_ca_file",
]

SSL_REQUEST = struct.pack("!ihh", 8, 1234, 5679)
"""The message with which a PostgreSQL client asks for TLS."""

MOUNTED = Path("/etc/kube-flask/tls")
"""Where the pod's manifest mounts the Secret with the certificate."""
CA_FILE = "ca.crt"


def ca_file(settings: Settings) -> Path:
    """Return the CA file: the agent's copy, or the mounted Secret's in a pod without an agent."""
    own = settings.run / CA_FILE
    return own if own.exists() else MOUNTED / CA_FILE


def openssl_ca_file(settings: Settings) -> Path:
    """Return the CA file for another program. A pod without an agent needs a copy if that has an intermediate CA."""
    file = ca_file(settings)
    if not file.exists() or (marked := anchored(pem := file.read_bytes())) == pem:
        return file
    put(copy := settings.run / "anchors.crt", marked)
    return copy


def keywords(settings: Settings) -> dict[str, str]:
    """Return libpq's keywords for a login to an instance. The connection's `host` must be the server's name.

    Without `require_auth`, libpq would send the password itself to a server that asks for it.
    """
    return {
        "sslmode": "verify-full",
        "sslrootcert": str(settings.run / CA_FILE),
        "require_auth": "scram-sha-256",
    }


@lru_cache(maxsize=2)
def client_context(trusted: bytes) -> ssl.SSLContext:
    """Return a context that verifies against the CAs in `trusted`. Raises OSError."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if trusted.strip():
        # Only a file can mark a CA as trusted. This one is in memory, so that a full /tmp cannot cut the agent off.
        with open(os.memfd_create(CA_FILE), "wb", buffering=0) as file:
            file.write(anchored(trusted))
            context.load_verify_locations(f"/proc/self/fd/{file.fileno()}")
    return context


class Connection(HTTPConnection):
    """An HTTP connection to an agent, by host name or IP address."""

    def __init__(self, settings: Settings, host: str, timeout_s: float) -> None:
        super().__init__(host, settings.agent_port, timeout=timeout_s)
        self._settings = settings

    def connect(self) -> None:
        """Connect and verify the agent's certificate. If this raises OSError, no request has been sent."""
        context = client_context(ca_file(self._settings).read_bytes())
        super().connect()
        # After a failed handshake, the next request must connect again instead of using this socket.
        plain, self.sock = self.sock, None
        # All components present the same certificate, so this name also verifies those reached by IP address.
        self.sock = context.wrap_socket(plain, server_hostname=self._settings.pools)
