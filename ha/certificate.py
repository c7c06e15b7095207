"""Provide the TLS certificate that PostgreSQL and pgpool show to clients: the user's own, else a self-signed one."""

from __future__ import annotations

import logging
import ssl
from functools import lru_cache
from pathlib import Path
from tempfile import TemporaryDirectory

from ha.atomic_file import put
from ha.process import run as run_command

__all__ = ["ensure", "renew"]

log = logging.getLogger("ha.certificate")

MOUNTED = Path("/etc/kube-flask/tls")
"""Where synth mounts the Secret of the setting `tls.secret`."""
CERTIFICATE, KEY = "tls.crt", "tls.key"
Pair = tuple[bytes, bytes]
DAYS = 3650
COMMON_NAME_MAX = 64
"""RFC 5280, ub-common-name. Clients go by the subjectAltName, which has no such limit."""


def ensure(run: Path, name: str) -> tuple[Path, Path]:
    """Return the certificate and its key in `run`, made once for each pod: for clients of the host `name`.

    A mounted one is copied, because PostgreSQL refuses a key that its group can read. One that cannot be used is told
    of and left out: whoever asks for encryption only is served all the same. Raises CommandFailed and OSError.
    """
    if not renew(run) and _read(run) is None:
        _write(run, _generated(run, name))
    return run / CERTIFICATE, run / KEY


def renew(run: Path) -> bool:
    """Copy the mounted certificate if it has changed, and return whether the server must reload."""
    pair = _read(MOUNTED)
    if pair is None or pair == _read(run) or not _usable(run, pair):
        return False
    _write(run, pair)
    return True


def _read(folder: Path) -> Pair | None:
    try:
        return (folder / CERTIFICATE).read_bytes(), (folder / KEY).read_bytes()
    except FileNotFoundError:
        return None


def _write(folder: Path, pair: Pair) -> None:
    for name, content in zip((CERTIFICATE, KEY), pair, strict=True):
        put(folder / name, content)


@lru_cache(maxsize=1)
def _usable(run: Path, pair: Pair) -> bool:
    """Return whether a server could start with this pair; each pair is checked, and warned of, once."""
    with TemporaryDirectory(dir=run) as name:
        folder = Path(name)
        _write(folder, pair)
        try:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            # Nobody would type the passphrase of a key that has one.
            context.load_cert_chain(folder / CERTIFICATE, folder / KEY, password="")
        except (ssl.SSLError, ValueError) as error:
            log.warning(
                "%s: %s and %s cannot be used and are left out (%s)", MOUNTED, CERTIFICATE, KEY, error
            )
            return False
    return True


def _generated(run: Path, name: str) -> Pair:
    """Create a self-signed pair; an elliptic key takes milliseconds."""
    common = name if len(name) <= COMMON_NAME_MAX else name.split(".", 1)[0]
    command = [
        "openssl",
        "req",
        "-x509",
        "-nodes",
        "-newkey",
        "ec",
        "-pkeyopt",
        "ec_paramgen_curve:prime256v1",
    ]
    command += ["-days", str(DAYS), "-subj", f"/CN={common}", "-addext", f"subjectAltName=DNS:{name}"]
    with TemporaryDirectory(dir=run) as made:
        files = ["-keyout", f"{made}/{KEY}", "-out", f"{made}/{CERTIFICATE}"]
        run_command([*command, *files], timeout_s=30)
        pair = _read(Path(made))
    assert pair is not None
    return pair
