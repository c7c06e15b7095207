"""Refuses a `tls.secret` whose `ca.crt` would keep every new pod from starting with `tls.mode: require`."""

import ssl

from cluster.operations.diagnosis import Problem

__all__ = ["problem"]


def problem(secret: str, pem: str | None) -> Problem | None:
    """Return what is wrong with the content of `ca.crt`, which is None if it was not read.

    libpq trusts only a chain that ends in a self-signed certificate.
    """
    if pem is None:
        return None
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    try:
        context.load_verify_locations(cadata=pem)
    except (ssl.SSLError, ValueError):
        what = f"tls.mode is require, but the Secret {secret} has no certificate in the key ca.crt"
        return Problem(what, "put the root CA there, or set tls.mode to prefer")
    authorities = context.get_ca_certs()
    # A self-signed server certificate is trusted too, but is not listed as a CA.
    has_others = context.cert_store_stats()["x509"] > len(authorities)
    if has_others or any(one["subject"] == one["issuer"] for one in authorities):
        return None
    what = f"ca.crt in the Secret {secret} has only an intermediate CA, so no pod would start with tls.mode: require"
    return Problem(
        what, "add the root CA to ca.crt: docs/how-to/tls.md#your-own-certificate-or-cert-managers"
    )
