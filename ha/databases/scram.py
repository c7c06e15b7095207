"""Compute SCRAM verifiers, and read the challenge that a server sends at a login (RFC 5802, RFC 7677)."""

from __future__ import annotations

import hashlib
import hmac
import re
import secrets
import socket
import ssl
import struct
from base64 import b64decode, b64encode
from typing import BinaryIO

from ha.databases.saslprep import prepare
from ha.net.tls import SSL_REQUEST

__all__ = ["ITERATIONS", "challenge", "verifier_of"]

ITERATIONS = 4096
"""The minimum that RFC 7677 allows and that Java's drivers accept."""
MECHANISM = b"SCRAM-SHA-256\0"
CHALLENGE = re.compile(rb"r=[^,]+,s=([^,]+),i=(\d+)")
ASKS_FOR_SASL, GOES_ON = 10, 11
"""The codes of PostgreSQL's messages AuthenticationSASL and AuthenticationSASLContinue."""


def verifier_of(password: str, salt: bytes, iterations: int) -> str:
    """Return a password's verifier as `pg_authid.rolpassword` has it."""
    salted = hashlib.pbkdf2_hmac("sha256", prepare(password).encode(), salt, iterations)
    stored = hashlib.sha256(hmac.digest(salted, b"Client Key", "sha256")).digest()
    server = hmac.digest(salted, b"Server Key", "sha256")
    salt_text, stored_text, server_text = (b64encode(each).decode() for each in (salt, stored, server))
    return f"SCRAM-SHA-256${iterations}:{salt_text}${stored_text}:{server_text}"


def challenge(host: str, port: int, user: str, within_s: float, tls: ssl.SSLContext) -> tuple[bytes, int]:
    """Begin a login, and return the salt and the iterations that the server keeps for the role. Raises OSError."""
    first = f"n,,n=,r={secrets.token_urlsafe(18)}".encode()
    start = struct.pack("!i", 3 << 16) + f"user\0{user}\0database\0postgres\0\0".encode()
    response = MECHANISM + struct.pack("!i", len(first)) + first
    with _connect(host, port, within_s, tls) as server, server.makefile("rb") as answers:
        server.sendall(struct.pack("!i", len(start) + 4) + start)
        _answer(answers, ASKS_FOR_SASL)
        server.sendall(b"p" + struct.pack("!i", len(response) + 4) + response)
        match = CHALLENGE.fullmatch(_answer(answers, GOES_ON))
    if match is None:
        raise ConnectionError(f"{host} does not go on with the login")
    return b64decode(match[1]), int(match[2])


def _connect(host: str, port: int, within_s: float, tls: ssl.SSLContext) -> socket.socket:
    # The TLS socket takes over the descriptor, so this closes it only after a failure.
    with socket.create_connection((host, port), within_s) as plain:
        plain.sendall(SSL_REQUEST)
        if plain.recv(1) != b"S":
            raise ConnectionError(f"{host} does not offer TLS")
        return tls.wrap_socket(plain, server_hostname=host)


def _answer(answers: BinaryIO, wanted: int) -> bytes:
    head = answers.read(9)
    if head[:1] != b"R" or int.from_bytes(head[5:]) != wanted:
        raise ConnectionError("the server does not ask for a password")
    return answers.read(int.from_bytes(head[1:5]) - 8)
