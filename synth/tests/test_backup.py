"""Validation of the `backup` and `restore` settings."""

from __future__ import annotations

from pathlib import Path

import pytest

from kube_flask.synth.constructs.backup_config import ha_json_section, keys
from kube_flask.synth.settings.load import UsageError, load
from kube_flask.synth.settings.presets import PRESETS

LINEAGE = "20261218-210405-3f9c"
S3 = "backup: {kind: s3, bucket: acme-db, endpoint: s3.eu-central-1.amazonaws.com}"


def given(folder: Path, text: str) -> Path:
    (folder / "my.yaml").write_text(text)
    return folder / "my.yaml"


@pytest.mark.parametrize("preset", [None, *PRESETS])
def test_backups_go_to_a_volume_by_default(preset: str | None) -> None:
    said: list[str] = []
    assert load(preset, say=said.append).backup.has_own_volume
    assert said == []


@pytest.mark.parametrize(
    ("sets", "sizes"),
    [
        ([], ("20Gi", "")),
        (["storage.size=2Ti"], ("4096Gi", "")),
        (["storage.size=10G"], ("19Gi", "")),
        (["storage.size=100Gi", "storage.max_size=1Ti"], ("200Gi", "2048Gi")),
        (["storage.max_size=1Ti", "backup.max_size=3Ti"], ("20Gi", "3Ti")),
        (["storage.max_size=1Ti", "backup.size=5Ti"], ("5Ti", "")),
        (["storage.max_size=1Ti", "backup.kind=none"], ("20Gi", "")),
        (["storage.max_size=1Ti", "backup.namespace=source"], ("20Gi", "")),
    ],
)
def test_the_backup_volume_is_sized_from_the_data_volumes(sets: list[str], sizes: tuple[str, str]) -> None:
    said: list[str] = []
    settings = load(sets=sets, say=said.append)
    assert (settings.backup_size, settings.backup_max_size) == sizes
    assert [line for line in said if "backup." in line] == []


@pytest.mark.parametrize(
    ("at", "meant"),
    [
        ("latest", "latest"),
        ("before-the-drop", "before-the-drop"),
        ("2026-12-20T14:03:00+01:00", "2026-12-20T14:03:00+01:00"),
        ("2026-12-20T14:03:00Z", "2026-12-20T14:03:00+00:00"),
        ("'2026-12-20 14:03:00.5+01'", "2026-12-20T14:03:00.500000+01:00"),
        ("2026-12-20 14:03:05 UTC", "2026-12-20T14:03:05+00:00"),
        ("1.2.3", "1.2.3"),
    ],
)
def test_a_recovery_target_is_a_timestamp_or_a_name(tmp_path: Path, at: str, meant: str) -> None:
    text = f"backup: {{kind: volume}}\nrestore: {{lineage: {LINEAGE}, at: {at}}}"
    assert load(file=given(tmp_path, text)).restore.at == meant
    sets = ["backup.kind=volume", f"restore.lineage={LINEAGE}", f"restore.at={at.strip(chr(39))}"]
    assert load(sets=sets).restore.at == meant


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (
            "backup: {kind: none}\nrestore: {lineage: current}",
            "restore.lineage requires the `backup` settings",
        ),
        ("backup: {max_size: 15Gi}", "backup.max_size is 15Gi, less than backup.size (20Gi)"),
        (
            "restore: {at: before-the-drop}",
            "restore.at requires restore.lineage, which `kube-flask backups` shows",
        ),
        (
            "restore: {lineage: mine}",
            "restore.lineage is 'mine'; write a lineage that `kube-flask backups` shows",
        ),
        (
            "restore: {at: 2026-12-20T14:03:00}",
            "restore.at is 2026-12-20T14:03:00, which has no time zone",
        ),
        (
            "restore: {at: '2026-12-32'}",
            "restore.at is '2026-12-32'; write a time such as 2026-12-20T14:03:00",
        ),
        ("restore: {at: '15:04'}", "restore.at is '15:04'; write a time such as 2026-12-20T14:03:00"),
        (
            "restore: {at: 20.12.2026 15:04}",
            "restore.at is '20.12.2026 15:04'; write a time such as 2026-12-20T14:03:00",
        ),
        (
            "backup: {kind: volume}\nrestore: {at: 2026-12-20T14:03:00Z}",
            "restore.at requires restore.lineage, which `kube-flask backups` shows",
        ),
        ("restore: {at: the day before}", "restore.at is 'the day before'; write latest, a time such as"),
        ("backup: {kind: tape}", "backup.kind is 'tape'; write none or volume or s3 or gcs or azure"),
        ("backup: {kind: gcs}", "backup.bucket is missing; kind gcs requires it"),
        (
            "backup: {kind: volume, bucket: acme}",
            "backup.bucket applies only to s3, gcs or azure, but kind is volume",
        ),
        ("backup: {kind: s3, bucket: acme}", "backup.endpoint is missing; write the S3 server's host name"),
        (
            "backup: {kind: gcs, bucket: acme, region: eu}",
            "backup.region applies only to s3, but kind is gcs",
        ),
        (
            "backup: {kind: azure, bucket: acme}",
            "backup.credentials is missing; workload identity is not supported for azure",
        ),
        (
            "backup: {credentials: keys}",
            "backup.credentials applies only to s3, gcs or azure, but kind is volume",
        ),
        (f"{S3[:-1]}, namespace: shop}}", "backup.namespace applies only to volume, but kind is s3"),
        (
            "backup: {kind: volume, every_h: 48, full_every_d: 1}",
            "backup.every_h is 48, longer than full_every_d",
        ),
        ("backup: {lose_at_most_s: 1}", "backup.lose_at_most_s is 1; choose 10 to 3600 seconds"),
    ],
)
def test_invalid_backup_settings_are_rejected_with_a_message(tmp_path: Path, text: str, message: str) -> None:
    with pytest.raises(UsageError) as refused:
        load(file=given(tmp_path, text))
    assert str(refused.value).startswith(f"{tmp_path / 'my.yaml'}: {message}")


@pytest.mark.parametrize(("lineage", "restores"), [("current", True), (LINEAGE, True), ("none", False)])
def test_only_a_cluster_that_starts_empty_gets_a_new_passphrase(lineage: str, restores: bool) -> None:
    settings = load(sets=["backup.kind=volume", f"restore.lineage={lineage}"])
    assert ha_json_section(settings)["backup"]["lineage"] == lineage
    assert bool(keys(settings)) is not restores
