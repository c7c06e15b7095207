"""Backups in the manifests: consistent across all objects, and absent with `backup.kind: none`."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

import pytest

from ha.backup.repository_config import MOUNTED, PASSPHRASE
from ha.backup.s3 import s3_server_main
from ha.base.settings import Secrets
from ha.base.settings import Settings as AgentSettings
from kube_flask.installation.stateful_sets import follows_data_volumes
from kube_flask.synth.settings.load import load
from synth.tests.platform import Platform, ha_json, synthesized
from synth.tests.test_dist import valid

Docs = list[dict[str, Any]]
LINEAGE = "20261218-210405-3f9c"
S3 = (
    "backup.kind=s3",
    "backup.bucket=acme-db",
    "backup.passphrase_secret=passphrase",
    "backup.endpoint=s3.eu-central-1.amazonaws.com",
)


@pytest.fixture(scope="module")
def volume() -> Docs:
    return synthesized("backup.kind=volume", "backup.size=50Gi").docs


def one(docs: Docs, kind: str, name: str) -> dict[str, Any]:
    (found,) = [doc for doc in docs if (doc["kind"], doc["metadata"]["name"]) == (kind, name)]
    return found


def agents(*sets: str) -> AgentSettings:
    return AgentSettings.parse(ha_json(load(sets=list(sets))), Secrets(), "postgres-0")


def test_manifests_without_backups_do_not_mention_them() -> None:
    release = synthesized("backup.kind=none")
    # The NetworkPolicies and the certificate's names are the same whichever pods exist. The inventory lists the former.
    scripts = release.one("ConfigMap", "create-secret")
    others = [
        doc
        for doc in release.docs
        if doc is not scripts and not re.match("kube-flask-|certificates", doc["metadata"]["name"])
    ]
    # So is the Job's code, which knows the passphrase's name.
    others += [text for name, text in scripts["data"].items() if not name.endswith(".py")]
    assert "backup" not in str(others).replace('"name": "kube-flask-backup"', "")
    assert not release.of_kind("PriorityClass")
    assert agents("backup.kind=none").backup.on is False


@pytest.mark.parametrize("version", ["1.33", "1.37"])
def test_every_object_is_valid(volume: Docs, version: str) -> None:
    for doc in volume:
        valid(json.dumps(doc), version)


def test_the_agents_are_configured_with_the_repository_address(volume: Docs) -> None:
    backup = agents("backup.kind=volume").backup
    service = one(volume, "Service", "backup")
    (port,) = service["spec"]["ports"]
    assert (backup.host, backup.port) == ("backup.kube-flask.svc.cluster.local", port["port"])
    pod = one(volume, "StatefulSet", "backup")["spec"]["template"]
    assert service["spec"]["selector"].items() <= pod["metadata"]["labels"].items()
    (container,) = pod["spec"]["containers"]
    assert (container["command"], container["ports"][0]["containerPort"]) == (["ha", "store"], backup.port)
    assert backup.port == s3_server_main.PORT


def test_instances_and_repository_mount_the_generated_passphrase(volume: Docs) -> None:
    logins = json.loads(one(volume, "ConfigMap", "create-secret")["data"]["logins.json"])
    assert logins["kube-flask-backup"][PASSPHRASE] == "{plain}"
    for name in ("postgres", "backup"):
        pod = one(volume, "StatefulSet", name)["spec"]["template"]["spec"]
        (mount,) = (each for each in pod["containers"][0]["volumeMounts"] if each["name"] == "backup")
        assert Path(mount["mountPath"]) == MOUNTED
        (source,) = next(each for each in pod["volumes"] if each["name"] == "backup")["projected"]["sources"]
        assert source["secret"] == {"name": "kube-flask-backup", "optional": name == "postgres"}


def test_the_backup_volume_is_retained_on_deletion(volume: Docs) -> None:
    spec = one(volume, "StatefulSet", "backup")["spec"]
    assert spec["persistentVolumeClaimRetentionPolicy"]["whenDeleted"] == "Retain"
    assert spec["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"] == "50Gi"


def test_the_restore_test_runs_weekly_on_its_own_volume(volume: Docs) -> None:
    spec = one(volume, "CronJob", "restore-test")["spec"]
    assert spec["schedule"] == "17 3 */7 * *"
    assert spec["jobTemplate"]["spec"]["ttlSecondsAfterFinished"] == 3600
    pod = spec["jobTemplate"]["spec"]["template"]["spec"]
    (scratch,) = (each["ephemeral"] for each in pod["volumes"] if each["name"] == "scratch")
    servers = one(volume, "StatefulSet", "postgres")["spec"]["volumeClaimTemplates"][0]["spec"]
    assert scratch["volumeClaimTemplate"]["spec"]["resources"] == servers["resources"]


def test_only_a_derived_size_is_marked_for_grow(volume: Docs, release: Platform) -> None:
    assert [follows_data_volumes(one(docs, "StatefulSet", "backup")) for docs in (release.docs, volume)] == [
        True,
        False,
    ]


def restore_test_pod(docs: Docs) -> dict[str, Any]:
    return dict(one(docs, "CronJob", "restore-test")["spec"]["jobTemplate"]["spec"]["template"]["spec"])


@pytest.mark.parametrize("preset", ["kind", "single-node"])
def test_dist_has_the_immutable_volume_sizes_of_a_local_cluster(preset: str) -> None:
    local, default = load(preset), load()
    assert (local.storage, local.backup_size) == (default.storage, default.backup_size)


def test_the_restore_test_gives_way_to_every_other_pod(platform: Platform) -> None:
    pod = restore_test_pod(platform.docs)
    own = platform.one("PriorityClass", pod["priorityClassName"])
    assert (own["value"], own["preemptionPolicy"]) == (-1, "Never")
    instance = platform.pod("postgres").container["resources"]
    assert pod["containers"][0]["resources"] == instance | {
        "requests": instance["requests"] | {"cpu": "100m"}
    }


def test_without_cluster_wide_rights_the_restore_test_takes_no_capacity() -> None:
    docs = synthesized("cluster_scoped=false", "postgres.pods.priority_class=databases").docs
    assert "priorityClassName" not in restore_test_pod(docs)
    [container] = restore_test_pod(docs)["containers"]
    assert container["resources"]["requests"] == {"cpu": "0", "memory": "0"}
    assert container["resources"]["limits"]["memory"]
    request = {"name": "MEMORY_REQUEST", "valueFrom": {"resourceFieldRef": {"resource": "requests.memory"}}}
    assert request in container["env"]


def test_the_restore_test_of_a_large_volume_has_more_time(volume: Docs) -> None:
    jobs = (
        one(docs, "CronJob", "restore-test") for docs in (volume, synthesized(*S3, "storage.size=2Ti").docs)
    )
    assert [job["spec"]["jobTemplate"]["spec"]["activeDeadlineSeconds"] // 86400 for job in jobs] == [1, 5]


def test_pooler_pods_do_not_mount_the_backup_secrets(volume: Docs) -> None:
    pod = one(volume, "Deployment", "pgpool")["spec"]["template"]["spec"]
    assert not [each for each in pod["volumes"] if each["name"] == "backup"]


def test_a_restored_copy_uses_the_volume_and_passphrase_of_its_source() -> None:
    sets = (
        "namespace=again",
        "backup.kind=volume",
        "backup.namespace=kube-flask",
        f"restore.lineage={LINEAGE}",
    )
    docs = synthesized(*sets).docs
    assert not [doc for doc in docs if doc["metadata"]["name"] == "backup"]
    assert one(docs, "ValidatingWebhookConfiguration", "again-keeps-data")
    assert json.loads(one(docs, "ConfigMap", "create-secret")["data"]["logins.json"]) == {}
    backup = agents(*sets).backup
    assert (backup.host, backup.lineage, backup.at) == (
        "backup.kube-flask.svc.cluster.local",
        LINEAGE,
        "latest",
    )


def test_s3_credentials_workload_identity_and_a_disabled_restore_test_reach_the_manifests() -> None:
    identity = "backup.identity.eks.amazonaws.com/role-arn=arn:aws:iam::1:role/db"
    docs = synthesized(*S3, "backup.credentials=store-keys", identity, "backup.test_every_d=0").docs
    assert one(docs, "CronJob", "restore-test")["spec"]["suspend"] is True
    account = one(docs, "ServiceAccount", "postgres")
    assert account["metadata"]["annotations"]["eks.amazonaws.com/role-arn"] == "arn:aws:iam::1:role/db"
    pod = one(docs, "StatefulSet", "postgres")["spec"]["template"]["spec"]
    sources = next(each for each in pod["volumes"] if each["name"] == "backup")["projected"]["sources"]
    assert [each["secret"]["name"] for each in sources] == ["passphrase", "store-keys"]
    test = one(docs, "CronJob", "restore-test")["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    assert (test["serviceAccountName"], test["automountServiceAccountToken"]) == ("postgres", False)
    backup = agents(*S3).backup
    assert (backup.region, backup.port, backup.bucket) == ("eu-central-1", 443, "acme-db")


def test_a_non_aws_endpoint_may_have_a_port_and_no_region() -> None:
    backup = agents(
        "backup.kind=s3",
        "backup.bucket=acme-db",
        "backup.passphrase_secret=passphrase",
        "backup.endpoint=minio.corp:9000",
    ).backup
    assert (backup.host, backup.port, backup.region) == ("minio.corp", 9000, "us-east-1")
