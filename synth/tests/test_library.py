"""PostgresCluster and TodoApp in a user's chart. Synthesis is slow, so most tests share one chart."""

import json
from collections import Counter
from types import MappingProxyType, SimpleNamespace
from urllib.parse import urlencode

import pytest

import kube_flask
from kube_flask.synth.toolchain import prepare

LABELS = {"team": "web", "app.kubernetes.io/part-of": "store", "app.kubernetes.io/name": "store"}
PATCHES = {
    key: {"metadata": {"labels": {"patched": "yes"}}}
    for key in ("Namespace/store", "Deployment/pgpool", "Deployment/todo")
}
DEMO = {"todo": {"enabled": True}, "patches": PATCHES, "monitoring": {"pod_monitor": True}}
OPTIONS = "argocd.argoproj.io/sync-options"
UNSAFE = {"preset": "kind", "timing": {"profile": "bitnami", "allow_unsafe": True}}
SHOP = {
    "name": "shop",
    "databases": {"my_shop": {}},
    "roles": {"report": {"databases": ["my_shop"]}},
    "todo": {"enabled": False},
}


@pytest.fixture(scope="module")
def cdk8s():
    # Imported here because importing cdk8s starts Node.js, which test collection does not need.
    prepare()
    import cdk8s

    return cdk8s


def config_map(cdk8s, chart, name):
    metadata = cdk8s.ApiObjectMetadata(name=name)
    return cdk8s.ApiObject(chart, name, api_version="v1", kind="ConfigMap", metadata=metadata)


@pytest.fixture(scope="module")
def store(cdk8s):
    """A chart with labels, two clusters, the demo application, and objects of its own."""
    chart = cdk8s.Chart(cdk8s.Testing.app(), "store", namespace="store", labels=LABELS)
    config_map(cdk8s, chart, "earlier")
    shop = kube_flask.PostgresCluster(chart, "shop", SHOP)
    demo = kube_flask.PostgresCluster(chart, "demo", DEMO)
    todo = kube_flask.TodoApp(chart, "todo", demo)
    shop.node.add_dependency(config_map(cdk8s, chart, "needed"))
    docs = chart.to_json()
    names = [f"{doc['kind']}/{doc['metadata']['name']}" for doc in docs]
    return SimpleNamespace(chart=chart, shop=shop, demo=demo, todo=todo, docs=docs, names=names)


def test_two_clusters_share_no_object_and_one_namespace_comes_first(store):
    assert [name for name, count in Counter(store.names).items() if count > 1] == []
    assert store.names[0] == "Namespace/store"
    assert store.docs[0]["metadata"]["labels"]["app.kubernetes.io/part-of"].endswith("kube-flask")


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("ConfigMap/needed", "StatefulSet/shop-postgres"),
        ("Role/shop-create-secret", "RoleBinding/shop-create-secret"),
        ("Role/create-secret", "RoleBinding/create-secret"),
        ("ServiceAccount/postgres", "StatefulSet/postgres"),
        ("Deployment/pgpool", "Deployment/todo"),
        ("ValidatingWebhookConfiguration/store-keeps-data", "ValidatingAdmissionPolicy/store-keeps-data"),
    ],
)
def test_objects_come_after_what_they_need(store, before, after):
    assert store.names.index(before) < store.names.index(after)


def test_only_namespaced_objects_have_the_charts_namespace(store):
    for doc in store.docs:
        is_global = doc["kind"] == "Namespace" or doc["apiVersion"].startswith(
            ("admissionregistration", "scheduling")
        )
        assert doc["metadata"].get("namespace") == (None if is_global else "store"), doc["kind"]


def test_the_charts_labels_are_on_every_object_and_in_no_selector(store, release):
    assert all(doc["metadata"]["labels"]["team"] == "web" for doc in store.docs)
    for doc in release.of_kind("StatefulSet") + release.of_kind("Deployment") + release.of_kind("Service"):
        made = store.docs[store.names.index(f"{doc['kind']}/{doc['metadata']['name']}")]
        assert made["spec"]["selector"] == doc["spec"]["selector"]
        assert made["metadata"]["labels"]["app.kubernetes.io/part-of"] == "kube-flask"
        if template := made["spec"].get("template"):
            assert made["spec"]["selector"]["matchLabels"].items() <= template["metadata"]["labels"].items()


def test_each_construct_patches_its_own_objects(store):
    patched = {
        name
        for name, doc in zip(store.names, store.docs, strict=True)
        if "patched" in doc["metadata"]["labels"]
    }
    assert patched == set(PATCHES)


def test_the_monitoring_objects_are_part_of_the_cluster(store):
    assert "PodMonitor/kube-flask" in store.names


def test_a_patch_of_the_disabled_demo_application_is_refused(cdk8s):
    settings = {
        "cluster_scoped": False,
        "todo": {"enabled": False},
        "patches": {"Deployment/todo": PATCHES["Deployment/todo"]},
    }
    with pytest.raises(kube_flask.UsageError, match=r"patches\.Deployment/todo is not an object"):
        kube_flask.PostgresCluster(cdk8s.Testing.chart(), "database", settings)


