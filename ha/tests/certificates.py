"""Write a TLS Secret's files in the way that the kubelet mounts them."""

from __future__ import annotations

import os
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import TYPE_CHECKING

from cryptography import x509 as crypto
from cryptography.hazmat.primitives import hashes

from ha.base.atomic_file import put
from ha.base.settings import Settings
from ha.net import x509
from ha.net.certificate_reload import paths
from ha.tests.waiting import until

if TYPE_CHECKING:
    from ha.tests.local_postgres import Postgres

NOW = datetime.now(UTC).replace(microsecond=0)
DAY = timedelta(days=1)
OURS, ANOTHER = (x509.new_ca(name, NOW - 9 * DAY, 99 * DAY) for name in ("ours", "another"))


def intermediate(name: str, root: x509.Pair = OURS) -> x509.Pair:
    """Return a CA that `root` has issued."""
    own = x509.new_ca(name, NOW, DAY)
    draft = crypto.CertificateBuilder(
        root.certificate.subject, own.certificate.subject, own.key.public_key(), 1, NOW - DAY, NOW + 9 * DAY
    )
    for one in own.certificate.extensions:
        draft = draft.add_extension(one.value, one.critical)
    return x509.Pair(draft.sign(root.key, hashes.SHA256()), own.key)


def names_of(settings: Settings) -> list[str]:
    return [settings.pools, *(member.host for member in settings.instances)]


def install(run: Path, *names: str) -> tuple[Path, Path]:
    """Write a certificate of OURS as an agent keeps it in its run folder. Return the certificate's and key's paths."""
    leaf, (certificate, key) = x509.leaf(names, NOW - DAY, 9 * DAY, OURS), paths(run)
    put(key, leaf.key_pem)
    put(certificate, leaf.certificate_pem)
    put(run / "ca.crt", OURS.certificate_pem)
    return certificate, key


def turn_on_tls(server: Postgres, name: str = "localhost") -> None:
    """Give a running server a certificate of OURS. Its folder then has `ca.crt`."""
    certificate, key = install(server.folder, name)
    for file in (certificate, key):
        os.chown(file, server.folder.stat().st_uid, -1)
    for parameter, value in (("ssl_cert_file", certificate), ("ssl_key_file", key), ("ssl", "on")):
        server.query(f"ALTER SYSTEM SET {parameter} = '{value}'")
    server.query("SELECT pg_reload_conf()")
    until(lambda: server.query("SHOW ssl") == [("on",)], 60)


def mount(folder: Path, leaf: x509.Pair, *trusted: x509.Pair) -> None:
    folder.mkdir(exist_ok=True)
    (folder / "tls.crt").write_text(leaf.certificate_pem)
    (folder / "tls.key").write_text(leaf.key_pem)
    (folder / "tls.key").chmod(0o640)
    (folder / "ca.crt").write_text("".join(one.certificate_pem for one in trusted))
