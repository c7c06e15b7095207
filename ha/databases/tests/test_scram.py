"""A role's verifier can be computed from its password and the challenge that the server sends at a login."""

from __future__ import annotations

import socket
import ssl
import threading
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest
from psycopg2 import sql

from ha.databases.scram import challenge, verifier_of
from ha.net.tls import client_context
from ha.tests.certificates import ANOTHER, OURS, install, turn_on_tls
from ha.tests.local_postgres import local_postgres

TRUSTING = client_context(OURS.certificate_pem.encode())
ROLES = {"todo": "plain", "o'd\"d {} -é": "\ufb01 \u2460\u00a0x\u00adz", "other": "\u06271"}
"""Passwords that SASLprep leaves unchanged, normalizes, and rejects (PostgreSQL then hashes them as they are)."""


def test_the_computed_verifier_equals_postgresqls(new_database: Callable[[Path], None]) -> None:
    with local_postgres(new_database) as server, closing(server.connect()) as session:
        turn_on_tls(server)
        for role, password in ROLES.items():
            with session.cursor() as cursor:
                named = sql.SQL("CREATE ROLE {} LOGIN PASSWORD {}")
                cursor.execute(named.format(sql.Identifier(role), sql.Literal(password)))
                cursor.execute("SELECT rolpassword FROM pg_authid WHERE rolname = %s", (role,))
                [(kept,)] = cursor.fetchall()
            assert verifier_of(password, *challenge("localhost", server.port, role, 5, TRUSTING)) == kept


@pytest.mark.full
def test_only_a_verified_server_is_asked_for_its_challenge(new_database: Callable[[Path], None]) -> None:
    with local_postgres(new_database) as server:
        with pytest.raises(ConnectionError, match="does not offer TLS"):
            challenge("localhost", server.port, "shop", 5, TRUSTING)
        turn_on_tls(server)
        with pytest.raises(OSError, match="certificate verify failed"):
            challenge("localhost", server.port, "shop", 5, client_context(ANOTHER.certificate_pem.encode()))


@pytest.mark.parametrize("said", [b"", b"E\0\0\0\x0aSFATAL", b"R\0\0\0\x08\0\0\0\0"])
def test_a_server_that_asks_for_no_password_sends_no_challenge(said: bytes, tmp_path: Path) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(*install(tmp_path, "127.0.0.1"))

    def answer() -> None:
        plain, _ = server.accept()
        plain.recv(8)
        plain.sendall(b"S")
        with context.wrap_socket(plain, server_side=True) as client:
            client.recv(1000)
            client.sendall(said)

    with socket.create_server(("127.0.0.1", 0)) as server:
        thread = threading.Thread(target=answer)
        thread.start()
        with pytest.raises(ConnectionError, match="does not ask for a password"):
            challenge("127.0.0.1", server.getsockname()[1], "todo", 5, TRUSTING)
        thread.join()
