"""The TLS certificates of a sequence. They outlast the year by which the aged shape moves the clock."""

from __future__ import annotations

import ssl
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path

from ha.base.atomic_file import put
from ha.net import x509

START, LIFE = datetime.now(UTC) - timedelta(days=1), timedelta(days=3650)
CA = x509.new_ca("lifecycle", START, LIFE)
"""Created at the import, so that all forked processes have the same one."""


def secret_files(names: Sequence[str]) -> dict[str, str]:
    """Return the keys of an installation's TLS Secret."""
    leaf = x509.leaf(names, START, LIFE, CA)
    return {"tls.crt": leaf.certificate_pem, "tls.key": leaf.key_pem, "ca.crt": CA.certificate_pem}


def server_context(folder: Path, name: str, signer: x509.Pair | None = None) -> ssl.SSLContext:
    """Return the context of a server, and leave its certificate in `folder`. Without a signer it is self-signed."""
    leaf, context = x509.leaf([name], START, LIFE, signer), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    put(folder / "tls.key", leaf.key_pem)
    put(folder / "tls.crt", leaf.certificate_pem)
    context.load_cert_chain(folder / "tls.crt", folder / "tls.key")
    context.num_tickets = 0
    return context
