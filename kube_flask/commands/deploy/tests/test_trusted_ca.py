"""`deploy` refuses a `ca.crt` with which no pod would start."""

import pytest

from ha.net import x509
from ha.tests.certificates import ANOTHER, DAY, NOW, OURS, intermediate
from kube_flask.commands.deploy.trusted_ca import internal_names, problem
from kube_flask.synth.constructs.certificates import names
from kube_flask.synth.settings.load import load

ISSUER = intermediate("issuer")
ROOT, STRANGER, INTERMEDIATE = (one.certificate_pem for one in (OURS, ANOTHER, ISSUER))
LEAF, SELF_SIGNED = (x509.leaf(["db"], NOW, DAY, signer).certificate_pem for signer in (ISSUER, None))
CUT_OFF = f"{ROOT[:92]}\n-----END CERTIFICATE-----"
CASES = {
    "the root of a chain": (ROOT, LEAF + INTERMEDIATE, ""),
    "an intermediate": (INTERMEDIATE, LEAF, ""),
    "one CA of several": (STRANGER + INTERMEDIATE, LEAF, ""),
    "the right name with another key": (intermediate("issuer").certificate_pem, LEAF, "no CA in ca.crt"),
    "an intermediate with another key": (
        ROOT,
        LEAF + intermediate("issuer").certificate_pem,
        "no CA in ca.crt",
    ),
    "a chain in another order": (ROOT, LEAF + STRANGER + ROOT + INTERMEDIATE, ""),
    "a chain that ends in another root": (STRANGER, LEAF + INTERMEDIATE + ROOT, "no CA in ca.crt"),
    "a comment and Windows line ends": (f"# ours\n{INTERMEDIATE}".replace("\n", "\r\n"), LEAF, ""),
    "a self-signed server": (SELF_SIGNED, SELF_SIGNED, ""),
    "an unrelated root": (STRANGER, LEAF + INTERMEDIATE, "no CA in ca.crt"),
    "a chain with a gap": (ROOT, LEAF, "no CA in ca.crt"),
    "the server's own certificate": (LEAF, LEAF, "no CA in ca.crt"),
    "no such key": ("", LEAF, "no certificate in the key ca.crt"),
    "a part of a certificate": (CUT_OFF, LEAF, "no certificate in the key ca.crt"),
    "other text": (ROOT, "hello", "no certificate in the key tls.crt"),
}


@pytest.mark.parametrize(("trusted", "chain", "words"), CASES.values(), ids=CASES)
def test_a_trusted_ca_must_have_issued_the_certificate(trusted, chain, words):
    found = problem("shop-tls", {"ca.crt": trusted, "tls.crt": chain})
    assert (found and not found.is_note and words in found.what) if words else found is None


@pytest.mark.parametrize("left_out", ["", "backup", "*.postgres", "*.postgres-reader", "pgpool"])
def test_the_certificate_must_have_the_names_that_the_pods_verify(left_out):
    settings = load(sets=["postgres.readers=1"])
    issued = [one for one in names(settings) if not one.startswith(f"{left_out}.")]
    chain = x509.leaf(issued, NOW, DAY, OURS).certificate_pem
    found = problem("shop-tls", {"ca.crt": ROOT, "tls.crt": chain}, internal_names(settings))
    assert f"{left_out.lstrip('*')}.kube-flask.svc" in found.what if left_out else found is None


def test_a_secret_that_was_not_read_is_not_refused():
    assert problem("shop-tls", {}) is None
