"""The settings `password_from`, `secret_name` and `secret_keys` of a role: rights, keys and errors."""

import json

import pytest
from cdk8s import App, Chart

from ha.commands.secret_job.create_secret import wanted_secrets
from ha.databases.declared import Declared
from kube_flask.base.shell import StepFailed
from kube_flask.commands.rotate.rotate_passwords import login_pair
from kube_flask.installation.role_keys import roles_with_all_keys
from kube_flask.synth.constructs import role_secrets
from kube_flask.synth.constructs.postgres_cluster import PostgresCluster
from kube_flask.synth.settings.load import UsageError, from_mapping

SHOP = {"password_from": {"secret": "old", "key": "pw"}, "secret_name": "second", "namespaces": ["web"]}
EXTRA = {"username": "user", "connection": "uri"}
ROLES = {"shop": SHOP, "blog": {"secret_keys": EXTRA}, "blog_2": {"twin_of": "blog"}}
WANTED = {"databases": {"shop": {}, "blog": {}}, "roles": ROLES}


@pytest.fixture(scope="module")
def docs():
    cluster = PostgresCluster(Chart(App(), "chart", namespace="pg"), "db", WANTED)
    return [one.to_json() for one in cluster.api_objects]


def data(docs, name):
    return next(doc["data"] for doc in docs if (doc["kind"], doc["metadata"]["name"]) == ("ConfigMap", name))


def test_only_the_instances_get_rights_and_they_cannot_write_the_source(docs):
    rights = {
        (doc["metadata"]["namespace"], doc["metadata"]["name"], name, *rule["verbs"])
        for doc in docs
        for rule in doc.get("rules", ())
        for name in {"old", "second"}.intersection(rule.get("resourceNames", ()))
    }
    write = "pg.second", "second", "get", "create", "patch"
    assert rights == {("pg", "pg.db-shop", "old", "get"), ("pg", *write), ("web", *write)}


def test_no_pod_or_status_check_needs_either_secret(docs):
    needing = [doc for doc in docs if doc["kind"] in ("StatefulSet", "Deployment", "Job", "CronJob")]
    text = json.dumps(needing) + data(docs, "ha")["objects.json"]
    assert '"db-shop"' in text
    assert '"old"' not in text
    assert '"second"' not in text


def test_the_job_and_the_agents_agree_on_the_keys_and_no_password_is_generated_for_a_source(docs):
    job, roles = data(docs, "create-secret"), Declared.parse(data(docs, "ha")).roles
    made = wanted_secrets(json.loads(job["logins.json"]), json.loads(job["role-keys.json"]))
    assert (made["db-shop"], roles["shop"].password_from, roles["shop"].secret_name) == (
        {},
        ("old", "pw"),
        "second",
    )
    assert (made["db-blog"], made["db-blog-2"]) == (roles["blog"].keys, roles["blog_2"].keys)
    assert (made["db-blog-2"]["username"], made["db-blog"]["connection"]) == (
        "blog_2",
        made["db-blog"]["uri"],
    )
    [policy] = [
        doc for doc in docs if "variables" in doc.get("spec", {}) and "copies" in doc["metadata"]["name"]
    ]
    assert '"username"' in policy["spec"]["variables"][-1]["expression"]


def test_rotate_writes_every_key_of_a_roles_secret():
    roles = {"blog": {"secret_keys": {"dsn": "libpq-uri"}}, "blog_2": {"twin_of": "blog"}}
    settings = from_mapping({"databases": {"blog": {}}, "roles": roles})
    declared, made = role_secrets.databases_json(settings), role_secrets.secrets(settings)
    for login in login_pair(roles_with_all_keys(declared), "blog"):
        assert login.keys == {
            key: text.replace("pgpool-rw.", "pgpool.") for key, text in made[login.secret].items()
        }
        assert {"LIBPQ_URL", "dsn"} <= login.keys.keys()


def test_rotate_writes_the_extra_keys_and_refuses_a_password_from_another_secret(docs):
    roles = roles_with_all_keys(json.loads(data(docs, "ha")["databases.json"]))
    assert [login.keys["username"] for login in login_pair(roles, "blog")] == ["blog", "blog_2"]
    with pytest.raises(StepFailed, match="takes its password from the Secret old"):
        login_pair(roles, "shop")


def test_a_restored_copy_uses_neither_secret():
    backup = {"kind": "volume"}
    wanted = WANTED | {"backup": backup, "roles": {"shop": SHOP | {"namespaces": []}}}
    restore = {"lineage": "20261218-210405-3f9c"}
    with pytest.raises(UsageError, match=r"restore\.purpose is needed.*roles\.shop\.secret_name"):
        from_mapping(wanted | {"restore": restore})
    declared = role_secrets.databases_json(from_mapping(wanted | {"restore": restore | {"purpose": "copy"}}))
    assert not {"password_from", "secret_name"} & declared["roles"]["shop"].keys()


@pytest.mark.parametrize(
    ("roles", "says"),
    [
        (
            {"shop": {"password_from": {"secret": "kube-flask"}}},
            "secret is kube-flask, which is kube-flask's own",
        ),
        ({"shop": {"password_from": {"secret": "db-blog"}}}, "the Secret of the role blog"),
        ({"shop": {"password_from": {"key": "pw"}}}, "password_from.secret is missing"),
        ({"shop": {"secret_name": "kube-flask-tls"}}, "kube-flask's own"),
        ({"shop": {"secret_name": "db-shop-current"}}, "the Secret of the role shop"),
        ({"shop": {"secret_name": "a"}, "blog": {"secret_name": "a"}}, "like that of the role shop"),
        ({"shop": {"secret_name": "A'"}}, "the name of a Secret"),
        ({"shop": {"secret_keys": {"a'": "user"}}}, "a Secret's key"),
        ({"shop": {"secret_keys": {"host": "ro-host"}}}, "host is a key that kube-flask writes itself"),
        ({"shop": {"secret_keys": {"name": "database"}}}, "is database; write the key to repeat: user,"),
        ({"two": {"twin_of": "shop", "secret_name": "a"}}, "secret_name is set for a twin"),
        ({"todo": {"secret_name": "a"}}, "roles.todo is a role of kube-flask's own"),
    ],
)
def test_errors(roles, says):
    with pytest.raises(UsageError, match=says):
        role_secrets.check_extra_keys(from_mapping(WANTED | {"roles": roles, "todo": {"enabled": True}}))
