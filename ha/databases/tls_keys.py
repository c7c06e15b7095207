"""The keys of a role's Secret that no template can give: the CA certificate, and `PGSSLMODE`."""

from __future__ import annotations

from collections.abc import Mapping

from ha.net import tls

__all__ = ["CA_KEYS", "SSLMODE", "ca_keys", "rotated_tls_changes", "tls_changes"]

CA_KEYS = tls.CA_FILE, "DATABASE_CA"
"""The first is for a volume. The second is for `envFrom`, because a shell drops variables whose name has a dot."""
SSLMODE, REQUIRE = "PGSSLMODE", "require"
URL = "jdbc-uri"
"""A key that every role's Secret has. It has `sslmode=require` exactly if clients must use TLS."""


def ca_keys() -> dict[str, bytes]:
    """Return the keys with this pod's CA certificates, or none if it has no such file yet."""
    try:
        certificates = (tls.MOUNTED / tls.CA_FILE).read_bytes()
    except OSError:
        return {}
    return dict.fromkeys(CA_KEYS, certificates) if certificates else {}


def tls_changes(
    keys: Mapping[str, str], values: Mapping[str, bytes], ca: Mapping[str, bytes]
) -> dict[str, str | None]:
    """Return what to write to a Secret that has `values` and is to have the templates `keys`. None removes a key.

    A user's own `PGSSLMODE`, such as `verify-full`, stays. Ours goes when TLS becomes optional, because Node's `pg`
    verifies the certificate with any value that lets libpq prefer TLS.
    """
    changes: dict[str, str | None] = {
        key: pem.decode(errors="replace") for key, pem in ca.items() if values.get(key) != pem
    }
    option = f"sslmode={REQUIRE}"
    if option in keys.get(URL, ""):
        return changes if SSLMODE in values else changes | {SSLMODE: REQUIRE}
    is_ours = option.encode() in values.get(URL, b"") and values.get(SSLMODE) == REQUIRE.encode()
    return changes | {SSLMODE: None} if is_ours else changes


def rotated_tls_changes(
    keys: Mapping[str, str],
    values: Mapping[str, bytes],
    of_twin: Mapping[str, bytes],
    ca: Mapping[str, bytes],
) -> dict[str, str | None]:
    """Return the same for a `-current` Secret.

    Its URLs change only at a rotation, so they do not show whose `PGSSLMODE` it has. Ours goes with the twin role's.
    """
    changes = tls_changes(keys, values, ca)
    changes = {key: text for key, text in changes.items() if text is not None}
    is_optional = f"sslmode={REQUIRE}" not in keys.get(URL, "") and SSLMODE not in of_twin
    return changes | {SSLMODE: None} if is_optional and values.get(SSLMODE) == REQUIRE.encode() else changes
