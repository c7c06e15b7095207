"""The settings `storage.max_size` and `backup.max_size`, and what they change in the manifests."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from kube_flask.synth.settings import derived_parameters
from kube_flask.synth.settings.load import UsageError, load
from synth.tests.platform import Platform

FIXED = ["name=shop", "backup.kind=volume", "postgres.readers=1"]
GROWING = [*FIXED, "storage.max_size=1Ti", "backup.max_size=2Ti"]


@pytest.mark.parametrize(
    ("sets", "message"),
    [
        (["storage.max_size=9Gi"], r"storage.max_size is 9Gi, less than storage.size \(10Gi\)"),
        (["storage.max_size=100GB"], "storage.max_size is '100GB'; write 100Gi"),
        (["storage.max_size=100"], "a unit is missing"),
        (["storage.max_size=1Ti", "cluster_scoped=false"], "storage.max_size needs an admission policy"),
        ([*FIXED, "backup.max_size=1Gi"], "less than backup.size"),
        ([*FIXED, "backup.max_size=1Ti", "backup.namespace=other"], "own backup volume"),
        (
            [*FIXED, "backup.max_size=1Ti", "cluster_scoped=false"],
            "backup.max_size needs an admission policy",
        ),
    ],
)
def test_an_unusable_ceiling_is_refused(sets: list[str], message: str) -> None:
    with pytest.raises(UsageError, match=message):
        load(sets=sets)


def test_the_ceiling_may_equal_the_size_or_be_cleared() -> None:
    assert [load(sets=[f"storage.max_size={one}"]).storage.largest for one in ("10240Mi", "")] == [
        "10240Mi",
        "10Gi",
    ]


def test_the_usual_wal_follows_the_parameters() -> None:
    template = (Path(__file__).parents[2] / "ha" / "templates" / "kube-flask.conf.j2").read_text()
    assert all(f"\n{name} = '{mb}MB'\n" in template for name, mb in derived_parameters.WAL_MB.items())
    sets = ["storage.size=2Ti", "postgres.parameters.max_wal_size=2GB"]
    assert derived_parameters.usual_wal_mb(load(sets=sets)) == 2048 + 256


@pytest.mark.full
def test_growth_adds_rights_and_policies_and_changes_no_instance(tmp_path: Path) -> None:
    fixed, growing = (Platform.written(load(sets=one), tmp_path / str(len(one))) for one in (FIXED, GROWING))
    for name in ("shop-postgres", "shop-postgres-reader"):
        assert growing.one("StatefulSet", name) == fixed.one("StatefulSet", name)
    assert "volume-growth" not in "".join(fixed.files.values())
    assert "growth.json" not in fixed.one("ConfigMap", "shop-ha")["data"]

    # An apply cannot remove serviceAccountName, so removing backup.max_size must replace it.
    pods = (one.one("StatefulSet", "shop-backup")["spec"]["template"]["spec"] for one in (fixed, growing))
    accounts = [(one["serviceAccountName"], one["automountServiceAccountToken"]) for one in pods]
    assert accounts == [("default", False), ("shop-backup", True)]

    files = growing.one("ConfigMap", "shop-ha")["data"]
    assert files["ha.json"] == fixed.one("ConfigMap", "shop-ha")["data"]["ha.json"]
    assert [one["max_bytes"] >> 40 for one in json.loads(files["growth.json"]).values()] == [1, 2]
    for account, claim in (("postgres", "data-shop-postgres-reader-3"), ("backup", "store-shop-backup-0")):
        rules = growing.one("Role", f"shop-{account}")["rules"]
        assert [
            claim in one["resourceNames"] for one in rules if "persistentvolumeclaims" in one["resources"]
        ] == [True]
        policy = growing.one("ValidatingAdmissionPolicy", f"kube-flask.shop-{account}-volume-growth")
        assert policy["spec"]["matchConditions"][0]["expression"].endswith(f":kube-flask:shop-{account}'")
    job = growing.one("CronJob", "shop-restore-test")["spec"]["jobTemplate"]["spec"]
    scratch = job["template"]["spec"]["volumes"][0]["ephemeral"]["volumeClaimTemplate"]
    assert scratch["spec"]["resources"]["requests"] == {"storage": "1Ti"}
    assert job["activeDeadlineSeconds"] == 3 * 86400
