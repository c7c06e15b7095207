"""What `deploy` says about node-local poolers and fixed cluster IPs."""

from copy import deepcopy
from dataclasses import replace

import pytest

from cluster.install.objects import Key, by_key
from cluster.install.preflight import problems, suggestions
from cluster.install.tests.test_preflight import GOOD, WANTED, node
from synth.settings.load import load

LOCAL = "pgpool.node_local=true"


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
    facts, settings = replace(GOOD, version=f"v1.{minor}.0", nodes=every), load(sets=sets)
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
    facts = replace(GOOD, version="v1.34.0", nodes=[*[node({"pool": "db"})] * 3, *[node()] * 10])
    settings = load(sets=["pgpool.pods.node_selector.pool=db", *sets])
    found = [*problems(facts, settings, WANTED, "kubectl"), *suggestions(facts, settings)]
    assert [one.what for one in found] == said
    assert not any("replicas" in one.remedy for one in found)
