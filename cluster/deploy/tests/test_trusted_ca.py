"""`deploy` refuses a `ca.crt` with which no pod would start."""

from datetime import UTC, datetime, timedelta

import pytest
from cryptography import x509 as certificates
from cryptography.hazmat.primitives import hashes

from cluster.deploy.trusted_ca import problem
from ha.net import x509

NOW, DAY = datetime.now(UTC), timedelta(days=1)
ROOT, OWN = x509.new_ca("root", NOW, DAY), x509.new_ca("intermediate", NOW, DAY)
DRAFT = certificates.CertificateBuilder(
    ROOT.certificate.subject, OWN.certificate.subject, OWN.key.public_key(), 1, NOW, NOW + DAY
).add_extension(certificates.BasicConstraints(ca=True, path_length=0), critical=True)
INTERMEDIATE = x509.Pair(DRAFT.sign(ROOT.key, hashes.SHA256()), OWN.key).certificate_pem
CASES = {
    "not read": (None, ""),
    "a root": (ROOT.certificate_pem, ""),
    "a chain": (INTERMEDIATE + ROOT.certificate_pem, ""),
    "a self-signed server": (x509.leaf(["db"], NOW, DAY).certificate_pem, ""),
    "an intermediate": (INTERMEDIATE, "only an intermediate CA"),
    "no such key": ("", "no certificate"),
    "other text": ("hello", "no certificate"),
}


@pytest.mark.parametrize(("pem", "words"), CASES.values(), ids=CASES)
def test_only_a_self_signed_certificate_is_a_trust_anchor(pem, words):
    found = problem("shop-tls", pem)
    assert (found and not found.is_note and words in found.what) if words else found is None
