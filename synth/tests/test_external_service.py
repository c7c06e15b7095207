"""The Service for clients outside the cluster, and the NetworkPolicy that admits them."""

from __future__ import annotations

import pytest

from kube_flask.synth.settings import Settings, SettingsError
from kube_flask.synth.settings.load import UsageError, load
from kube_flask.synth.settings.monitoring import Monitoring
from kube_flask.synth.settings.network import Network
from kube_flask.synth.settings.patch_rules import patched
from kube_flask.synth.settings.pgpool import Pgpool
from kube_flask.synth.settings.reachability import require_reachable

OFFICE = "203.0.113.0/24"
BALANCED = {"service_type": "LoadBalancer", "source_ranges": (OFFICE,)}


def test_the_default_closes_a_service_that_was_open(release):
    spec = release.one("Service", "pgpool-external")["spec"]
    assert (spec["type"], set(spec)) == ("ClusterIP", {"type", "selector", "ports"})


def test_a_load_balancer_reaches_the_client_ports_of_the_poolers_only():
    from cdk8s import Testing

    from kube_flask.synth.constructs.network_policies import add_network_policies
    from kube_flask.synth.constructs.pgpool import add_pgpool

    pool = Pgpool(**BALANCED, service_annotations={"example.org/internal": True}, load_balancer_class="a.b/c")
    settings, chart = Settings(name="shop", pgpool=pool, network=Network(policies="all")), Testing.chart()
    add_pgpool(chart, settings)
    add_network_policies(chart, settings)
    docs = {
        doc["metadata"]["name"]: doc for doc in chart.to_json() if doc["kind"] in ("Service", "NetworkPolicy")
    }

    service, headless = docs["shop-pgpool-external"], docs["shop-pgpool"]["spec"]
    assert headless["clusterIP"] == "None"
    assert service["metadata"]["annotations"]["example.org/internal"] == "true"
    assert {port["port"] for port in service["spec"].pop("ports")} == {5432, 5433, 6432}
    assert service["spec"] == {
        "type": "LoadBalancer",
        "loadBalancerClass": "a.b/c",
        "loadBalancerSourceRanges": [OFFICE],
        "externalTrafficPolicy": "Local",
        "selector": headless["selector"],
    }
    admitted = [
        (name, [port["port"] for port in rule["ports"]])
        for name, doc in docs.items()
        for rule in doc["spec"].get("ingress", ())
        if {"ipBlock": {"cidr": OFFICE}} in rule["from"]
    ]
    # During a move, the Service's port 5432 leads to port 5434 of the pods. Otherwise nothing listens there.
    assert admitted == [("shop-kube-flask-pgpool", [5432, 5433, 6432, 5434])]


@pytest.mark.parametrize(
    ("sets", "message"),
    [
        (["pgpool.service_type=LoadBalancer"], r"needs pgpool\.source_ranges; .* \[0\.0\.0\.0/0\]"),
        ([f"pgpool.source_ranges={OFFICE}"], "no effect while service_type is ClusterIP"),
        (
            ["pgpool.service_type=NodePort", "pgpool.load_balancer_class=a"],
            "no effect while service_type is Node",
        ),
        (["pgpool.service_type=LoadBalancer", "pgpool.source_ranges=10.0.0.7"], "write 10.0.0.7/32"),
        (["pgpool.service_type=LoadBalancer", "pgpool.source_ranges=office"], "write a CIDR range"),
    ],
)
def test_invalid_settings_are_refused(sets, message):
    with pytest.raises(UsageError, match=message):
        load(sets=sets)


def test_a_patch_cannot_remove_the_source_ranges():
    service = {"kind": "Service", "metadata": {}, "spec": {"loadBalancerSourceRanges": [OFFICE]}}
    with pytest.raises(SettingsError, match=r"use pgpool\.source_ranges"):
        patched(service, "Service/pgpool-external", {"spec": {"loadBalancerSourceRanges": None}})


@pytest.mark.parametrize(
    ("pool", "monitoring", "message", "fix"),
    [
        ({"service_type": "NodePort"}, {}, "clients' CIDR range", {"clients": (OFFICE,)}),
        (BALANCED | {"external_traffic": "Cluster"}, {}, "nodes' CIDR range", {"clients": ("10.0.0.0/8",)}),
        (BALANCED, {"pod_monitor": True}, "network.monitoring", {"monitoring": ("prometheus",)}),
    ],
)
def test_what_the_policies_would_block_is_refused(pool, monitoring, message, fix):
    wanted = Pgpool(**pool), Monitoring(**monitoring)
    with pytest.raises(SettingsError, match=message):
        require_reachable(Network(policies="all", clients=("shop",)), *wanted)
    require_reachable(Network(policies="all", **fix), *wanted)
    require_reachable(Network(), *wanted)
