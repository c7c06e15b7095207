"""What `deploy` says about node-local poolers and fixed cluster IPs."""

from copy import deepcopy
from dataclasses import replace

import pytest

from kube_flask.commands.deploy.objects import Key, by_key
from kube_flask.commands.deploy.preflight import problems, suggestions
from kube_flask.commands.deploy.tests.test_preflight import GOOD, WANTED, node
from kube_flask.installation.service_proxy import ServiceProxy, recognize
from kube_flask.synth.settings.load import load

LOCAL = "pgpool.node_local=true"
KUBE_PROXY = "kube-proxy registry.k8s.io/kube-proxy:v1.34.3\n"


@pytest.mark.parametrize(
    ("sets", "minor", "nodes", "words", "is_note"),
    [
        ([], 34, 4, "node_local: true, replicas: 4", True),
        ([], 33, 3, "", None),
        ([], 34, 30, "", None),
        (["postgres.nodes=1"], 34, 3, "", None),
        ([LOCAL], 34, 3, "", None),
        ([LOCAL], 33, 3, "upgrade the cluster", False),
        ([LOCAL], 34, 4, "pgpool.replicas to 4", True),
        ([LOCAL], 34, 30, "pod affinity", True),
        ([LOCAL, "pgpool.replicas=4"], 34, 3, "lower pgpool.replicas", True),
    ],
)
def test_node_local_is_suggested_and_checked(sets, minor, nodes, words, is_note):
    every = [*[node()] * nodes, node(key="control-plane", effect="NoSchedule")]
    facts, settings = (
        replace(GOOD, version=f"v1.{minor}.0", nodes=every, proxy=recognize(KUBE_PROXY)),
        load(sets=sets),
    )
    found = [*problems(facts, settings, WANTED, "kubectl"), *suggestions(facts, settings)]
    assert [(words in one.remedy, one.is_note) for one in found] == ([(True, is_note)] if words else [])


@pytest.mark.parametrize(
    ("address", "remedies"), [("10.96.0.54", []), ("10.96.0.55", ["set pgpool.cluster_ip to 10.96.0.54"])]
)
def test_an_existing_service_keeps_its_address(address, remedies):
    live = by_key(deepcopy(WANTED))
    live[Key("Service", "pgpool-rw", "kube-flask")]["spec"]["clusterIP"] = "10.96.0.54"
    found = problems(replace(GOOD, live=live), load(sets=[f"pgpool.cluster_ip={address}"]), WANTED, "kubectl")
    assert [one.remedy for one in found if not one.is_note] == remedies


@pytest.mark.parametrize(("sets", "said"), [([], []), ([LOCAL], ["only 3 of 13 nodes get a pooler pod"])])
def test_the_applications_nodes_count_when_the_poolers_have_their_own(sets, said):
    facts = replace(
        GOOD,
        version="v1.34.0",
        proxy=recognize(KUBE_PROXY),
        nodes=[*[node({"pool": "db"})] * 3, *[node()] * 10],
    )
    settings = load(sets=["pgpool.pods.node_selector.pool=db", *sets])
    found = [*problems(facts, settings, WANTED, "kubectl"), *suggestions(facts, settings)]
    assert [one.what for one in found] == said
    assert not any("replicas" in one.remedy for one in found)


@pytest.mark.parametrize(
    ("listed", "proxy"),
    [
        (f"aws-node cni:v1.20\n{KUBE_PROXY}", ServiceProxy("kube-proxy 1.34", True)),
        (
            "kube-proxy-gke-a gke.gcr.io/kube-proxy-amd64:v1.35.1-gke.2\n",
            ServiceProxy("kube-proxy 1.35", True),
        ),
        ("kube-proxy eks/kube-proxy:v1.33.0-eksbuild.2\n", ServiceProxy("kube-proxy 1.33")),
        (f"{KUBE_PROXY}cilium quay.io/cilium/cilium:v1.18.6\n", ServiceProxy("Cilium")),
        ("anetd cilium:v1.17\n", ServiceProxy("Cilium")),
        ("calico-node calico/node:v3\n", ServiceProxy()),
    ],
)
def test_node_local_is_suggested_only_with_a_proxy_that_honours_it(listed, proxy):
    assert recognize(listed) == proxy
    facts = replace(GOOD, proxy=proxy)
    assert bool(suggestions(facts, load())) is proxy.is_suitable
    notes = [
        (proxy.name in one.what, one.is_note)
        for one in problems(facts, load(sets=[LOCAL]), WANTED, "kubectl")
    ]
    assert notes == ([(True, True)] if proxy.name and not proxy.is_suitable else [])
