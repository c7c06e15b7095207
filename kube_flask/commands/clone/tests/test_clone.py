"""What a clone inherits from its source, and which namespaces may receive one."""

import base64
import json
from dataclasses import replace

import pytest

from ha.backup.s3.read_only_access import clone_passphrase
from kube_flask.base import manifests
from kube_flask.base.shell import StepFailed
from kube_flask.commands.clone.checks import check_source, existing_clone
from kube_flask.commands.clone.derived_settings import clone_settings, shared_secrets
from kube_flask.commands.clone.secret_copies import copy_of, with_clone_passphrase
from kube_flask.commands.uninstall.plan import plan
from kube_flask.installation.installation import PART_OF, Installation
from kube_flask.synth.constructs.backup_config import ha_json_section
from kube_flask.synth.output import write
from kube_flask.synth.settings.load import from_mapping

LINEAGE = "20261218-210405-3f9c"
SOURCE = Installation(("kubectl",), "shop", "test")
CLONE = replace(SOURCE, namespace="staging")
BUCKET = {
    "kind": "s3",
    "bucket": "acme",
    "endpoint": "s3.eu-central-1.amazonaws.com",
    "credentials": "keys",
    "passphrase_secret": "passphrase",
}
PRODUCTION = {
    "backup": BUCKET,
    "databases": {"shop": {}},
    "roles": {"shop": {"namespaces": ["web-production"]}},
    "site": {"name": "site-east", "first": "site-east"},
    "tls": {"secret": "production-certificate"},
    "storage": {"max_size": "100Gi"},
    "monitoring": {"alerts": True, "pod_monitor": True, "dashboard": True, "labels": {"release": "prom"}},
    "pgpool": {
        "service_type": "LoadBalancer",
        "source_ranges": ["10.0.0.0/8"],
        "service_annotations": {"external-dns.alpha.kubernetes.io/hostname": "db.acme.org"},
        "cluster_ip": "10.96.0.54",
    },
    "patches": {
        "CronJob/restore-test": {"metadata": {"labels": {"team": "db"}}},
        "Service/pgpool-rw": {"spec": {"externalIPs": ["203.0.113.7"]}},
    },
}


def settings_of(**values):
    return from_mapping({"namespace": "shop", **values}, lambda line: None)


def live(settings):
    return ha_json_section(settings).get("backup", {})


@pytest.mark.full
def test_a_clone_has_nothing_that_alerts_backs_up_or_takes_its_sources_addresses(tmp_path):
    clone = clone_settings(settings_of(**PRODUCTION), "staging", LINEAGE, "latest")
    objects = [one for name in write(clone, tmp_path, str) for one in manifests.documents_in(tmp_path / name)]
    assert not {one["kind"] for one in objects} & {"PrometheusRule", "PodMonitor"}
    assert not [one for one in objects if one["metadata"]["name"].startswith("restore-test")]
    assert {one["metadata"].get("namespace", "staging") for one in objects} == {"staging"}
    text = json.dumps(objects)
    sources = (
        "db.acme.org",
        "10.96.0.54",
        "203.0.113.7",
        "web-production",
        "production-certificate",
        "site-east",
    )
    assert [name for name in sources if name in text] == []


@pytest.mark.parametrize("values", [{}, {"name": "a"}, {"backup": {"max_size": "1Ti"}}, PRODUCTION])
def test_a_clone_reads_the_repository_of_its_source(values):
    source = settings_of(**values)
    clone = clone_settings(source, "staging", LINEAGE, "2026-12-20T14:03:00.250000+00:00")
    wanted = {"read_only": True, "lineage": LINEAGE, "at": "2026-12-20T14:03:00.250000+00:00"}
    assert live(clone) == live(source) | wanted
    assert (clone.restore.purpose, clone.passphrase_secret) == ("copy", source.passphrase_secret)


