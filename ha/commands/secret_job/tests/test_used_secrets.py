"""The create-secret Job generates a Secret once, and never again for data that was used with it."""

import base64
from argparse import Namespace

import pytest

from ha.commands.secret_job import create_secret, used_secrets
from ha.commands.secret_job.used_secrets import ANNOTATION

DATA, STORE = "persistentvolumeclaims/data-postgres-0", "persistentvolumeclaims/store-backup-0"
OTHERS = {name: {"user": name, "password": "{plain}"} for name in ("main-backup", "db-shop")}


class Cluster:
    """An API server in memory, with two new claims."""

    def __init__(self):
        self.objects = {path: {"metadata": {}, "status": {"phase": "Bound"}} for path in (DATA, STORE)}
        self.failing = ""

    def send(self, method, path, body=None):
        path = path.partition("/ns/")[2]
        if path == self.failing:
            return 500, {}
        if method == "POST":
            data = {key: base64.b64encode(text.encode()) for key, text in body["stringData"].items()}
            self.objects[f"{path}/{body['metadata']['name']}"] = {"data": data}
            return 201, {}
        if method == "PATCH":
            self.objects[path]["metadata"] |= body["metadata"]
        return (200, self.objects[path]) if path in self.objects else (404, {})

    def run(self, others=OTHERS):
        claims = ["data-postgres-0=postgres-0", "store-backup-0=backup-0"]
        args = Namespace(namespace="ns", secret="main", keys=["token"], later=[], part_of="x", claim=claims)
        create_secret.run(self, args, others)

    def secrets(self):
        return {path.removeprefix("secrets/") for path in self.objects if path.startswith("secrets/")}


@pytest.fixture
def cluster():
    return Cluster()


@pytest.mark.parametrize("name", ["main", "main-backup"])
def test_a_deleted_secret_is_not_generated_again_and_blocks_no_other(cluster, name):
    cluster.run()
    saved = cluster.objects.pop(f"secrets/{name}")
    more = OTHERS | {"db-new": {"user": "new", "password": "{plain}"}}
    for _ in range(2):
        with pytest.raises(SystemExit, match=f"^secret ns/{name} is missing, and is not generated again"):
            cluster.run(more)
    assert cluster.secrets() == {"main", *more} - {name}
    cluster.objects[f"secrets/{name}"] = saved
    cluster.run(more)


def test_new_values_are_generated_once_the_user_allows_it_or_the_data_is_gone(cluster):
    cluster.run()
    del cluster.objects["secrets/main-backup"]
    with pytest.raises(SystemExit, match=f"annotate pvc data-postgres-0 store-backup-0 {ANNOTATION}-"):
        cluster.run()
    for path in (DATA, STORE):
        cluster.objects[path]["metadata"]["annotations"] = {}
    cluster.run()
    assert "main-backup" in cluster.secrets()


def test_a_dropped_role_can_be_declared_again(cluster):
    cluster.run()
    del cluster.objects["secrets/db-shop"]
    cluster.run()
    assert "db-shop" in cluster.secrets()


def test_the_passphrase_stays_recorded_without_the_setting(cluster):
    cluster.run()
    cluster.run({})
    recorded = [cluster.objects[path]["metadata"]["annotations"][ANNOTATION] for path in (DATA, STORE)]
    assert recorded == ["main,main-backup", "main-backup"]


def test_the_passphrase_exists_before_any_pod_can_start(cluster):
    cluster.run(dict(reversed(OTHERS.items())))
    created = [path for path in cluster.objects if path.startswith("secrets/")]
    assert created == ["secrets/main-backup", "secrets/main", "secrets/db-shop"]


def test_an_unreadable_claim_does_not_pass_for_a_new_one(cluster):
    cluster.failing = DATA
    with pytest.raises(SystemExit, match="returned 500"):
        cluster.run()
    assert not cluster.secrets()


def test_the_job_waits_for_the_first_claim_but_not_for_ever(cluster, monkeypatch, capsys):
    claim = cluster.objects.pop(DATA)
    monkeypatch.setattr(used_secrets.time, "sleep", lambda _: None)
    cluster.run()
    assert "no volume claim exists yet" in capsys.readouterr().out
    monkeypatch.setattr(used_secrets.time, "sleep", lambda _: cluster.objects.update({DATA: claim}))
    cluster.run()
    assert claim["metadata"]["annotations"] == {ANNOTATION: "main,main-backup"}


def test_a_cluster_that_denies_changes_to_claims_does_not_fail_the_job(cluster, capsys):
    call = cluster.send
    for status in used_secrets.REFUSED:
        cluster.send = lambda method, *rest, no=status: (no, {}) if method == "PATCH" else call(method, *rest)
        cluster.run()
        assert "may generate a deleted Secret again" in capsys.readouterr().out
    cluster.send = lambda method, *rest: (500, {}) if method == "PATCH" else call(method, *rest)
    with pytest.raises(SystemExit, match="returned 500"):
        cluster.run()
