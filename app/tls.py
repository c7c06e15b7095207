"""Connect to the agents with the same TLS settings as to the database: its URL's `sslmode` and `sslrootcert`."""

from __future__ import annotations

import base64
import re
import ssl
import tempfile
from dataclasses import dataclass
from functools import cache
from http.client import HTTPConnection
from pathlib import Path

from sqlalchemy import URL

__all__ = ["PLAIN", "Tls", "anchors_file"]

BLOCK = re.compile(rb"-----BEGIN CERTIFICATE-----(.*?)-----END CERTIFICATE-----", re.DOTALL)
TRUSTED = b"-----BEGIN TRUSTED CERTIFICATE-----\n%s-----END TRUSTED CERTIFICATE-----"
FOR_SERVERS = bytes.fromhex("300c300a06082b06010505070301")
"""What `openssl x509 -addtrust serverAuth` appends to a certificate."""


def anchors_file(ca_file: str) -> str:
    """Return a copy of the CA file that marks its CAs as trusted, because libpq otherwise refuses an intermediate CA.

    If that fails, return the file's own name, so that libpq uses it or says what is wrong with it.
    """
    try:
        return _marked_copy(Path(ca_file).read_bytes())
    except (OSError, ValueError):
        return ca_file


@cache
def _marked_copy(pem: bytes) -> str:
    marked = BLOCK.sub(lambda one: TRUSTED % base64.encodebytes(base64.b64decode(one[1]) + FOR_SERVERS), pem)
    with tempfile.NamedTemporaryFile(suffix=".crt", delete=False) as file:
        file.write(marked)
    return file.name


@dataclass(frozen=True)
class Tls:
    """libpq's `sslmode`, and the CA file. Any mode but `disable`, which is for local development, verifies."""

    mode: str = "disable"
    ca_file: str = ""

    @classmethod
    def of(cls, url: URL) -> Tls:
        """Read `sslmode` and `sslrootcert` from a database URL. Without `sslmode`, TLS is disabled."""
        return cls(str(url.query.get("sslmode", cls.mode)), str(url.query.get("sslrootcert", "")))

    def connect(self, connection: HTTPConnection, name: str) -> None:
        """Open the connection, and verify the agent's certificate against `name`, unless TLS is off. Raises OSError."""
        connection.connect()
        if self.mode == "disable":
            return
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(anchors_file(self.ca_file))
        connection.sock = context.wrap_socket(connection.sock, server_hostname=name)


PLAIN = Tls()
