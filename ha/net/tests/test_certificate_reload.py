"""Which certificate a pod presents, and which CAs it trusts, while the Secret changes."""

import ssl
import stat
from dataclasses import replace
from datetime import timedelta
from pathlib import Path

import pytest

from ha.base.settings import Settings, SettingsError, Tls
from ha.net import certificate_reload, tls, x509
from ha.net.certificate_reload import SWITCH_AFTER, TRUSTED_AFTER, Certificate
from ha.tests.certificates import ANOTHER, DAY, NOW, OURS, mount, names_of

HOST = "postgres-0.postgres.kube-flask.svc.cluster.local"
DUE = NOW - x509.BACKDATED + SWITCH_AFTER
SECOND = timedelta(seconds=1)


@pytest.fixture
def strict(settings: Settings) -> Settings:
    return replace(settings, tls=Tls("require"))


def shows(settings: Settings, leaf: x509.Pair) -> bool:
    return certificate_reload.files(settings.run)[:2] == [
        leaf.certificate_pem.encode(),
        leaf.key_pem.encode(),
    ]


def trusted(settings: Settings) -> list[x509.Pair]:
    return [one for one in (OURS, ANOTHER) if one.certificate_pem in (settings.run / "ca.crt").read_text()]


@pytest.mark.parametrize("name", [HOST, f"postgres-0.postgres.{'n' * 63}.svc.cluster.local"])
def test_without_a_secret_a_self_signed_certificate_is_created_once(
    settings: Settings, mounted: Path, name: str
) -> None:
    Certificate(settings, name)
    first = certificate_reload.files(settings.run)
    certificate_reload._handshake(Certificate(settings, name).context, tls.client_context(first[0]), [name])
    assert certificate_reload.files(settings.run) == first
    [metric] = certificate_reload.expiry(settings.run)
    assert metric.samples[0].value > 3649 * 86400


def test_a_secret_that_appears_later_is_used_at_once(settings: Settings, mounted: Path) -> None:
    told: list[bool] = []
    shown = Certificate(settings, HOST, lambda: told.append(True))
    mount(mounted, leaf := x509.leaf(["db.example.org"], NOW, DAY, OURS))
    shown.check(NOW)
    shown.check(NOW)
    assert shows(settings, leaf)
    assert told == [True]
    assert stat.S_IMODE((settings.run / "tls.key").stat().st_mode) == 0o600


def test_all_pods_switch_at_the_same_time_and_trust_both_meanwhile(strict: Settings, mounted: Path) -> None:
    mount(mounted, old := x509.leaf(names_of(strict), NOW - DAY, 2 * DAY, OURS), OURS)
    shown = Certificate(strict, HOST)
    mount(mounted, new := x509.leaf(names_of(strict), NOW, DAY, ANOTHER), ANOTHER)
    assert shown.check(DUE - SECOND) == 1
    assert (shows(strict, old), trusted(strict)) == (True, [OURS, ANOTHER])
    shown.check(DUE)
    assert (shows(strict, new), trusted(strict)) == (True, [OURS, ANOTHER])
    certificate_reload._handshake(
        shown.context, tls.client_context(ANOTHER.certificate_pem.encode()), [strict.pools]
    )
    shown.check(DUE + TRUSTED_AFTER)
    assert trusted(strict) == [ANOTHER]


def test_a_certificate_that_expires_before_the_switch_is_replaced_at_once(
    settings: Settings, mounted: Path
) -> None:
    mount(mounted, x509.leaf([HOST], NOW - DAY, DAY, OURS))
    shown = Certificate(settings, HOST)
    mount(mounted, new := x509.leaf([HOST], NOW, DAY, OURS))
    shown.check(NOW)
    assert shows(settings, new)


@pytest.mark.parametrize(
    ("wrong", "why"),
    [
        ("name", "Hostname mismatch"),
        ("authority", "unable to get local issuer"),
        ("no authority", "unable to get local issuer"),
        ("age", "expired"),
        ("key", "not a certificate and its key"),
    ],
)
def test_a_certificate_that_other_pods_would_reject_is_never_used(
    strict: Settings, mounted: Path, caplog: pytest.LogCaptureFixture, wrong: str, why: str
) -> None:
    names = names_of(strict)
    bad = x509.leaf(
        names[: -1 if wrong == "name" else None], NOW - 2 * DAY, DAY if wrong == "age" else 3 * DAY, OURS
    )
    bad = replace(bad, key=ANOTHER.key) if wrong == "key" else bad
    authorities = {"authority": [ANOTHER], "no authority": []}.get(wrong, [OURS])
    mount(mounted, bad, *authorities)
    with pytest.raises(SettingsError, match=why):
        Certificate(strict, HOST)

    mount(mounted, good := x509.leaf(names, NOW, DAY, OURS), OURS)
    shown = Certificate(strict, HOST)
    caplog.clear()
    mount(mounted, bad, *authorities)
    shown.check(NOW + DAY)
    shown.check(NOW + DAY)
    assert (shows(strict, good), trusted(strict)) == (True, [OURS])
    assert caplog.text.count("cannot be used") == 1


def test_an_invalid_key_prevents_the_start_only_if_tls_is_required(settings: Settings, mounted: Path) -> None:
    mount(mounted, x509.leaf([HOST], NOW, DAY, OURS))
    (mounted / "tls.key").write_text("no key")
    Certificate(settings, HOST)
    ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(*certificate_reload.ensure(settings.run, HOST))