def test_hosts_and_ports_are_those_of_the_services(store):
    def ports(host):
        *_, service, namespace = host.removesuffix(".svc.cluster.local").split(".")
        assert namespace == "store"
        return {one["port"] for one in store.docs[store.names.index(f"Service/{service}")]["spec"]["ports"]}

    shop = store.shop
    assert (shop.host, shop.read_only_host) == tuple(
        f"{name}.store.svc.cluster.local" for name in ("shop-pgpool-rw", "shop-pgpool-ro")
    )
    assert {shop.port, shop.pooled_port} <= ports(shop.host)
    assert all(shop.port in ports(host) for host in (shop.read_only_host, *shop.instance_hosts))
    assert ports(store.todo.host) == {store.todo.port}


def test_the_client_options_are_those_in_the_secrets(store):
    shop = store.shop
    files = store.docs[store.names.index("ConfigMap/shop-create-secret")]["data"]
    keys = json.loads(files["role-keys.json"])
    assert keys["host"] == shop.host
    assert keys["LIBPQ_URL"].endswith(f"?{urlencode(shop.libpq_options)}&sslmode=require")
    assert f"?{urlencode(shop.jdbc_options)}&" in keys["JDBC_URL"]
    assert shop.client_sysctls["net.ipv4.tcp_keepalive_time"] == shop.libpq_options["keepalives_idle"]


def test_each_role_has_the_secret_that_the_job_creates(store):
    assert store.shop.roles == ("my_shop", "report")
    assert store.shop.secret("my_shop").name == "shop-db-my-shop"
    assert store.shop.secret("my_shop") is store.shop.secret("my_shop")
    created = store.docs[store.names.index("ConfigMap/shop-create-secret")]["data"]["logins.json"]
    assert all(f'"{store.shop.secret(role).name}"' in created for role in store.shop.roles)


def test_a_role_without_a_secret_is_refused(store):
    with pytest.raises(kube_flask.UsageError, match=r"'shop' has no Secret.*: my_shop, report"):
        store.shop.secret("shop")


def test_a_second_cluster_with_the_same_name_is_refused(store):
    with pytest.raises(kube_flask.UsageError, match="name is 'shop', as for store/shop"):
        kube_flask.PostgresCluster(store.chart, "again", {"name": "shop"})
    assert store.chart.node.try_find_child("again") is None


def test_the_demo_application_needs_its_database_and_namespace(store, cdk8s):
    with pytest.raises(kube_flask.UsageError, match=r"todo\.enabled is false"):
        kube_flask.TodoApp(store.chart, "refused", store.shop)
    with pytest.raises(kube_flask.UsageError, match="the chart's namespace is 'other'"):
        kube_flask.TodoApp(cdk8s.Chart(cdk8s.Testing.app(), "other", namespace="other"), "todo", store.demo)


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        (UNSAFE, "must not be written to dist"),
        ({"postgres": {"packages": ["postgresql-17-pgvector"]}}, r"postgres\.packages"),
    ],
)
def test_what_synth_refuses_to_write_is_refused(cdk8s, settings, message):
    with pytest.raises(kube_flask.UsageError, match=message):
        kube_flask.PostgresCluster(cdk8s.Chart(cdk8s.App(outdir="dist"), "chart"), "database", settings)


def test_a_cluster_alone_uses_the_users_namespace_object_and_has_no_demo_application(cdk8s):
    chart = cdk8s.Chart(cdk8s.Testing.app(), "store", namespace="store")
    metadata = cdk8s.ApiObjectMetadata(
        name="store", labels={"team": "web"}, annotations={OPTIONS: "Validate=false"}
    )
    own = cdk8s.ApiObject(chart, "own", api_version="v1", kind="Namespace", metadata=metadata)
    cluster = kube_flask.PostgresCluster(chart, "database")
    assert [one for one in cluster.api_objects if one.kind == "Namespace"] == [own]
    assert [one.name for one in cluster.api_objects if one.kind == "Deployment"] == ["pgpool"]
    merged = own.to_json()["metadata"]
    assert merged["labels"]["team"] == "web"
    assert merged["annotations"]["kustomize.toolkit.fluxcd.io/prune"] == "disabled"
    assert merged["annotations"][OPTIONS] == "Prune=false,Delete=false,Validate=false"


def test_an_object_too_large_for_client_side_apply_gives_synths_warning(cdk8s, capsys):
    settings = {"cluster_scoped": False, "databases": {f"tenant_{number}": {} for number in range(900)}}
    kube_flask.PostgresCluster(cdk8s.Testing.chart(), "database", settings)
    assert capsys.readouterr().err.count("add --server-side") == 1


def test_a_chart_without_a_namespace_and_a_twin_in_another_chart_give_warnings(cdk8s, capsys, monkeypatch):
    # Neither warning depends on the objects, which take seconds to build.
    monkeypatch.setattr("kube_flask.synth.constructs.postgres_cluster.PARTS", {"namespace": lambda *_: None})
    app = cdk8s.Testing.app()

    def warnings(name, namespace, settings):
        cluster = kube_flask.PostgresCluster(cdk8s.Chart(app, name, namespace=namespace), "db", settings)
        at_first = capsys.readouterr().err
        cluster.secret("shop")
        return at_first, capsys.readouterr().err

    shop = MappingProxyType({"databases": {"shop": {}}})
    assert warnings("one", "web", shop) == warnings("named", "web", shop | {"name": "a"}) == ("", "")
    assert "as for one/db in the same namespace" in warnings("twin", "web", shop)[0]
    for said, is_default in (
        (warnings("b", None, shop), True),
        (warnings("c", None, shop | {"namespace": "c"}), False),
    ):
        assert ["the chart has no namespace" in one for one in said] == [is_default, not is_default]
