"""Which certificate a pod presents, and which CAs it trusts, while the Secret changes."""

import stat
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from ha.base.settings import Settings, SettingsError
from ha.net import certificate_reload, tls, x509
from ha.net.certificate_reload import SWITCH_AFTER, TRUSTED_AFTER, Certificate
from ha.tests.certificates import ANOTHER, DAY, NOW, OURS, mount, names_of

DUE = NOW - x509.BACKDATED + SWITCH_AFTER
SECOND = timedelta(seconds=1)


def shows(settings: Settings, leaf: x509.Pair) -> bool:
    return certificate_reload.files(settings.run)[:2] == [
        leaf.certificate_pem.encode(),
        leaf.key_pem.encode(),
    ]


def trusted(settings: Settings) -> list[x509.Pair]:
    return [one for one in (OURS, ANOTHER) if one.certificate_pem in (settings.run / "ca.crt").read_text()]


def test_without_a_secret_a_pod_does_not_start(settings: Settings, mounted: Path) -> None:
    with pytest.raises(SettingsError, match="the TLS certificate cannot be used"):
        Certificate(settings)
    assert certificate_reload.files(settings.run) == [b""] * 3


@pytest.mark.parametrize("ca_ends_first", [False, True])
def test_an_expiry_is_reported_until_a_renewal_ends_it_at_once(
    settings: Settings, mounted: Path, caplog: pytest.LogCaptureFixture, ca_ends_first: bool
) -> None:
    ca = x509.new_ca("short", NOW - DAY, 11 * DAY) if ca_ends_first else OURS
    mount(mounted, x509.leaf(names_of(settings), NOW - DAY, (50 if ca_ends_first else 11) * DAY, ca), ca)
    reloads: list[bool] = []
    shown = Certificate(settings, lambda: reloads.append(True))
    [metric] = certificate_reload.expiry(settings.run)
    assert round(metric.samples[0].value / 86400) == 10
    shown.check(NOW + 7 * DAY)
    assert shown.warnings() == []
    subject = "short" if ca_ends_first else settings.pools
    for days, words in ((9, "expires at"), (11, "has expired at"), (12, "has expired at")):
        shown.check(NOW + days * DAY)
        assert [f"{subject}' {words}" in one for one in shown.warnings()] == [True]
    assert caplog.text.count("has expired") == 1
    mount(mounted, new := x509.leaf(names_of(settings), NOW, 90 * DAY, ANOTHER), ANOTHER)
    shown.check(NOW + 12 * DAY)
    assert (shows(settings, new), shown.warnings(), reloads) == (True, [], [True])
    assert stat.S_IMODE((settings.run / "tls.key").stat().st_mode) == 0o600


def test_all_pods_switch_at_the_same_time_and_trust_both_meanwhile(settings: Settings, mounted: Path) -> None:
    mount(mounted, old := x509.leaf(names_of(settings), NOW - DAY, 2 * DAY, OURS), OURS)
    shown = Certificate(settings)
    mount(mounted, new := x509.leaf(names_of(settings), NOW, DAY, ANOTHER), ANOTHER)
    assert shown.check(DUE - SECOND) == 1
    assert (shows(settings, old), trusted(settings)) == (True, [OURS, ANOTHER])
    shown.check(DUE)
    assert (shows(settings, new), trusted(settings)) == (True, [OURS, ANOTHER])
    certificate_reload._handshake(
        shown.context, tls.client_context(ANOTHER.certificate_pem.encode()), [settings.pools]
    )
    shown.check(DUE + TRUSTED_AFTER)
    assert trusted(settings) == [ANOTHER]


def test_a_certificate_that_expires_before_the_switch_is_replaced_at_once(
    settings: Settings, mounted: Path
) -> None:
    now = datetime.now(UTC)
    mount(mounted, x509.leaf(names_of(settings), now - DAY, DAY + 120 * SECOND, OURS), OURS)
    shown = Certificate(settings)
    mount(mounted, new := x509.leaf(names_of(settings), now, DAY, OURS), OURS)
    shown.check(now)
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
    settings: Settings, mounted: Path, caplog: pytest.LogCaptureFixture, wrong: str, why: str
) -> None:
    names = names_of(settings)
    bad = x509.leaf(
        names[: -1 if wrong == "name" else None], NOW - 2 * DAY, DAY if wrong == "age" else 3 * DAY, OURS
    )
    bad = replace(bad, key=ANOTHER.key) if wrong == "key" else bad
    authorities = {"authority": [ANOTHER], "no authority": []}.get(wrong, [OURS])
    mount(mounted, bad, *authorities)
    with pytest.raises(SettingsError, match=why):
        Certificate(settings)

    mount(mounted, good := x509.leaf(names, NOW, DAY, OURS), OURS)
    shown = Certificate(settings)
    caplog.clear()
    mount(mounted, bad, *authorities)
    shown.check(NOW + DAY)
    shown.check(NOW + DAY)
    assert (shows(settings, good), trusted(settings)) == (True, [OURS])
    assert caplog.text.count("cannot be used") == 1
