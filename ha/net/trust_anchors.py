"""Make OpenSSL trust the intermediate CAs of a CA file. As a program, it converts its input.

libpq, pgpool, PgBouncer and pgBackRest accept only a chain that ends in a self-signed certificate, unless the file
marks a CA as trusted, as `openssl x509 -addtrust serverAuth` does. cert-manager writes an intermediate CA to ca.crt if
its issuer does not know the root.
"""

from __future__ import annotations

import base64
import re
import ssl
import sys
from functools import lru_cache

__all__ = ["anchored"]

PLAIN = re.compile(rb"-----BEGIN CERTIFICATE-----(.*?)-----END CERTIFICATE-----", re.DOTALL)
TRUSTED = b"-----BEGIN TRUSTED CERTIFICATE-----\n%s-----END TRUSTED CERTIFICATE-----"
FOR_SERVERS = bytes.fromhex("300c300a06082b06010505070301")
"""OpenSSL's trust settings with the one purpose serverAuth, in DER. They follow the certificate."""


@lru_cache(maxsize=4)
def anchored(pem: bytes) -> bytes:
    """Return the CA file with each intermediate CA marked as trusted. All other text is unchanged."""
    return PLAIN.sub(_marked, pem)


def _marked(block: re.Match[bytes]) -> bytes:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        context.load_verify_locations(cadata=(der := base64.b64decode(block[1])))
    except (ssl.SSLError, ValueError):
        return block[0]
    is_intermediate = any(one["subject"] != one["issuer"] for one in context.get_ca_certs())
    return TRUSTED % base64.encodebytes(der + FOR_SERVERS) if is_intermediate else block[0]


if __name__ == "__main__":
    sys.stdout.buffer.write(anchored(sys.stdin.buffer.read()))
