"""Where a deployment's backups go: the folder in a bucket, the AWS region, and another deployment's volume."""

from __future__ import annotations

import pytest

from ha.base.settings import Secrets
from ha.base.settings import Settings as AgentSettings
from kube_flask.synth.settings.load import UsageError, load
from synth.tests.platform import ha_json

GCS = ["backup.kind=gcs", "backup.bucket=acme-db", "backup.passphrase_secret=passphrase"]
S3 = [
    "backup.kind=s3",
    "backup.bucket=acme-db",
    "backup.passphrase_secret=passphrase",
    "backup.credentials=keys",
]
COPY = ["backup.kind=volume", "backup.namespace=kube-flask"]


@pytest.mark.parametrize(
    ("sets", "path"),
    [
        (GCS, None),
        ([*GCS, "backup.bucket=db.acme.org"], None),
        ([*GCS, "backup.path=kube-flask"], None),
        ([*GCS, "backup.path=prod/db/"], "/prod/db"),
        ([*GCS, "backup.path=/"], "/"),
        ([*GCS, "name=shop"], "/shop-kube-flask"),
        ([*GCS, "name=again", "backup.path=/shop-kube-flask"], "/shop-kube-flask"),
        (["backup.kind=volume", "name=shop"], None),
    ],
)
def test_the_agents_get_a_path_only_if_it_is_not_their_default(sets, path):
    written = ha_json(load(sets=sets))
    assert written["backup"].get("path") == path
    assert AgentSettings.parse(written, Secrets(), "").backup.path == (path or "")


@pytest.mark.parametrize(
    ("sets", "host", "is_ours"),
    [
        (["backup.kind=volume"], "backup.kube-flask", True),
        (["backup.kind=volume", "name=shop"], "shop-backup.kube-flask", True),
        ([*COPY, "namespace=again", "name=shop"], "shop-backup.kube-flask", False),
        ([*COPY, "name=again", "backup.service=backup"], "backup.kube-flask", False),
        ([*COPY, "backup.service=shop-backup"], "shop-backup.kube-flask", False),
    ],
)
def test_a_copy_finds_its_sources_volume_and_does_not_take_it_for_its_own(sets, host, is_ours):
    agents = AgentSettings.parse(ha_json(load(sets=sets)), Secrets(), "")
    assert (agents.backup.host, agents.store_is_ours) == (f"{host}.svc.cluster.local", is_ours)


@pytest.mark.parametrize(
    ("endpoint", "host", "port", "region"),
    [
        ("https://minio.corp:9000/", "minio.corp", 9000, "us-east-1"),
        ("s3-eu-west-1.amazonaws.com", None, 443, "eu-west-1"),
        ("s3.dualstack.ap-southeast-2.amazonaws.com", None, 443, "ap-southeast-2"),
        ("s3-fips.us-gov-west-1.amazonaws.com", None, 443, "us-gov-west-1"),
        ("s3.cn-north-1.amazonaws.com.cn", None, 443, "cn-north-1"),
        ("s3-external-1.amazonaws.com", None, 443, "us-east-1"),
    ],
)
def test_an_endpoint_gives_host_port_and_region(endpoint, host, port, region):
    backup = ha_json(load(sets=[*S3, f"backup.endpoint={endpoint}"]))["backup"]
    assert (backup["host"], backup["port"], backup["region"]) == (host or endpoint, port, region)


@pytest.mark.parametrize(
    ("sets", "message"),
    [
        ([*S3, "backup.endpoint=http://minio:9000"], "the S3 server must serve HTTPS"),
        (
            [*S3, "backup.endpoint=https://minio/acme-db"],
            "write minio, and use backup.bucket and backup.path",
        ),
        ([*S3, "backup.endpoint=minio:70000"], "write a port from 1 to 65535"),
        ([*S3, "backup.endpoint=acme-db.s3.amazonaws.com"], "bucket's name; write s3.amazonaws.com"),
        ([*S3, "backup.endpoint=s3.eu-west-1.amazonaws.com", "backup.region=us-east-1"], "is in eu-west-1"),
        ([*GCS, "backup.bucket=gs://acme-db/prod/db"], "write acme-db, and set backup.path to prod/db"),
        ([*S3, "backup.endpoint=minio", "backup.bucket=db.acme.org"], "refuses an S3 bucket with a dot"),
        ([*GCS, "backup.path=a/../b"], "write a folder"),
        ([*GCS, "backup.path=a//b"], "write a folder"),
        ([*GCS, "backup.path=a\nrepo1-cipher-type=none"], "write a folder"),
        (["backup.kind=volume", "backup.path=db"], "backup.path applies only to s3, gcs or azure"),
        (["backup.kind=volume", "backup.service=shop-backup"], "backup.service requires backup.namespace"),
        ([*COPY, "backup.service=shop"], "write backup or NAME-backup"),
    ],
)
def test_a_location_that_cannot_work_is_refused(sets, message):
    with pytest.raises(UsageError) as refused:
        load(sets=sets)
    assert message in str(refused.value)