def test_only_the_secrets_for_the_backups_and_images_are_copied():
    assert shared_secrets(settings_of(**PRODUCTION)) == ["passphrase", "keys"]
    images = {"registry": "registry.acme.org/db", "pull_secret": "pull"}
    assert shared_secrets(settings_of(images=images)) == ["kube-flask-backup", "pull"]
    metadata = {
        "name": "keys",
        "namespace": "shop",
        "labels": {"a": "b"},
        "ownerReferences": [{}],
        "uid": "1",
    }
    copy = copy_of({"metadata": metadata, "type": "Opaque", "data": {"k": "dg=="}}, CLONE)
    assert set(copy["metadata"]) == {"name", "namespace", "labels", "annotations"}
    assert (copy["metadata"]["labels"], copy["data"]) == (CLONE.labels, {"k": "dg=="})


@pytest.mark.parametrize("stored", ["pässword", "pässword\r\n"])
def test_a_clone_gets_only_the_passphrase_that_the_backup_volume_accepts_for_reading(stored):
    value = base64.b64encode(stored.encode()).decode()
    [(key, derived)] = with_clone_passphrase({"data": {"password": value, "saved": value}})["data"].items()
    assert (key, base64.b64decode(derived).decode()) == ("password", clone_passphrase("pässword"))


def test_a_backup_secret_without_a_passphrase_is_refused():
    with pytest.raises(StepFailed, match="has no key password"):
        with_clone_passphrase({"metadata": {"name": "kube-flask-backup", "namespace": "shop"}})


def test_the_copied_secrets_are_deleted_with_the_clone():
    copy = copy_of({"metadata": {"name": "passphrase", "namespace": "shop"}, "type": "Opaque"}, CLONE)
    assert [secret["metadata"]["name"] for secret in plan(CLONE, [copy]).secrets] == ["passphrase"]


@pytest.mark.parametrize(
    ("deployed", "given", "namespace", "error"),
    [
        ({}, {}, "shop", "is the namespace of the source"),
        ({"backup": {"kind": "none"}}, {}, "staging", "has no backups"),
        ({}, {"namespace": "other"}, "staging", "the settings have another"),
        ({"backup": BUCKET}, {"backup": BUCKET | {"path": "other"}}, "staging", "the settings have another"),
        ({}, {"network": {"policies": "all"}}, "staging", "network policies keep staging"),
    ],
)
def test_a_source_that_cannot_be_cloned_is_refused(deployed, given, namespace, error):
    with pytest.raises(StepFailed, match=error):
        check_source(SOURCE, live(settings_of(**deployed)), settings_of(**given), namespace)


def kubernetes_object(kind, name, part_of="kube-flask", **backup):
    data = {"data": {"ha.json": json.dumps({"backup": backup})}} if name.endswith("ha") else {}
    return {"kind": kind, "metadata": {"name": name, "labels": {PART_OF: part_of}}, **data}


CLAIM = kubernetes_object("PersistentVolumeClaim", "data-postgres-0")
OF_CLONE = kubernetes_object("ConfigMap", "ha", read_only=True, lineage=LINEAGE)


@pytest.mark.parametrize(
    ("objects", "expected"),
    [
        ([], None),
        ([kubernetes_object("StatefulSet", "postgres", "shop-app")], None),
        ([kubernetes_object("ConfigMap", "create-secret")], None),
        ([CLAIM, OF_CLONE], {"read_only": True, "lineage": LINEAGE}),
    ],
)
def test_a_namespace_without_an_installation_or_with_the_clone_is_accepted(objects, expected):
    assert existing_clone(CLONE, objects) == expected


@pytest.mark.parametrize(
    "objects",
    [
        [CLAIM],
        [CLAIM, kubernetes_object("ConfigMap", "ha")],
        [CLAIM, kubernetes_object("ConfigMap", "ha", lineage=LINEAGE)],
        [OF_CLONE, kubernetes_object("ConfigMap", "a-ha", "a-kube-flask")],
    ],
    ids=["left-over volume", "no backups", "restored copy", "another name"],
)
def test_any_other_installation_is_refused(objects):
    with pytest.raises(StepFailed, match="is not this clone"):
        existing_clone(CLONE, objects)
