"""One fuzz case: a connection that follows the protocol, except for one damaged message.

The messages before the damaged one are valid, so that the damage reaches the later parsers, too. The case continues for
as long as pgpool accepts what it gets.
"""

import hashlib
import hmac
import socket
import ssl
import struct
from base64 import b64decode, b64encode
from contextlib import suppress
from functools import cache
from random import Random

from e2e.pgpool_sandbox.mutations import mutate, wrong_length
from e2e.pgpool_sandbox.servers import BACKEND_ROLE, DATABASE, PASSWORD, POOLER, POOLER_ROLE, PORT, READ_PORT

CANCEL, SSL_REQUEST, GSS_REQUEST = (struct.pack("!HH", 1234, code) for code in (5678, 5679, 5680))
AUTH_OK, SASL, SASL_CONTINUE = (struct.pack("!i", code) for code in (0, 10, 11))
TIMEOUT_S = 60
"""Longer than pgpool's authentication_timeout: a connection that stays silent for so long means that pgpool hangs."""
STEPS = ("negotiation", "cancel", "other pooler", "startup", "scram first", "scram final", "nothing")
"""The messages that a case can damage."""
PARAMETERS = (
    ("application_name", "orders"),
    ("application_name", "read-write-split"),
    ("application_name", "it's"),
    ("options", "-c work_mem=5MB"),
    ("_pq_.option", "on"),
    ("client_encoding", "UTF8"),
)


class Closed(Exception):
    """The connection has ended; the argument says how."""


@cache
def _tls() -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols(["postgresql"])
    return context


@cache
def _client_key(salt: bytes, iterations: int) -> bytes:
    salted = hashlib.pbkdf2_hmac("sha256", PASSWORD.encode(), salt, iterations)
    return hmac.digest(salted, b"Client Key", "sha256")


