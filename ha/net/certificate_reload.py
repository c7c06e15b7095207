"""Keep the TLS certificate that a pod shows, and the authorities that it trusts, in its run folder.

The certificate is that of the mounted Secret, else a self-signed one. It is copied, because PostgreSQL refuses a key
that its group can read.
"""

from __future__ import annotations

import logging
import re
import ssl
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography.x509 import Certificate as X509
from cryptography.x509 import load_pem_x509_certificate
from prometheus_client import Metric
from prometheus_client.core import GaugeMetricFamily

from ha.base.atomic_file import put
from ha.base.settings import Settings, SettingsError
from ha.net import tls, x509
from ha.net.http import PREFIX

__all__ = ["SHOWN_AFTER", "Certificate", "ensure", "expiry", "files"]

log = logging.getLogger("ha.certificate")

CERTIFICATE, KEY = "tls.crt", "tls.key"
SELF_SIGNED = timedelta(days=3650)
SHOWN_AFTER = x509.BACKDATED + timedelta(minutes=3)
"""From the beginning of a renewed certificate to the moment at which all pods go over to it. Kubelets bring the files
up to 90 s apart, and a login that pgpool passes on works only while it and the server show the same one."""
TRUSTED_AFTER = timedelta(minutes=1)
"""For so long after that moment an authority that has left the Secret is still trusted."""
LOOK_S = 5.0
BLOCK = re.compile(rb"-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----", re.DOTALL)


def ensure(run: Path, name: str) -> tuple[Path, Path]:
    """Return the certificate and its key in `run`; where there is none, one for the host `name` is made."""
    if not (run / CERTIFICATE).exists():
        made = x509.leaf([name], datetime.now(UTC), SELF_SIGNED)
        put(run / KEY, made.key_pem)
        put(run / CERTIFICATE, made.certificate_pem)
    return run / CERTIFICATE, run / KEY


def expiry(run: Path) -> list[Metric]:
    """Return the metric that says how long the shown certificate is still valid."""
    with suppress(OSError, ValueError):
        left = _parsed(run).not_valid_after_utc - datetime.now(UTC)
        told = "Until the TLS certificate of this pod ends"
        return [GaugeMetricFamily(f"{PREFIX}certificate_expires_seconds", told, left.total_seconds())]
    return []


class Certificate:
    """Follows the mounted Secret. `changed` is called when the servers of this pod must read their files again.

    Raises SettingsError where TLS is required and there is no certificate that the others would take.
    """

    def __init__(self, settings: Settings, name: str, changed: Callable[[], None] = lambda: None) -> None:
        self._settings, self._run, self._changed = settings, settings.run, changed
        self._refused = ""
        self._follow(datetime.now(UTC))
        ensure(self._run, name)
        if settings.tls.mode == "require" and (why := self._objection(self._run)):
            raise SettingsError(
                f"tls.mode is require, and the certificate cannot be used: {self._refused or why}"
            )
        self.context = _server_context(self._run)
        """For this pod's own servers; another one after each renewal."""

    def look(self, now: datetime | None = None) -> float:
        """Take over what is due, and return the seconds until the next look. Raises OSError."""
        before = files(self._run)
        wait_s = self._follow(now or datetime.now(UTC))
        if files(self._run) != before:
            self.context = _server_context(self._run)
            self._changed()
        return wait_s

    def _follow(self, now: datetime) -> float:
        # The kubelet replaces all files at once, by this link.
        mounted = (tls.MOUNTED / CERTIFICATE).resolve().parent
        new, old = files(mounted), files(self._run)
        if not new[0] or new == old:
            return LOOK_S
        if why := self._objection(mounted):
            if why != self._refused:
                log.warning("%s and %s cannot be used and are left out: %s", CERTIFICATE, KEY, why)
            self._refused = why
            return LOOK_S
        self._refused = ""
        offered = _parsed(mounted)
        due = offered.not_valid_before_utc + SHOWN_AFTER
        trusted = new[2] + (_others(old[2], new[2]) if now < due + TRUSTED_AFTER else b"")
        if trusted != old[2]:
            put(self._run / tls.AUTHORITIES, trusted)
        if new[:2] == old[:2]:
            return LOOK_S
        if old[0] and now < due and _lasts(_parsed(self._run), due):
            return min(LOOK_S, (due - now).total_seconds())
        # pgpool reads both when the certificate has changed.
        put(self._run / KEY, new[1])
        put(self._run / CERTIFICATE, new[0])
        log.info(
            "certificate %x is shown now; it ends %s", offered.serial_number, offered.not_valid_after_utc
        )
        return LOOK_S

    def _objection(self, folder: Path) -> str:
        """Return why the files there are of no use, as the other parts would find; empty when they are."""
        settings = self._settings
        try:
            server = _server_context(folder)
            if settings.tls.mode == "require":
                _shake_hands(server, tls.client_context(files(folder)[2]), _names(settings))
        except ssl.SSLCertVerificationError as error:
            return f"checked by {tls.AUTHORITIES}, {error.verify_message}"
        except (OSError, ValueError) as error:
            return f"they are no certificate with its key ({error})"
        return ""


def _names(settings: Settings) -> list[str]:
    """Return the names by which the parts call each other."""
    store = [settings.backup.host] if settings.store_is_ours else []
    return [settings.pools, *(member.host for member in settings.instances), *store]


def _lasts(shown: X509, until: datetime) -> bool:
    """Return whether the others show it, too, and can do so until then."""
    return shown.issuer != shown.subject and shown.not_valid_after_utc > until


def _others(old: bytes, new: bytes) -> bytes:
    return b"".join(b"\n" + one + b"\n" for one in BLOCK.findall(old) if one not in new)


def files(folder: Path) -> list[bytes]:
    """Return certificate, key and authorities; what is not there is empty."""
    each = [folder / name for name in (CERTIFICATE, KEY, tls.AUTHORITIES)]
    return [file.read_bytes() if file.exists() else b"" for file in each]


def _parsed(folder: Path) -> X509:
    return load_pem_x509_certificate((folder / CERTIFICATE).read_bytes())


def _server_context(folder: Path) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    # Nobody would type the passphrase of a key that has one.
    context.load_cert_chain(folder / CERTIFICATE, folder / KEY, password="")
    # No session is ever resumed, and a ticket would look like an answer to who polls the socket.
    context.num_tickets = 0
    return context


def _shake_hands(server: ssl.SSLContext, client: ssl.SSLContext, names: Sequence[str]) -> None:
    """Let both meet in memory, once for each name. Raises ssl.SSLError."""
    for name in names:
        up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
        ends = client.wrap_bio(down, up, server_hostname=name), server.wrap_bio(up, down, server_side=True)
        for end in ends * 3:
            with suppress(ssl.SSLWantReadError):
                end.do_handshake()
