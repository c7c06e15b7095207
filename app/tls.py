"""Connect to the agents with the same TLS settings as to the database: its URL's `sslmode` and `sslrootcert`."""

from __future__ import annotations

import ssl
from dataclasses import dataclass
from http.client import HTTPConnection

from sqlalchemy import URL

__all__ = ["PLAIN", "Tls"]


@dataclass(frozen=True)
class Tls:
    """libpq's `sslmode`, and the CA file that the verifying modes use."""

    mode: str = "disable"
    ca_file: str = ""

    @classmethod
    def of(cls, url: URL) -> Tls:
        """Read `sslmode` and `sslrootcert` from a database URL. Without `sslmode`, TLS is disabled."""
        return cls(str(url.query.get("sslmode", cls.mode)), str(url.query.get("sslrootcert", "")))

    def connect(self, connection: HTTPConnection, name: str) -> None:
        """Open the connection, and verify the agent's certificate against `name` if the mode asks. Raises OSError."""
        connection.connect()
        if self.mode in ("disable", "allow"):
            return
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        if self.mode.startswith("verify"):
            context.load_verify_locations(self.ca_file)
        else:
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        try:
            connection.sock = context.wrap_socket(connection.sock, server_hostname=name)
        except (ssl.SSLError, ConnectionError):
            if self.mode != "prefer":
                raise
            connection.connect()


PLAIN = Tls()
