"""The check names each difference between two pod templates by its key, and never prints a value."""

import pytest
import yaml

from kube_flask.commands.import_.upgrade_check import (
    changed_data,
    differences,
    require_distinct,
    require_kubernetes,
)
from kube_flask.synth.settings.sources import UsageError

RESTARTED = "{annotations: {kubectl.kubernetes.io/restartedAt: now}}"
A, B = "{name: A, value: hunter2}", "{name: B, value: b}"


@pytest.mark.parametrize(
    ("old", "new", "keys"),
    [
        (f"env: [{A}]", f"env: [{A}]", []),
        (f"env: [{A}, {B}]", f"env: [{B}]", ["t.env.A"]),
        (f"env: [{A}]", "env: [{name: A, value: other}]", ["t.env.A.value"]),
        (f"env: [{A}, {B}]", f"env: [{B}, {A}]", ["t.env"]),
        ("command: [a]", "command: [b]", ["t.command"]),
        ("labels: {a: b}", "{}", ["t.labels.a"]),
        ("volume: {emptyDir: {}}", "volume: {}", ["t.volume.emptyDir"]),
        (RESTARTED, "{}", []),
        ("{}", RESTARTED, ["t.annotations.kubectl.kubernetes.io/restartedAt"]),
    ],
)
def test_differences(old, new, keys):
    assert list(differences(yaml.safe_load(old), yaml.safe_load(new), "t")) == keys


@pytest.mark.parametrize(
    ("key", "variable", "counts"),
    [
        ("password", "OTHER", True),
        ("postgres-password", "POSTGRES_POSTGRES_PASSWORD_FILE", True),
        ("postgres-password", "OTHER", False),
    ],
)
def test_a_new_password_counts_if_the_instances_get_it(key, variable, counts):
    old, new = ({"data": {key: one, "repmgr-password": "same"}} for one in "ab")
    assert changed_data(old, new, {"spec": {"env": [{"name": variable}]}}) == [key] * counts


def test_an_old_cluster_is_refused():
    require_kubernetes("v1.33.0-eks-1")
    with pytest.raises(UsageError, match=r"v1\.32\.9-gke\.1, but"):
        require_kubernetes("v1.32.9-gke.1")


def test_an_object_of_both_charts_is_refused():
    old = {"kind": "Service", "metadata": {"name": "db-pgpool"}}
    own = {
        "kind": "Service",
        "metadata": {"name": "db-pgpool", "labels": {"app.kubernetes.io/part-of": "kube-flask"}},
    }
    require_distinct([old, old, own | {"kind": "Deployment"}])
    with pytest.raises(UsageError, match="Service/db-pgpool"):
        require_distinct([old, own])
