"""Backup and TLS settings without an effect, or with a surprising one, get an error or a warning."""

from __future__ import annotations

import pytest

from kube_flask.synth.settings import Backup, SettingsError
from kube_flask.synth.settings.load import load
from kube_flask.synth.settings.warnings.backup import backup_notes

VOLUME = "backup.kind=volume"
S3 = ["backup.kind=s3", "backup.bucket=acme-db", "backup.passphrase_secret=passphrase"]
AWS = [*S3, "backup.endpoint=s3.amazonaws.com"]
IDENTITY = "backup.identity.eks.amazonaws.com/role-arn=arn:aws:iam::111122223333:role/db"
COPY = [VOLUME, "backup.namespace=kube-flask"]
RESTORE = "restore.lineage=20261218-210405-3f9c"


def test_the_model_refuses_a_schedule_without_backups():
    with pytest.raises(SettingsError, match="has no effect"):
        Backup(kind="none", every_h=6)


@pytest.mark.parametrize(
    ("preset", "sets", "ignored"),
    [
        ("kind", ["backup.kind=none"], None),
        ("kind", ["backup.kind=gcs", "backup.bucket=acme-db", "backup.passphrase_secret=passphrase"], None),
        (None, ["backup.kind=none", "backup.keep_d=14"], None),
        (None, [VOLUME, "backup.keep_d=30", "backup.kind=none"], "keep_d"),
        (
            None,
            [
                "backup.kind=gcs",
                "backup.bucket=acme-db",
                "backup.passphrase_secret=passphrase",
                "backup.size=1Ti",
            ],
            "size",
        ),
    ],
)
def test_a_chosen_kind_overrides_the_settings_that_it_does_not_use(preset, sets, ignored):
    said = []
    kind = load(preset, sets=sets, say=said.append).backup.kind
    warning = f"--set: backup.{ignored} has no effect while backup.kind is {kind}"
    assert [line for line in said if "backup." in line] == ([warning] if ignored else [])


@pytest.mark.parametrize(
    ("sets", "note"),
    [
        (["backup.size=20Gi", "storage.size=2Ti"], "backup.size is 20Gi for a database volume of 2Ti"),
        ([VOLUME, RESTORE], "restore.lineage is read from this deployment's own backup volume"),
        ([*COPY, "name=again"], "backup.namespace points at this deployment itself"),
        ([*COPY, "namespace=again", "backup.size=1Ti"], "backup.size has no effect"),
        ([VOLUME, IDENTITY], "backup.identity has no effect on backups"),
        ([*S3, "backup.endpoint=minio:9000"], "backup.credentials is missing"),
        (AWS, "backup.credentials and backup.identity are both missing"),
        ([*AWS, "backup.identity.role=db"], "backup.identity lacks the key eks.amazonaws.com/role-arn"),
        ([*AWS, IDENTITY.replace("role/", "user/")], "backup.identity has 'arn:"),
        (
            ["backup.kind=gcs", "backup.bucket=acme-db", "backup.passphrase_secret=passphrase", IDENTITY],
            "backup.identity lacks the key iam.gke.io/",
        ),
        (["tls.secret=own", "tls.names=db.example.org"], "tls.names has no effect"),
        (["tls.secret=own", "tls.authority=2"], "tls.authority has no effect"),
        (["tls.secret=own", "tls.valid_min=600"], "tls.valid_min has no effect"),
    ],
)
def test_a_doubtful_setting_gets_one_note(sets, note):
    [said] = backup_notes(load(sets=sets))
    assert said.startswith(note)


@pytest.mark.parametrize(
    ("preset", "sets"),
    [
        (None, []),
        ("kind", []),
        ("gke", [VOLUME]),
        ("kind", [*COPY, "namespace=again", "storage.size=2Ti", RESTORE]),
        (None, [*COPY, "name=again", "backup.service=backup"]),
        (None, [*AWS, IDENTITY, "tls.names=db.example.org"]),
    ],
)
def test_sound_settings_get_no_note(preset, sets):
    assert backup_notes(load(preset, sets=sets)) == []


@pytest.mark.parametrize(
    ("change", "restarted"),
    [
        ("backup.every_h=6", []),
        ("backup.full_every_d=2", []),
        ("backup.keep_d=35", []),
        ("backup.test_every_d=0", []),
        (f"{IDENTITY}2", ["postgres"]),
        ("backup.lose_at_most_s=10", ["postgres", "pgpool", "backup"]),
        ("backup.path=other", ["postgres", "pgpool", "backup"]),
    ],
)
def test_a_change_restarts_only_the_pods_that_read_it_at_startup(change, restarted):
    from kube_flask.synth.constructs.agent_config import read_at_start

    old, new = (load(sets=[*AWS, IDENTITY, *more]) for more in ([], [change]))
    components = ("postgres", "pgpool", "backup")
    assert [one for one in components if read_at_start(old, one) != read_at_start(new, one)] == restarted
