"""The agents are asked with TLS as the database is: by `sslmode` and `sslrootcert` of its URL."""

from __future__ import annotations

import ssl
from dataclasses import dataclass
from http.client import HTTPConnection

from sqlalchemy import URL

__all__ = ["PLAIN", "Tls"]


@dataclass(frozen=True)
class Tls:
    """libpq's `sslmode`, and the file with the authorities for those of its values that check."""

    mode: str = "disable"
    authorities: str = ""

    @classmethod
    def of(cls, url: URL) -> Tls:
        """Read both from a URL; one that says nothing of TLS asks for none here."""
        return cls(str(url.query.get("sslmode", cls.mode)), str(url.query.get("sslrootcert", "")))

    def connect(self, connection: HTTPConnection, name: str) -> None:
        """Open the connection to the agent of this host name. Raises OSError."""
        connection.connect()
        if self.mode in ("disable", "allow"):
            return
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        if self.mode.startswith("verify"):
            context.load_verify_locations(self.authorities)
        else:
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        try:
            connection.sock = context.wrap_socket(connection.sock, server_hostname=name)
        except (ssl.SSLError, ConnectionError):
            if self.mode != "prefer":
                raise
            connection.connect()


PLAIN = Tls()
