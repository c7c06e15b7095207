"""The admission policies are in place before the change that they deny. e2e/test_wrong_settings.py evaluates them."""

import re

import pytest

from ha.node.data_annotations import DATA_SITE, DATA_VERSION
from kube_flask.synth.constructs.admission.immutable_settings import DATA_ANNOTATIONS
from kube_flask.synth.settings import RELEASE
from kube_flask.synth.settings.load import load
from kube_flask.synth.settings.releases import UP_TO_0_15, UP_TO_0_16
from synth.tests.platform import Platform

WRONG = (
    *("postgres.nodes=1", "cluster_domain=corp.internal", "tls.mode=require"),
    *(
        "site.name=west",
        "site.first=east",
        "backup.kind=gcs",
        "backup.bucket=acme",
        "backup.passphrase_secret=passphrase",
    ),
    *("postgres.version=18", "storage.size=50Gi", "storage.class_name=fast"),
)


def policies(platform):
    docs = [doc for doc in platform.docs if doc["kind"].startswith("ValidatingAdmissionPolicy")]
    return {(doc["kind"], doc["metadata"]["name"]): doc["spec"] for doc in docs}


@pytest.mark.parametrize(
    "name",
    ["postgres-shrink", "tls-mode", "domain-and-site", "postgres-version", "new-site"],
)
def test_the_default_manifests_guard_the_stateful_set_and_the_config_map(release, name):
    rules = release.one("ValidatingAdmissionPolicy", f"kube-flask-{name}")["spec"]["matchConstraints"]
    assert [rule["resources"] for rule in rules["resourceRules"]] == [["statefulsets"], ["configmaps"]]


def test_the_policy_on_upgrades_overwrites_the_one_that_needs_the_label_resizable(release):
    spec = release.one("ValidatingAdmissionPolicy", "kube-flask-postgres-nodes")["spec"]
    guarded = [name for rule in spec["matchConstraints"]["resourceRules"] for name in rule["resourceNames"]]
    assert guarded == ["postgres", "postgres-reader", "ha", "pgpool"]


@pytest.mark.parametrize(
    ("old", "new", "skips"),
    [
        *((old, RELEASE, True) for old in ("", "0.9.1", "0.15.0")),
        *((old, RELEASE, False) for old in ("0.16.0", RELEASE, "0.100.0", "1.0.0")),
        *(("0.15.0", new, False) for new in ("0.15.0", "0.16.0")),
        ("", "", False),
    ],
)
def test_which_upgrades_skip_a_release(old, new, skips):
    assert bool(re.search(UP_TO_0_15, old) and not re.search(UP_TO_0_16, new)) == skips


def test_argo_cd_applies_the_config_map_first_and_asks_before_it_prunes_the_instances(release):
    def having(key, value):
        found = (doc for doc in release.docs if doc["metadata"].get("annotations", {}).get(key) == value)
        return [f"{doc['kind']}/{doc['metadata']['name']}" for doc in found]

    assert having("argocd.argoproj.io/sync-wave", "-1") == ["ConfigMap/ha"]
    assert having("argocd.argoproj.io/sync-options", "Prune=confirm") == ["StatefulSet/postgres"]


def test_the_policies_read_the_annotations_that_the_agents_may_write(release):
    assert DATA_ANNOTATIONS == (DATA_VERSION, DATA_SITE)
    limits = str(release.one("ValidatingAdmissionPolicy", "kube-flask-agents-pod-status")["spec"])
    assert all(key in limits for key in DATA_ANNOTATIONS)


@pytest.mark.full
def test_no_policy_depends_on_the_setting_that_it_guards(release, tmp_path):
    usual, wrong = policies(release), policies(Platform.written(load(sets=WRONG), tmp_path / "out"))
    assert usual.keys() == wrong.keys()
    # That policy guards `kubectl scale` against the settings, and so contains the number.
    assert [name for (_, name), spec in usual.items() if spec != wrong[_, name]] == [
        "kube-flask-postgres-scale"
    ]
