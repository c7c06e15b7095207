"""Deleted objects: the certificate Jobs bring their Secrets back, and `ha status` names what is missing."""

import base64
import json
import threading
from itertools import count

import pytest

from ha.commands import missing_objects, renew_certificate
from ha.commands.missing_objects import MissingObjects
from ha.net import tls
from ha.pods.rollout_order import Pods

JOBS = {"tls": "jobs/first", "tls-copy": "jobs/second"}
NEEDED = ("services/pgpool", "statefulsets/postgres", "deployments/pgpool", "configmaps/ha")
SECRETS = ("secrets/main", "secrets/db-shop", "secrets/keys")
EXPECTED = {
    "services": ["pgpool"],
    "config_maps": ["ha", "create-secret"],
    "stateful_sets": ["postgres"],
    "deployments": ["pgpool"],
    "services_of_deployments": ["todo"],
    "marked_secrets": list(JOBS),
    "secrets": {"passwords": ["main"], "role": ["db-shop"], "credentials": ["keys"], "pull": ["pull"]},
    "namespace": "ns",
}


class Cluster(Pods):
    """An API server in memory, with a garbage collector."""

    def __init__(self, folder):
        super().__init__(folder)
        (folder / "namespace").write_text("ns")
        self.expected = folder / "objects.json"
        self.expected.write_text(json.dumps(EXPECTED))
        self.objects, self.uids = {}, count()

    def _answer(self, method, url, body):
        path = url.partition("/ns/")[2]
        if method == "POST":
            path += f"/{body['metadata']['name']}"
            if path in self.objects:
                return 409, {}
            self.add(path)
        if path not in self.objects:
            return 404, {}
        found = self.objects[path]
        if body:
            found["metadata"] |= body.get("metadata", {})
            for key, text in body.get("stringData", {}).items():
                found["data"][key] = base64.b64encode(text.encode()).decode()
        return 200, found

    def add(self, path):
        self.objects.setdefault(
            path, {"metadata": {"uid": next(self.uids), "resourceVersion": "1"}, "data": {}}
        )

    def delete(self, path):
        uid = self.objects.pop(path)["metadata"]["uid"]
        for other, one in list(self.objects.items()):
            if [owner["uid"] for owner in one["metadata"].get("ownerReferences", ())] == [uid]:
                self.delete(other)

    def apply(self):
        """Create what is missing. As in Kubernetes, only a new Job runs."""
        for path in (*NEEDED, *SECRETS, "services/todo", "deployments/todo", "configmaps/create-secret"):
            self.add(path)
        for owner, job in JOBS.items():
            if job not in self.objects:
                self.add(job)
                options = f"--owner={owner} --job={job.removeprefix('jobs/')} --valid-min=600 --authority=1"
                renew_certificate.main(["--secret=tls", "--copy=tls-copy", *options.split(), "pgpool"])

    def data(self):
        return [dict(self.objects[f"secrets/{name}"]["data"]) for name in JOBS]

    def missing(self):
        return [one.partition(" is missing")[0] for one in MissingObjects(self, self.expected).warnings()]


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    cluster = Cluster(tmp_path)
    monkeypatch.setattr(renew_certificate, "KubernetesApi", lambda part_of: cluster)
    monkeypatch.setattr(missing_objects, "WITHIN_S", 60)
    cluster.apply()
    return cluster


@pytest.mark.parametrize(
    ("path", "named"),
    [
        ("secrets/tls", "Secret tls or the ConfigMap that it owns"),
        ("secrets/tls-copy", "Secret tls-copy or the ConfigMap that it owns"),
        ("configmaps/tls", "Secret tls or the ConfigMap that it owns"),
        ("configmaps/ha", "ConfigMap ha"),
        ("services/pgpool", "Service pgpool"),
        ("services/todo", "Service todo"),
        ("configmaps/create-secret", "ConfigMap create-secret"),
        ("statefulsets/postgres", "StatefulSet postgres"),
        ("deployments/pgpool", "Deployment pgpool"),
    ],
)
def test_a_deleted_object_is_named_and_comes_back_with_the_same_certificate(cluster, path, named):
    before = cluster.data()
    for _ in range(2):
        cluster.delete(path)
        assert cluster.missing() == [f"the {named}"]
        assert bool(MissingObjects(cluster, cluster.expected).problems()) is (path in NEEDED or "tls" in path)
        cluster.apply()
        assert (cluster.missing(), cluster.data()) == ([], before)


@pytest.mark.parametrize(
    ("name", "remedy"),
    [
        ("main", "kube-flask restore --secrets"),
        ("db-shop", "kube-flask restore --secrets"),
        ("keys", "create it again"),
    ],
)
def test_a_deleted_secret_is_a_problem_with_a_remedy(cluster, name, remedy):
    cluster.delete(f"secrets/{name}")
    [problem] = MissingObjects(cluster, cluster.expected).problems()
    assert problem.startswith(f"the Secret {name} is missing: ")
    assert remedy in problem


def test_without_both_secrets_a_new_ca_is_created(cluster):
    old, _ = cluster.data()
    for name in JOBS:
        cluster.delete(f"secrets/{name}")
    cluster.apply()
    new, copy = cluster.data()
    assert old["ca.crt"] != new["ca.crt"]
    assert new == copy


def test_a_marker_that_outlived_its_secret_gets_the_new_owner(cluster):
    del cluster.objects["secrets/tls"], cluster.objects["jobs/first"]
    cluster.apply()
    cluster.delete("secrets/tls")
    assert "jobs/first" not in cluster.objects


@pytest.mark.parametrize("path", ["secrets/tls-copy", "configmaps/tls"])
def test_a_users_object_of_the_same_name_is_not_changed(cluster, path):
    cluster.delete(path)
    cluster.add(path)
    cluster.objects[path]["data"] = {"theirs": "eA=="}
    before = json.dumps(cluster.objects[path])
    with pytest.raises(SystemExit, match="not created by this Job"):
        cluster.apply()
    assert json.dumps(cluster.objects[path]) == before


def test_the_service_of_an_application_that_is_not_deployed_is_not_missing(cluster):
    cluster.delete("services/todo")
    cluster.delete("deployments/todo")
    assert cluster.missing() == []


def test_a_missing_secret_of_the_user_is_named(cluster, tmp_path, monkeypatch):
    monkeypatch.setattr(tls, "MOUNTED", tmp_path)
    cluster.expected.write_text('{"own_secret": "own"}')
    assert cluster.missing() == ["the Secret own (tls.secret)"]
    (tmp_path / "tls.crt").touch()
    assert cluster.missing() == []


@pytest.mark.parametrize("status", [403, 500])
def test_a_refusal_is_no_missing_object(cluster, status):
    cluster._answer = lambda *_: (status, {})
    assert cluster.missing() == []


def test_a_silent_api_server_is_no_missing_object(cluster, monkeypatch):
    monkeypatch.setattr(missing_objects, "WITHIN_S", 0.01)
    release = threading.Event()
    cluster._answer = lambda *_: (release.wait(60), (404, {}))[1]
    assert cluster.missing() == []
    release.set()
