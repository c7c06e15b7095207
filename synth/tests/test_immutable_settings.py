"""The admission policies are in place before the change that they deny. e2e/test_wrong_settings.py evaluates them."""

import pytest

from synth.settings.load import load
from synth.tests.platform import Platform

WRONG = (
    *("postgres.nodes=1", "cluster_domain=corp.internal", "tls.mode=require"),
    *("site.name=west", "site.first=east", "backup.kind=gcs", "backup.bucket=acme"),
)


def policies(platform):
    docs = [doc for doc in platform.docs if doc["kind"].startswith("ValidatingAdmissionPolicy")]
    return {(doc["kind"], doc["metadata"]["name"]): doc["spec"] for doc in docs}


@pytest.mark.parametrize("name", ["postgres-nodes", "postgres-shrink", "tls-mode", "domain-and-site"])
def test_the_default_manifests_guard_the_stateful_set_and_the_config_map(release, name):
    rules = release.one("ValidatingAdmissionPolicy", f"kube-flask-{name}")["spec"]["matchConstraints"]
    assert [rule["resources"] for rule in rules["resourceRules"]] == [["statefulsets"], ["configmaps"]]


@pytest.mark.full
def test_no_policy_depends_on_the_setting_that_it_guards(release, tmp_path):
    usual, wrong = policies(release), policies(Platform.written(load(sets=WRONG), tmp_path / "out"))
    assert usual.keys() == wrong.keys()
    # That policy guards `kubectl scale` against the settings, and so contains the number.
    assert [name for (_, name), spec in usual.items() if spec != wrong[_, name]] == [
        "kube-flask-postgres-scale"
    ]
