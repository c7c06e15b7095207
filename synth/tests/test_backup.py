"""What the settings `backup` and `restore` take, and the sentences for what they do not."""

from __future__ import annotations

from pathlib import Path

import pytest

from synth.settings.load import UsageError, load

LINEAGE = "20261218-210405-3f9c"
S3 = "backup: {kind: s3, bucket: acme-db, endpoint: s3.eu-central-1.amazonaws.com}"


def given(folder: Path, text: str) -> Path:
    (folder / "my.yaml").write_text(text)
    return folder / "my.yaml"


def test_without_them_there_are_no_backups() -> None:
    assert load().backup.kind == "none"
    assert load().restore.lineage == ""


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
def test_a_moment_is_a_time_or_a_name(tmp_path: Path, at: str, meant: str) -> None:
    text = f"backup: {{kind: volume}}\nrestore: {{lineage: {LINEAGE}, at: {at}}}"
    assert load(file=given(tmp_path, text)).restore.at == meant
    sets = ["backup.kind=volume", f"restore.lineage={LINEAGE}", f"restore.at={at.strip(chr(39))}"]
    assert load(sets=sets).restore.at == meant


@pytest.mark.parametrize(
    ("text", "says"),
    [
        (f"restore: {{lineage: {LINEAGE}}}", "restore.lineage needs the settings of `backup`"),
        ("restore: {at: before-the-drop}", "restore.at needs restore.lineage, which `ha backups` shows"),
        ("restore: {lineage: mine}", "restore.lineage is 'mine'; write a lineage that `ha backups` shows"),
        (
            "restore: {at: 2026-12-20T14:03:00}",
            "restore.at is 2026-12-20T14:03:00, which is another moment in each",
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
            "restore.at needs restore.lineage, which `ha backups` shows",
        ),
        ("restore: {at: the day before}", "restore.at is 'the day before'; write latest, a time such as"),
        ("backup: {kind: tape}", "backup.kind is 'tape'; write none or volume or s3 or gcs or azure"),
        ("backup: {kind: gcs}", "backup.bucket is missing; kind gcs keeps backups in one"),
        ("backup: {kind: volume, bucket: acme}", "backup.bucket goes with s3, gcs or azure; kind is volume"),
        ("backup: {kind: s3, bucket: acme}", "backup.endpoint is missing; write the server's name"),
        ("backup: {kind: gcs, bucket: acme, region: eu}", "backup.region goes with s3; kind is gcs"),
        (
            "backup: {kind: azure, bucket: acme}",
            "backup.credentials is missing; azure takes no pods for users",
        ),
        ("backup: {credentials: keys}", "backup.credentials goes with s3, gcs or azure; kind is none"),
        (f"{S3[:-1]}, namespace: shop}}", "backup.namespace goes with volume; kind is s3"),
        ("backup: {every_h: 48, full_every_d: 1}", "backup.every_h is 48, longer than full_every_d"),
        ("backup: {lose_at_most_s: 1}", "backup.lose_at_most_s is 1; choose 10 to 3600 seconds"),
    ],
)
def test_what_would_not_work_is_refused_with_a_sentence(tmp_path: Path, text: str, says: str) -> None:
    with pytest.raises(UsageError) as refused:
        load(file=given(tmp_path, text))
    assert str(refused.value).startswith(f"{tmp_path / 'my.yaml'}: {says}")