class Case:
    """A connection to pgpool. All random choices derive from `seed`, so a case can be reproduced."""

    def __init__(self, seed: str, damaged: str | None = None) -> None:
        self._random = Random(seed)
        self.damaged = damaged or self._random.choice(STEPS)
        self.cancel_key = b""
        self._socket = socket.create_connection((POOLER, self._random.choice((PORT, READ_PORT))), TIMEOUT_S)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)

    def run(self, cancel_key: bytes) -> str:
        """Run the case and return its outcome. `cancel_key` belongs to an open session. Raises TimeoutError."""
        try:
            self._negotiate()
            if self.damaged in ("cancel", "other pooler"):
                self._cancel(cancel_key)
            self.log_in()
        except Closed as closed:
            return str(closed)
        except (ConnectionError, ssl.SSLError):
            return "closed"
        finally:
            self.close()
        return "logged in"

    def close(self) -> None:
        """Close the connection and wait for pgpool to do the same, so that its log is complete."""
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_WR)
            while self._socket.recv(65536):
                pass
        self._socket.close()

    def _send(self, step: str, body: bytes, kind: bytes = b"") -> None:
        """Send a message, and damage its body or its framing if `step` is the one to damage."""
        if step == self.damaged and self._random.random() < 0.15:
            length = wrong_length(self._random, len(body) + 4)
            kind = kind and self._random.choice((kind, kind, b"Q", b"X"))
            self._socket.sendall(kind + struct.pack("!i", length) + body)
            # pgpool may be waiting for more bytes, so do not wait for an answer.
            raise Closed("wrong framing")
        if step == self.damaged:
            body = mutate(self._random, body)
        self._socket.sendall(kind + struct.pack("!i", len(body) + 4) + body)

    def _read(self, size: int) -> bytes:
        data = b""
        while len(data) < size:
            if not (more := self._socket.recv(size - len(data))):
                raise Closed("closed")
            data += more
        return data

    def _expect(self, wanted: bytes) -> bytes:
        """Skip to the next message of this type and return its body."""
        while True:
            kind = self._read(1)
            if kind == b"E":
                raise Closed("error")
            # pgpool replies with a single byte, N or S, if the damaged packet looks like an SSLRequest.
            if kind not in b"RvSKZ" or (kind == b"S" and wanted == b"R"):
                raise Closed("other answer")
            body = self._read(int.from_bytes(self._read(4)) - 4)
            if kind == wanted:
                return body

    def _negotiate(self) -> None:
        """Choose clear text, TLS after an SSLRequest, or direct TLS."""
        way = self._random.choice(("clear", "clear", "request", "direct", "gss"))
        if way == "direct" and self.damaged == "negotiation":
            self._socket.sendall(b"\x16" + mutate(self._random, b"\3\1\0\x20\1\0\0\x1c\3\3" + bytes(26)))
            raise Closed("bad handshake")
        if way in ("request", "gss") or self.damaged == "negotiation":
            self._send("negotiation", GSS_REQUEST if way == "gss" else SSL_REQUEST)
            answer = self._read(1)
            if answer not in b"SN":
                raise Closed("error")
            way = "direct" if answer == b"S" else "clear"
        if way == "direct":
            self._socket = _tls().wrap_socket(self._socket)

    def _cancel(self, key: bytes) -> None:
        """Send a CancelRequest, or the longer form that pooler pods send to each other (other_pools.c)."""
        body = CANCEL + self._random.choice((key, self._random.randbytes(8)))
        if self.damaged == "other pooler":
            body += struct.pack("!i", self._random.choice((0, 1, 2, -1)))
        self._send(self._random.choice((self.damaged, self.damaged, "valid")), body)
        raise Closed("sent")

    def _startup_packet(self) -> bytes:
        user = self._random.choice((POOLER_ROLE, POOLER_ROLE, BACKEND_ROLE))
        if self.damaged == "startup" and self._random.random() < 0.1:
            return struct.pack("!HH64s32s192x", 2, 0, DATABASE.encode(), user.encode())
        pairs = [
            ("user", user),
            ("database", DATABASE),
            *self._random.sample(PARAMETERS, self._random.randint(0, 3)),
        ]
        self._random.shuffle(pairs)
        version = struct.pack("!HH", 3, self._random.choice((0, 0, 2)))
        return version + "".join(f"{name}\0{value}\0" for name, value in pairs).encode() + b"\0"

    def log_in(self) -> None:
        """Send the startup packet and authenticate with SCRAM. Raises Closed."""
        packet = self._startup_packet()
        self._send("startup", packet)
        if packet.startswith(b"\0\2"):
            raise Closed("protocol 2")
        request = self._expect(b"R")
        if not request.startswith(SASL):
            raise AssertionError(f"pgpool did not ask for a password: {request!r}")
        self._scram(binds=b"-PLUS" in request and self._random.random() < 0.7)
        while self._expect(b"R") != AUTH_OK:
            pass
        self.cancel_key = self._expect(b"K")
        self._expect(b"Z")

    def _scram(self, *, binds: bool) -> None:
        mechanism, header, binding = b"SCRAM-SHA-256", b"n,,", b""
        if binds and isinstance(self._socket, ssl.SSLSocket):
            mechanism, header = b"SCRAM-SHA-256-PLUS", b"p=tls-server-end-point,,"
            binding = hashlib.sha256(self._socket.getpeercert(binary_form=True) or b"").digest()
        bare = b"n=,r=" + b64encode(self._random.randbytes(18))
        first, step = header + bare, "scram first"
        if self.damaged == step and self._random.random() < 0.6:
            # Keep the inner length field correct, or the damage would rarely reach the SCRAM parser.
            first, step = mutate(self._random, first), "valid"
        self._send(step, mechanism + b"\0" + struct.pack("!i", len(first)) + first, b"p")
        challenge = self._expect(b"R").removeprefix(SASL_CONTINUE)
        if not challenge:
            raise Closed("empty challenge")
        fields = dict(field.split(b"=", 1) for field in challenge.split(b","))
        final = b"c=" + b64encode(header + binding) + b",r=" + fields[b"r"]
        key = _client_key(b64decode(fields[b"s"]), int(fields[b"i"]))
        signature = hmac.digest(hashlib.sha256(key).digest(), b",".join((bare, challenge, final)), "sha256")
        proof = bytes(a ^ b for a, b in zip(key, signature, strict=True))
        self._send("scram final", final + b",p=" + b64encode(proof), b"p")
