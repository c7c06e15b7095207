"""A role's verifier can be computed from its password and the challenge that the server sends at a login."""

from __future__ import annotations

import os
import socket
import threading
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest
from psycopg2 import sql

from ha.databases.scram import challenge, verifier_of
from ha.net import x509
from ha.net.tls import client_context
from ha.tests.certificates import ANOTHER, DAY, NOW, OURS
from ha.tests.local_postgres import local_postgres

ROLES = {"todo": "plain", "o'd\"d {} -é": "\ufb01 \u2460\u00a0x\u00adz", "other": "\u06271"}
"""Passwords that SASLprep leaves unchanged, normalizes, and rejects (PostgreSQL then hashes them as they are)."""


def test_the_computed_verifier_equals_postgresqls(new_database: Callable[[Path], None]) -> None:
    with local_postgres(new_database) as server, closing(server.connect()) as session:
        for role, password in ROLES.items():
            with session.cursor() as cursor:
                named = sql.SQL("CREATE ROLE {} LOGIN PASSWORD {}")
                cursor.execute(named.format(sql.Identifier(role), sql.Literal(password)))
                cursor.execute("SELECT rolpassword FROM pg_authid WHERE rolname = %s", (role,))
                [(kept,)] = cursor.fetchall()
            assert verifier_of(password, *challenge("127.0.0.1", server.port, role, 5)) == kept


@pytest.mark.full
def test_a_server_that_requires_tls_sends_its_challenge(new_database: Callable[[Path], None]) -> None:
    def with_tls(data: Path) -> None:
        new_database(data)
        pair, owner = x509.leaf(["localhost"], NOW - DAY, 3 * DAY, OURS), data.stat()
        (data / "pg_hba.conf").write_text("local all all trust\nhostssl all all all scram-sha-256\n")
        (data / "server.crt").write_text(pair.certificate_pem)
        (key := data / "server.key").write_text(pair.key_pem)
        key.chmod(0o600)
        os.chown(key, owner.st_uid, owner.st_gid)

    ours, another = (client_context(ca.certificate_pem.encode()) for ca in (OURS, ANOTHER))
    with local_postgres(with_tls, "ssl=on") as server:
        server.query("CREATE ROLE shop LOGIN PASSWORD 'pw'")
        [(kept,)] = server.query("SELECT rolpassword FROM pg_authid WHERE rolname = 'shop'")
        assert verifier_of("pw", *challenge("localhost", server.port, "shop", 5, ours)) == kept
        for context, error in ((None, "does not ask for a password"), (another, "certificate verify failed")):
            with pytest.raises(OSError, match=error):
                challenge("localhost", server.port, "shop", 5, context)


@pytest.mark.parametrize("said", [b"", b"E\0\0\0\x0aSFATAL", b"R\0\0\0\x08\0\0\0\0"])
def test_a_server_that_asks_for_no_password_sends_no_challenge(said: bytes) -> None:
    def answer() -> None:
        with server.accept()[0] as client:
            client.recv(1000)
            client.sendall(said)

    with socket.create_server(("127.0.0.1", 0)) as server:
        thread = threading.Thread(target=answer)
        thread.start()
        with pytest.raises(ConnectionError, match="does not ask for a password"):
            challenge("127.0.0.1", server.getsockname()[1], "todo", 5)
        thread.join()
