"""Copy the pod's TLS certificate and trusted CAs from the mounted Secret to its run folder, and follow renewals.

The files are copied because PostgreSQL refuses a key that its group can read.
"""

from __future__ import annotations

import logging
import re
import ssl
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from pathlib import Path

from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.x509 import Certificate as X509
from cryptography.x509 import load_der_x509_certificate, load_pem_x509_certificate
from prometheus_client import Metric
from prometheus_client.core import GaugeMetricFamily

from ha.base.atomic_file import put
from ha.base.settings import Settings, SettingsError
from ha.net import tls, x509
from ha.net.http import PREFIX
from ha.net.trust_anchors import anchored

__all__ = ["SWITCH_AFTER", "Certificate", "expiry", "files", "paths"]

log = logging.getLogger("ha.certificate")

CERTIFICATE, KEY = "tls.crt", "tls.key"
NO_HASH = (
    "its signature algorithm, such as Ed25519 or Ed448, has no hash for SCRAM channel binding, so every login over TLS "
    "would fail; have it signed with an ECDSA or RSA key"
)
REMEDY = "see docs/how-to/tls.md"
NOTICE = timedelta(days=14)
"""How long before its end the status warns of a certificate, but not before the last fifth of its validity."""
NO_CHECK_TIME = 0x200000
"""OpenSSL's X509_V_FLAG_NO_CHECK_TIME, for which Python has no name."""
SWITCH_AFTER = x509.BACKDATED + timedelta(minutes=3)
"""All pods switch to a renewed certificate at the same time: this long after its notBefore.

Kubelets deliver the files up to 90 s apart, and a login that pgpool passes through works only while pgpool and
PostgreSQL present the same certificate (SCRAM channel binding).
"""
TRUSTED_AFTER = timedelta(minutes=1)
"""A CA that was removed from the Secret stays trusted for this long after the switch."""
CHECK_S = 5.0
BLOCK = re.compile(rb"-----BEGIN [A-Z ]*CERTIFICATE-----.*?-----END [A-Z ]*CERTIFICATE-----", re.DOTALL)


def paths(run: Path) -> tuple[Path, Path]:
    """Return the paths of the certificate and key that `Certificate` keeps in `run`."""
    return run / CERTIFICATE, run / KEY


def expiry(run: Path) -> list[Metric]:
    """Return the metric for the remaining validity of the certificate that this pod presents."""
    with suppress(OSError, ValueError):
        left = _first_to_expire(run, *files(run)).not_valid_after_utc - datetime.now(UTC)
        text = "Seconds until this pod's TLS certificate or its CA expires"
        return [GaugeMetricFamily(f"{PREFIX}certificate_expires_seconds", text, left.total_seconds())]
    return []


def expiry_warning(certificate: X509, now: datetime) -> str:
    """Return the status message for a certificate or CA that has expired or is overdue for renewal, or ""."""
    end = certificate.not_valid_after_utc
    if end - now > min(NOTICE, (end - certificate.not_valid_before_utc - x509.BACKDATED) / 5):
        return ""
    verb = "expires" if now < end else "has expired"
    return (
        f"the TLS certificate {certificate.subject.rfc4514_string()!r} {verb} at {end:%Y-%m-%d %H:%M} UTC, after "
        f"which the pods cannot open connections to each other; renew it, {REMEDY}"
    )


