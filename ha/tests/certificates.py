"""Write a TLS Secret's files in the way that the kubelet mounts them."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509 as crypto
from cryptography.hazmat.primitives import hashes

from ha.base.settings import Settings
from ha.net import x509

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


def mount(folder: Path, leaf: x509.Pair, *trusted: x509.Pair) -> None:
    folder.mkdir(exist_ok=True)
    (folder / "tls.crt").write_text(leaf.certificate_pem)
    (folder / "tls.key").write_text(leaf.key_pem)
    (folder / "tls.key").chmod(0o640)
    (folder / "ca.crt").write_text("".join(one.certificate_pem for one in trusted))
