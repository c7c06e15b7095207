"""`password_from` and `secret_name`, against a fake API server that stores whole Secrets."""

from __future__ import annotations

import base64
from dataclasses import replace

import pytest

from ha.base.settings import Secrets
from ha.databases.declared import Role
from ha.databases.role_secrets import RoleSecrets
from ha.databases.secret_copies import AGAIN_S, OtherNamespaces, SecretCopies
from ha.databases.tests.test_role_secrets import KEYS, ODD, stored
from ha.net import tls
from ha.net.kubernetes import PART_OF, ApiError

SHOP = Role("db-shop", KEYS, password_from=("chart", "password"))


def encoded(values):
    return {key: base64.b64encode(text.encode()).decode() for key, text in values.items()}


class Cluster(OtherNamespaces):
    """The Secrets of the namespace `pg`, and the primary's agent."""

    own = "pg"

    def __init__(self):
        self.secrets = {"db-shop": {"metadata": {"labels": {PART_OF: "kube-flask"}}}}
        self.roles, self.written, self.now = {"shop": SHOP}, [], 0.0
        self.put("chart", password=ODD)
        self.start()

    def start(self):
        self.agent, self.copies = RoleSecrets(self, Secrets()), SecretCopies(self, self, lambda: self.now)
        self.copies.owner = lambda: "ours"

    def _namespace(self):
        return self.own

    def _call(self, method, what, body=None, api="api"):
        name = what.rpartition("/")[2]
        if name not in self.secrets:
            raise ApiError(f"{name} not found", answered=True, status=404)
        if body:
            self.written.append(name)
            self.secrets[name].setdefault("data", {}).update(encoded(body["stringData"]))
        return self.secrets[name]

    def request(self, path, applied=None):
        if "/roles/" in path:
            return {"apiVersion": "rbac/v1", "kind": "Role", "metadata": {"name": "pg.chart", "uid": "7"}}
        if applied:
            self.written.append(name := applied["metadata"]["name"])
            self.secrets[name] = applied | {"metadata": applied["metadata"] | {"resourceVersion": "1"}}
        return self._call("GET", path.partition("?")[0])

    def put(self, name, **values):
        self.secrets[name] = {"metadata": {}, "data": encoded(values)}

    def refresh(self):
        """Run the agent once, and return the role's password and the warnings."""
        self.now += AGAIN_S
        self.agent.refresh(self.roles, update_keys=True)
        self.copies.refresh(self.roles, self.agent.values)
        warnings = *self.agent.problems.lines, *self.copies.problems.lines
        return self.agent.passwords(self.roles).get("shop"), " ".join(warnings)


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    monkeypatch.setattr(tls, "MOUNTED", tmp_path)
    return Cluster()


def test_the_roles_secret_follows_the_source_with_one_write_for_each_change(cluster):
    assert cluster.refresh() == cluster.refresh() == (ODD, "")
    assert cluster.secret("db-shop")[0] == stored(ODD)
    cluster.put("chart", password="new\n")
    assert cluster.refresh() == cluster.refresh() == ("new", "")
    assert (cluster.secret("db-shop")[0], cluster.written) == (stored("new"), ["db-shop"] * 2)


@pytest.mark.parametrize("source", [None, {"other": "x"}, {"password": ""}, {"password": "a\nb"}])
def test_the_password_outlasts_its_source_and_a_restart(cluster, source):
    cluster.refresh()
    del cluster.secrets["chart"]
    if source:
        cluster.put("chart", **source)
    cluster.start()
    password, warning = cluster.refresh()
    assert password == ODD
    assert "chart" in warning
    assert warning.endswith("the password in db-shop stays")
    cluster.roles["shop"] = replace(SHOP, password_from=None)
    assert cluster.refresh() == (ODD, "")


def test_a_source_that_appears_later_gives_the_first_password(cluster):
    del cluster.secrets["chart"]
    assert cluster.refresh() == (None, "role shop: password_from: chart not found; it has no password yet")
    cluster.put("chart", password="late")
    assert cluster.refresh() == ("late", "")


def test_only_the_primary_follows_and_only_into_the_platforms_secret(cluster):
    cluster.agent.refresh(cluster.roles)
    cluster.put("db-shop", password="mine")
    password, warning = cluster.refresh()
    assert (password, cluster.written) == ("mine", [])
    assert "did not create the Secret db-shop" in warning


def test_the_second_name_is_taken_once_the_chart_has_deleted_its_secret(cluster):
    cluster.roles["shop"] = replace(SHOP, secret_name="chart")
    assert cluster.refresh() == cluster.refresh() == (ODD, "")
    assert "chart" not in cluster.written
    del cluster.secrets["chart"]
    cluster.refresh()
    assert (cluster.secret("chart")[0], cluster.refresh()) == (stored(ODD), (ODD, ""))
    cluster.change_secret("db-shop", {"password": "changed"})
    assert cluster.refresh() == ("changed", "")
    assert cluster.secret("chart")[0] == stored("changed")


def test_a_secret_of_the_second_name_with_another_password_is_reported(cluster):
    cluster.roles["shop"] = replace(SHOP, secret_name="taken")
    cluster.put("taken", password="theirs")
    assert "another Secret named taken is there, with another password" in cluster.refresh()[1]
    assert cluster.written == ["db-shop"]
