"""Node-local poolers, fixed cluster IPs and the extra Service."""

import pytest

from ha.databases.declared import Declared
from kube_flask.synth.constructs.pooler_services import check_extra_service, host_aliases
from kube_flask.synth.settings import Settings
from kube_flask.synth.settings.load import UsageError, load
from kube_flask.synth.settings.value_types import SettingsError

LOCAL = "pgpool.node_local=true"
LINEAGE = "20261218-210405-3f9c"


@pytest.mark.parametrize(
    ("sets", "pods"),
    [
        ([], 3),
        (["postgres.nodes=1"], 1),
        (["pgpool.replicas=4"], 4),
        (["postgres.nodes=5"], 5),
        (["pgpool.replicas=6"], 6),
    ],
)
def test_each_node_local_pooler_can_hold_all_clients(sets, pods):
    said = []
    settings = load(sets=[LOCAL, *sets], say=said.append)
    assert (settings.pgpool.replicas, settings.num_init_children) == (pods, Settings().num_init_children)
    assert settings.max_connections > (pods + 1) * settings.num_init_children
    assert not any("Kubernetes" in line for line in said), "only deploy knows the version"


@pytest.mark.parametrize(
    ("sets", "words"),
    [
        (["cluster_ip=10.96.0.0/16"], "write an IP address"),
        (["cluster_ip=FD00::1"], "write fd00::1"),
        (["cluster_ip=fd00::1%&sslmode"], "write fd00::1"),
        (["cluster_ip=10.96.0.54", "read_only_cluster_ip=10.96.0.54"], "its own address"),
        (["client_grace_s=60"], "without node_local"),
        (["extra_service=db.shop"], "a Service's name"),
    ],
)
def test_invalid_settings_are_refused(sets, words):
    with pytest.raises(UsageError, match=words):
        load(sets=[f"pgpool.{one}" for one in sets])


def test_the_extra_service_replaces_no_other():
    def check(name, host):
        sets = [
            "databases.shop=",
            f"pgpool.extra_service={name}",
            f"move.from=host={host} user=postgres sslmode=prefer",
            "move.secret=old",
        ]
        check_extra_service(load(sets=sets))

    check("old", "old.web")
    check("old-pgpool", "old")
    for name, host in (("pgpool-ro", "old"), ("old", "old"), ("old", "other,old.kube-flask.svc")):
        with pytest.raises(SettingsError, match=name):
            check(name, host)


@pytest.mark.parametrize(
    "address", ["extra_service=old", "cluster_ip=10.96.0.54", "read_only_cluster_ip=10.96.0.55"]
)
def test_a_restore_must_say_whether_it_takes_its_sources_addresses(address):
    sets, said = [f"pgpool.{address}", f"restore.lineage={LINEAGE}", "backup.kind=volume"], []
    with pytest.raises(UsageError, match="a copy must not get"):
        load(sets=sets)
    assert host_aliases(load(sets=[*sets, "restore.purpose=copy"], say=said.append)) == []
    assert any(f"pgpool.{address.partition('=')[0]} will have no effect" in line for line in said)
    assert bool(host_aliases(load(sets=[*sets, "restore.purpose=replacement"]))) == ("_ip" in address)


@pytest.mark.full
def test_a_copy_leaves_its_sources_service_and_addresses_alone():
    from kube_flask import PostgresCluster

    # isort: split
    import cdk8s

    chart = cdk8s.Chart(cdk8s.App(), "shop", namespace="shop")
    pool = {"cluster_ip": "10.96.0.54", "read_only_cluster_ip": "10.96.0.55", "extra_service": "old"}
    settings = {"name": "a", "databases": {"shop": {}}, "pgpool": pool, "restore": {"purpose": "copy"}}
    PostgresCluster(chart, "copy", settings)
    docs = chart.to_json()
    assert "old" not in {one["metadata"]["name"] for one in docs}
    assert "10.96.0.5" not in str(docs)


@pytest.mark.full
def test_the_manifests_and_a_client_of_the_construct():
    from kube_flask import PostgresCluster

    # isort: split
    import cdk8s
    import cdk8s_plus_33 as kplus

    chart = cdk8s.Chart(cdk8s.App(), "shop", namespace="shop")
    pool = {"node_local": True, "client_grace_s": 90, "cluster_ip": "10.96.0.54", "extra_service": "old"}
    database = PostgresCluster(chart, "database", {"name": "a", "databases": {"shop": {}}, "pgpool": pool})
    web = kplus.Deployment(chart, "web", metadata={"name": "web"}, containers=[{"image": "web"}])
    added = {"affinity": database.client_affinity, "hostAliases": database.client_host_aliases}
    for key, value in added.items():
        cdk8s.ApiObject.of(web).add_json_patch(cdk8s.JsonPatch.add(f"/spec/template/spec/{key}", value))
    docs = {(one["kind"], one["metadata"]["name"]): one for one in chart.to_json()}

    services = {name: one["spec"] for (kind, name), one in docs.items() if kind == "Service"}
    local = {name for name, spec in services.items() if spec.get("trafficDistribution") == "PreferSameNode"}
    assert local == {"a-pgpool-rw", "a-pgpool-ro", "old"}
    assert services["a-pgpool-rw"]["ports"].pop()["name"] == "move"
    assert services["a-pgpool-rw"] == services["old"] | {"clusterIP": "10.96.0.54"}
    assert "old.shop.svc.cluster.local" in str(docs["CronJob", "a-certificates"])
    hosts = Declared.parse(docs["ConfigMap", "a-ha"]["data"]).roles["shop"].hosts
    assert hosts.addresses == ((database.host, "10.96.0.54"),)

    pooler, client = (docs["Deployment", name]["spec"]["template"] for name in ("a-pgpool", "web"))
    assert pooler["spec"]["containers"][0]["lifecycle"] == {"preStop": {"sleep": {"seconds": 90}}}
    assert pooler["spec"]["terminationGracePeriodSeconds"] >= 120
    assert {key: client["spec"][key] for key in added} == added
    assert database.host in client["spec"]["hostAliases"][0]["hostnames"]
    [[rule]] = client["spec"]["affinity"]["podAffinity"].values()
    assert (
        rule["podAffinityTerm"]["labelSelector"]["matchLabels"].items()
        <= pooler["metadata"]["labels"].items()
    )
