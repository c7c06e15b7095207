"""Certificates from other issuers: self-signed ones, and signatures with which no SCRAM login works."""

from dataclasses import replace
from datetime import timedelta

import pytest
from cryptography import x509 as crypto
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519

from ha.base.settings import SettingsError
from ha.net import certificate_reload, tls, x509
from ha.net.certificate_reload import SWITCH_AFTER, TRUSTED_AFTER, Certificate
from ha.tests.certificates import DAY, NOW, mount, names_of

DUE = NOW + SWITCH_AFTER
SECOND = timedelta(seconds=1)


def self_signed(settings, start, key=None, subject="CN=db"):
    """Return a certificate without key identifiers, as cert-manager's SelfSigned issuer makes them."""
    key = key or ec.generate_private_key(ec.SECP256R1())
    name = crypto.Name.from_rfc4514_string(subject)
    draft = crypto.CertificateBuilder(
        name, name, key.public_key(), crypto.random_serial_number(), start, NOW + DAY
    )
    names = crypto.SubjectAlternativeName([crypto.DNSName(one) for one in names_of(settings)])
    digest = hashes.SHA256() if isinstance(key, ec.EllipticCurvePrivateKey) else None
    return x509.Pair(draft.add_extension(names, critical=False).sign(key, digest), key)


def presented(settings):
    return (settings.run / "tls.crt").read_text()


@pytest.mark.parametrize("kind", [ed25519.Ed25519PrivateKey, ed448.Ed448PrivateKey])
def test_a_signature_without_a_hash_is_refused(settings, mounted, kind):
    leaf = self_signed(settings, NOW - DAY, kind.generate())
    mount(mounted, leaf, leaf)
    with pytest.raises(SettingsError, match=r"such as Ed25519.*ECDSA or RSA"):
        Certificate(settings)


@pytest.mark.parametrize("subject", ["CN=db", "CN=another"])
def test_pods_trust_each_other_throughout_a_self_signed_renewal(settings, mounted, tmp_path, subject):
    early, late = (replace(settings, run=tmp_path / name) for name in ("early", "late"))
    old, new = self_signed(settings, NOW - DAY), self_signed(settings, NOW - SECOND, subject=subject)
    mount(mounted, old, old)
    pods = []
    for one in (early, late):
        one.run.mkdir()
        pods.append(Certificate(one))
    mount(mounted, new, new)

    # At first, only one pod's kubelet has delivered the new files.
    for now, updated, expected in ((NOW, 1, old), (DUE - 2 * SECOND, 2, old), (DUE, 2, new)):
        for pod in pods[:updated]:
            pod.check(now)
        assert presented(early) == presented(late) == expected.certificate_pem
        for server, client in zip(pods, (late, early), strict=True):
            trusted = tls.client_context(tls.ca_file(client).read_bytes())
            certificate_reload._handshake(server.context, trusted, [settings.pools])
    pods[0].check(DUE + TRUSTED_AFTER)
    assert tls.ca_file(early).read_text() == new.certificate_pem
