"""Which pods get which TLS files, depending on `tls.secret`, and how the certificate is renewed."""

from __future__ import annotations

import pytest

from kube_flask.synth.constructs.certificates import names, schedule
from kube_flask.synth.settings.load import UsageError, load
from synth.tests.platform import synthesized


@pytest.mark.parametrize(
    ("sets", "secret", "is_made"),
    [(["tls.mode=prefer"], "kube-flask-tls", True), (["tls.mode=require", "tls.secret=own"], "own", False)],
)
def test_where_the_certificate_comes_from(sets: list[str], secret: str, is_made: bool) -> None:
    platform = synthesized("todo.enabled=true", *sets)
    assert ("certificates" in [one["metadata"]["name"] for one in platform.of_kind("CronJob")]) is is_made
    for name, keys in (("pgpool", ["tls.crt", "tls.key", "ca.crt"]), ("todo", ["ca.crt"])):
        mounted = [one["secret"] for one in platform.pod(name).spec["volumes"] if one["name"] == "tls"]
        found = [
            (one["secretName"], one["optional"], [item["key"] for item in one["items"]]) for one in mounted
        ]
        assert found == [(secret, False, keys)]
    assert "sslmode=verify-full" in str(platform.pod("todo").spec)


def test_the_certificate_covers_all_services_and_the_extra_names() -> None:
    named = names(load(sets=["namespace=shop", "tls.names=[db.example.org]"]))
    assert {
        "pgpool",
        "pgpool-rw",
        "pgpool-ro.shop",
        "*.postgres.shop.svc.cluster.local",
        "db.example.org",
        "localhost",
        "127.0.0.1",
    } <= set(named)


@pytest.mark.parametrize(("valid_min", "cron"), [(10, "*/1"), (600, "*/30"), (1200, "43"), (129600, "43")])
def test_the_renewal_schedule_matches_the_validity(valid_min: int, cron: str) -> None:
    assert schedule(valid_min) == f"{cron} * * * *"


@pytest.mark.parametrize(("valid_min", "is_short"), [(179, True), (180, False)])
def test_only_a_short_lived_certificate_needs_permission_to_delete_jobs(
    valid_min: int, is_short: bool
) -> None:
    platform = synthesized(f"tls.valid_min={valid_min}")
    assert ("deletecollection" in str(platform.of_kind("Role"))) is is_short
    assert ("--forget=" in str(platform.of_kind("CronJob"))) is is_short


@pytest.mark.parametrize("wrong", ["tls.mode=disable", "tls.valid_min=5", "tls.names=[10.0.0.0/8]"])
def test_invalid_tls_settings_are_rejected(wrong: str) -> None:
    with pytest.raises(UsageError, match=wrong.partition("=")[0]):
        load(sets=[wrong])


def test_the_extra_names_may_be_ip_addresses() -> None:
    assert names(load(sets=["tls.names=10.0.0.1,2001:db8::1"]))[-2:] == ["10.0.0.1", "2001:db8::1"]


@pytest.mark.parametrize(
    "wrong", ["10.0.0.256", "10.0.0.1:5432", "0.0.0.0", "fe80::1%eth0", "a." * 127 + "b"]
)
def test_a_name_that_no_certificate_can_match_is_rejected(wrong: str) -> None:
    with pytest.raises(UsageError, match="write a host name in lower case or one IP address"):
        load(sets=[f"tls.names={wrong}"])
