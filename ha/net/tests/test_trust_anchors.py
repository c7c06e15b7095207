"""An intermediate CA alone in ca.crt is trusted, and nothing else becomes trusted with it."""

from dataclasses import replace

import pytest

from ha.base.settings import SettingsError, Tls
from ha.net import certificate_reload, tls, x509
from ha.net.certificate_reload import SWITCH_AFTER, TRUSTED_AFTER, Certificate
from ha.net.trust_anchors import anchored
from ha.tests.certificates import ANOTHER, DAY, NOW, OURS, intermediate, mount, names_of

ISSUER, SIBLING = intermediate("issuer"), intermediate("sibling")


@pytest.fixture
def strict(settings):
    return replace(settings, tls=Tls("require"))


def issued(settings, signer, start=NOW - DAY):
    return x509.leaf(names_of(settings), start, 2 * DAY, signer)


@pytest.mark.parametrize(
    "text",
    [
        f"# Główny\n{OURS.certificate_pem}",
        x509.leaf(["db"], NOW, DAY, OURS).certificate_pem,
        "-----BEGIN CERTIFICATE-----\nabc\n-----END CERTIFICATE-----",
        "-----BEGIN CERTIFICATE----------END CERTIFICATE-----",
        anchored(ISSUER.certificate_pem.encode()).decode(),
    ],
    ids=["root", "server", "damaged", "empty", "marked"],
)
def test_other_content_is_unchanged(text):
    assert anchored(text.encode()) == text.encode()


def test_a_pod_starts_with_an_intermediate_ca_and_does_not_reload_it(strict, mounted):
    mount(mounted, issued(strict, ISSUER), ISSUER)
    pod = Certificate(strict, changed=lambda: pytest.fail("nothing has changed"))
    pod.check(NOW)
    assert pod.warnings() == []
    assert tls.openssl_ca_file(strict) == strict.run / "ca.crt"
    assert "TRUSTED" in (strict.run / "ca.crt").read_text()


@pytest.mark.parametrize(
    "signer", [OURS, SIBLING, intermediate("issuer")], ids=["root", "sibling", "namesake"]
)
def test_only_what_the_intermediate_ca_has_signed_is_trusted(strict, mounted, signer):
    mount(mounted, issued(strict, signer), ISSUER)
    with (mounted / "tls.crt").open("a") as chain:
        chain.write(signer.certificate_pem)
    with pytest.raises(SettingsError, match=r"checked by ca\.crt"):
        Certificate(strict)


def test_a_replaced_intermediate_ca_is_trusted_until_all_pods_have_switched(strict, mounted):
    mount(mounted, issued(strict, ISSUER), ISSUER)
    pod = Certificate(strict)
    late_pod = pod.context
    mount(mounted, issued(strict, SIBLING, NOW), SIBLING)
    pod.check(due := NOW - x509.BACKDATED + SWITCH_AFTER)
    for server in (late_pod, pod.context):
        trusted = tls.client_context(tls.ca_file(strict).read_bytes())
        certificate_reload._handshake(server, trusted, [strict.pools])
    pod.check(due + TRUSTED_AFTER)
    assert tls.ca_file(strict).read_bytes() == anchored(SIBLING.certificate_pem.encode())


def test_an_unrelated_ca_is_ignored_and_reported_until_it_is_taken_back(strict, mounted):
    mount(mounted, leaf := issued(strict, ISSUER), ISSUER)
    pod, before = Certificate(strict), certificate_reload.files(strict.run)
    mount(mounted, leaf, ANOTHER)
    pod.check(NOW)
    [warning] = pod.warnings()
    assert "a new pod cannot start: checked by ca.crt" in warning
    assert certificate_reload.files(strict.run) == before
    mount(mounted, leaf, ISSUER)
    pod.check(NOW)
    assert pod.warnings() == []


@pytest.mark.parametrize(("ca", "is_copied"), [(OURS, False), (ISSUER, True)], ids=["root", "intermediate"])
def test_a_pod_without_an_agent_copies_only_an_intermediate_ca(strict, mounted, ca, is_copied):
    mount(mounted, issued(strict, ca), ca)
    file = tls.openssl_ca_file(strict)
    assert (file != mounted / "ca.crt", file.read_bytes()) == (
        is_copied,
        anchored(ca.certificate_pem.encode()),
    )