class Certificate:
    """Follows the mounted Secret, and calls `changed` when this pod's servers must reload their TLS files.

    Raises SettingsError if there is no certificate that the other pods would accept.
    """

    def __init__(self, settings: Settings, changed: Callable[[], None] = lambda: None) -> None:
        self._settings, self._run, self._changed = settings, settings.run, changed
        self._refused = self._expiring = ""
        self._follow(datetime.now(UTC))
        if why := self._rejection(self._run):
            raise SettingsError(f"the TLS certificate cannot be used: {self._refused or why}; {REMEDY}")
        self.context = _server_context(self._run)
        """The context for this pod's HTTP servers. It is replaced after each renewal."""

    def warnings(self) -> list[str]:
        """Return the status messages for an ignored Secret and an expiring certificate. Any thread may call this."""
        why = self._refused
        ignored = why and f"the TLS Secret's certificate is ignored, and a new pod cannot start: {why}"
        return [one for one in (ignored, self._expiring) if one]

    def check(self, now: datetime | None = None) -> float:
        """Install the changes that are due, and return the seconds until the next check. Raises OSError."""
        before, now = files(self._run), now or datetime.now(UTC)
        wait_s = self._follow(now)
        if files(self._run) != before:
            self.context = _server_context(self._run)
            self._changed()
        expiring = expiry_warning(_first_to_expire(self._run, *files(self._run)), now)
        if expiring and expiring != self._expiring:
            log.error("%s", expiring)
        self._expiring = expiring
        return wait_s

    def _follow(self, now: datetime) -> float:
        # Resolve the symlink only once, so that all files are of one version. The kubelet updates them by switching it.
        mounted = (tls.MOUNTED / CERTIFICATE).resolve().parent
        new, old = files(mounted), files(self._run)
        new[2] = anchored(new[2])
        if not new[0] or new == old:
            self._refused = ""
            return CHECK_S
        if why := self._rejection(mounted):
            if why != self._refused:
                log.warning("%s and %s cannot be used and are ignored: %s", CERTIFICATE, KEY, why)
            self._refused = why
            return CHECK_S
        self._refused = ""
        offered = _parsed(mounted)
        due = offered.not_valid_before_utc + SWITCH_AFTER
        # A certificate that is not valid yet is no better than the one in use, even if that expires before the switch.
        until = due if offered.not_valid_before_utc <= now + x509.BACKDATED else now
        waits = bool(old[0]) and new[:2] != old[:2] and now < due and _lasts(self._run, now, until)
        if old[0] and new[0] != old[0] and _shadows(offered, _parsed(self._run)):
            trusted = old[2] if waits else new[2]
        else:
            trusted = new[2] + (_others(old[2], new[2]) if now < due + TRUSTED_AFTER else b"")
        if trusted != old[2]:
            put(self._run / tls.CA_FILE, trusted)
        if new[:2] == old[:2]:
            return CHECK_S
        if waits:
            return min(CHECK_S, (due - now).total_seconds())
        # Write the key first, because pgpool reloads both files when the certificate changes.
        put(self._run / KEY, new[1])
        put(self._run / CERTIFICATE, new[0])
        log.info(
            "certificate %x is now in use; it expires %s", offered.serial_number, offered.not_valid_after_utc
        )
        return CHECK_S

    def _rejection(self, folder: Path) -> str:
        """Return why the other pods would reject the files in `folder`, or "" if they would accept them."""
        try:
            server = _server_context(folder)
            if not _has_signature_hash(_parsed(folder)):
                return NO_HASH
            _handshake(server, tls.client_context(files(folder)[2]), _names(self._settings))
        except ssl.SSLCertVerificationError as error:
            return f"checked by {tls.CA_FILE}, {error.verify_message}"
        except FileNotFoundError:
            return f"the Secret is not mounted, or lacks {CERTIFICATE} or {KEY}"
        except (OSError, ValueError) as error:
            return f"they are not a certificate and its key ({error})"
        return ""


def _names(settings: Settings) -> list[str]:
    """Return the host names by which the platform's components connect to each other."""
    store = [settings.backup.host] if settings.store_is_ours else []
    return [settings.pools, *(member.host for member in settings.instances), *store]


def _has_signature_hash(certificate: X509) -> bool:
    """Return whether libpq can bind a login to this certificate, for which it uses the signature's hash function."""
    try:
        return certificate.signature_hash_algorithm is not None
    except UnsupportedAlgorithm:
        return False


def _lasts(run: Path, now: datetime, until: datetime) -> bool:
    """Return whether the certificate in use and its CA are valid from `now` until `until`."""
    has_begun = _parsed(run).not_valid_before_utc <= now + x509.BACKDATED
    return has_begun and _first_to_expire(run, *files(run)).not_valid_after_utc > until


@lru_cache(maxsize=2)
def _first_to_expire(run: Path, *contents: bytes) -> X509:
    """Return the certificate in use, or a CA of its chain that expires earlier. `contents` is only the cache's key."""
    client = tls.client_context.__wrapped__(files(run)[2])
    client.check_hostname = False
    client.verify_flags |= NO_CHECK_TIME
    try:
        chain = _handshake(_server_context(run), client, ["any"])
    except ssl.SSLError:
        # During a change of the CA, the certificate in use may be one that this pod no longer trusts.
        return _parsed(run)
    return min(map(load_der_x509_certificate, chain), key=lambda one: one.not_valid_after_utc)


def _shadows(new: X509, old: X509) -> bool:
    """Return whether both certificates are self-signed with one subject, so that they cannot be trusted together.

    Of such certificates without key identifiers, as cert-manager's SelfSigned issuer makes them, OpenSSL accepts only
    one from a CA file.
    """
    return new.subject == new.issuer == old.subject == old.issuer


def _others(old: bytes, new: bytes) -> bytes:
    return b"".join(b"\n" + one + b"\n" for one in BLOCK.findall(old) if one not in new)


def files(folder: Path) -> list[bytes]:
    """Return the contents of the certificate, key and CA files. A missing file gives empty bytes."""
    each = [folder / name for name in (CERTIFICATE, KEY, tls.CA_FILE)]
    return [file.read_bytes() if file.exists() else b"" for file in each]


def _parsed(folder: Path) -> X509:
    return load_pem_x509_certificate((folder / CERTIFICATE).read_bytes())


def _server_context(folder: Path) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    # An empty password makes an encrypted key fail instead of prompting for a passphrase.
    context.load_cert_chain(folder / CERTIFICATE, folder / KEY, password="")
    # Send no TLS session tickets. They are never used, and a client that polls the socket would take one for a
    # response.
    context.num_tickets = 0
    return context


def _handshake(server: ssl.SSLContext, client: ssl.SSLContext, names: Sequence[str]) -> list[bytes]:
    """Run an in-memory TLS handshake for each host name, and return the verified chain. Raises ssl.SSLError."""
    for name in names:
        up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
        ends = client.wrap_bio(down, up, server_hostname=name), server.wrap_bio(up, down, server_side=True)
        for end in ends * 3:
            with suppress(ssl.SSLWantReadError):
                end.do_handshake()
    return ends[0].get_verified_chain()
