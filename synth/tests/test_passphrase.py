"""A bucket's passphrase comes from the user, and a volume's is generated."""

import json
import subprocess

import pytest

from kube_flask.synth.settings.load import UsageError, load
from synth.tests.platform import synthesized

GCS = ["backup.kind=gcs", "backup.bucket=acme"]
S3 = ["backup.kind=s3", "backup.bucket=acme", "backup.endpoint=s3.amazonaws.com"]
AZURE = ["backup.kind=azure", "backup.bucket=acme", "backup.credentials=keys"]


def refusal(*sets):
    with pytest.raises(UsageError) as refused:
        load(sets=sets)
    return str(refused.value)


@pytest.mark.parametrize(
    ("sets", "secret"),
    [
        (GCS, "kube-flask-backup"),
        ([*S3, "name=shop"], "shop-kube-flask-backup"),
        ([*AZURE, "secret=a"], "a-backup"),
    ],
)
def test_the_error_has_the_name_and_the_command_that_keep_an_existing_passphrase(sets, secret):
    said = refusal(*sets, "namespace=db")
    assert said.startswith("--set: backup.passphrase_secret is missing")
    assert f"write {secret} instead" in said
    load(sets=[*sets, f"backup.passphrase_secret={secret}"])
    kubectl = f'kubectl() {{ test "$2 $5" = "db {secret}" && printf c2VjcmV0; }}'
    script = f"{kubectl}\n{said[said.index('kubectl') :]}"
    assert subprocess.check_output(["sh", "-c", script], text=True) == "secret\n"


@pytest.mark.parametrize(
    ("sets", "message"),
    [
        (["backup.passphrase_secret=mine"], "applies only to s3, gcs or azure, but kind is volume"),
        ([*GCS, "backup.passphrase_secret=kube-flask"], "which is kube-flask's own"),
        ([*GCS, "backup.passphrase_secret=db-shop", "databases.shop="], "the Secret of the role shop"),
        (
            [*GCS, "backup.passphrase_secret=a", "databases.b=", "roles.b.secret_name=a"],
            "backup.passphrase_secret",
        ),
        ([*GCS, "backup.passphrase=hunter2"], "backup.passphrase_secret"),
    ],
)
def test_a_secret_that_cannot_hold_the_passphrase_is_refused(sets, message):
    assert message in refusal(*sets)


def test_the_users_secret_is_expected_and_never_generated():
    made = synthesized(*GCS, "backup.passphrase_secret=mine")
    generated = json.loads(made.one("ConfigMap", "create-secret")["data"]["logins.json"])
    assert not {"mine", "kube-flask-backup"} & generated.keys()
    assert json.loads(made.one("ConfigMap", "ha")["data"]["objects.json"])["secrets"]["passphrase"] == [
        "mine"
    ]
