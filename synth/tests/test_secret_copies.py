"""The setting `roles.NAME.namespaces`: its rights, its warnings and its errors."""

import json

import pytest
from cdk8s import App, Chart

from ha.databases.declared import Declared
from ha.databases.secret_copies import COPY_OF, LOGIN, OWNER
from kube_flask.synth.constructs import agent_config
from kube_flask.synth.constructs.postgres_cluster import PostgresCluster
from kube_flask.synth.constructs.secret_copies import secret_copy_warnings
from kube_flask.synth.settings.load import UsageError, from_mapping

SHOP = {"databases": {"shop": {}}, "roles": {"shop": {"namespaces": ["web", "pg", "web"]}}}


def test_the_right_in_the_applications_namespace_covers_one_secret():
    chart = Chart(App(), "chart", namespace="pg")
    cluster = PostgresCluster(chart, "db", SHOP | {"name": "a"})
    docs = [one.to_json() for one in cluster.api_objects]
    role, binding = [doc for doc in docs if doc["metadata"].get("namespace", "pg") != "pg"]
    assert {(one["metadata"]["namespace"], one["metadata"]["name"]) for one in (role, binding)} == {
        ("web", "pg.a-db-shop")
    }
    assert [(rule["resources"], rule["resourceNames"], rule["verbs"]) for rule in role["rules"]] == [
        (["secrets"], [cluster.secret("shop").name], ["get", "create", "patch"]),
        (["roles"], ["pg.a-db-shop"], ["get"]),
    ]
    assert binding["subjects"] == [{"kind": "ServiceAccount", "name": "a-postgres", "namespace": "pg"}]
    policy, everywhere = [doc for doc in docs if doc["metadata"]["name"] == "pg.a-secret-copies"]
    assert everywhere in [one.to_json() for one in cluster.parts["namespace"]]
    assert list(cluster.parts)[-1] == "secret-copies"
    assert [one.to_json() for one in cluster.parts["secret-copies"]][-2:] == [role, binding]
    assert "system:serviceaccount:pg:a-postgres" in policy["spec"]["matchConditions"][0]["expression"]
    assert "matchResources" not in everywhere["spec"]
    assert [doc["metadata"]["name"] for doc in docs if doc["kind"] in ("Namespace", "Secret")] == ["pg"]
    assert Declared.parse(agent_config.data(cluster.settings)).roles["shop"].namespaces == ("web",)


def test_the_policy_is_always_installed_and_admits_the_agents_annotations(release):
    spec = release.one("ValidatingAdmissionPolicy", "kube-flask-secret-copies")["spec"]
    assert spec["matchConstraints"]["resourceRules"][0]["operations"] == ["CREATE", "UPDATE"]
    assert json.dumps([COPY_OF, LOGIN, OWNER]) in spec["variables"][-1]["expression"]


@pytest.mark.parametrize(
    ("more", "says"),
    [
        ({}, []),
        ({"network": {"policies": "all", "clients": ["web"]}}, []),
        ({"network": {"policies": "all"}}, ["names web, which network.policies: all blocks"]),
        ({"cluster_scoped": False}, ["no admission policy"]),
    ],
)
def test_warnings(more, says):
    lines = secret_copy_warnings(from_mapping(SHOP | {"namespace": "pg"} | more))
    assert all(words in line for words, line in zip(says, lines, strict=True))


@pytest.mark.parametrize(
    ("roles", "says"),
    [
        ({"shop": {"namespaces": ["Web"]}}, "roles.shop.namespaces.* a namespace"),
        ({"shop": {"namespaces": ["kube-system"]}}, "roles.shop.namespaces names kube-system, a system"),
        ({"shop": {"namespaces": ["web", "openshift-config"]}}, "names openshift-config, a system"),
        ({"two": {"twin_of": "shop", "namespaces": ["web"]}}, "roles.two.namespaces is set for a twin"),
        ({"todo": {"namespaces": ["web"]}}, "roles.todo.namespaces .* has no Secret"),
    ],
)
def test_errors(roles, says):
    with pytest.raises(UsageError, match=says):
        PostgresCluster(Chart(App(), "chart"), "db", SHOP | {"roles": roles, "todo": {"enabled": True}})
