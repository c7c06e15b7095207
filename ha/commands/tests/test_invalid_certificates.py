"""A certificate or CA that is not valid now is replaced, in the Secret and in the pods."""

from datetime import timedelta

import pytest

from ha.commands.renew_certificate import Issued, Step, next_step
from ha.commands.tests.test_renew_certificate import WANTED, taken
from ha.net import certificate_reload, tls, x509
from ha.tests.certificates import DAY, NOW, OURS, mount, names_of

GOOD, FUTURE, EXPIRED, SKEWED = (
    x509.new_ca(f"ca{number} 1", NOW + offset, 3650 * DAY)
    for number, offset in enumerate((-DAY, 365 * DAY, -3651 * DAY, timedelta(minutes=10)))
)


@pytest.mark.parametrize(
    ("authorities", "step", "kept"),
    [
        ((FUTURE,), Step.BEGIN, []),
        ((EXPIRED, GOOD), Step.SIGN, [GOOD]),
        ((GOOD, FUTURE), Step.RENEW, [GOOD]),
        ((GOOD, EXPIRED), Step.RENEW, [GOOD]),
        ((SKEWED,), Step.NOTHING, [SKEWED]),
    ],
)
def test_an_invalid_ca_is_dropped_and_a_valid_one_is_kept(authorities, step, kept):
    issued = Issued(x509.leaf(WANTED.names, NOW, WANTED.life, authorities[0]).certificate, authorities)
    assert next_step(issued, WANTED, NOW) is step
    new = taken(step, issued, WANTED, NOW)
    assert [
        one for one in authorities if one.certificate in [ca.certificate for ca in new.authorities]
    ] == kept
    assert next_step(new, WANTED, NOW) is Step.NOTHING


def test_a_pod_prefers_a_valid_certificate_to_one_from_the_future(settings, tmp_path, monkeypatch):
    monkeypatch.setattr(tls, "MOUNTED", tmp_path / "mounted")
    valid, future = (x509.leaf(names_of(settings), at, DAY, OURS) for at in (NOW, NOW + 365 * DAY))
    mount(tls.MOUNTED, valid, OURS)
    pod = certificate_reload.Certificate(settings)
    mount(tls.MOUNTED, future, OURS)
    pod.check(NOW)
    assert certificate_reload.files(settings.run)[0] == valid.certificate_pem.encode()
