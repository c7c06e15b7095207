"""What the NetworkPolicies select and admit. e2e/test_network_policies.py checks that they are enforced."""

from __future__ import annotations

import json

import pytest

from kube_flask.synth.settings.load import UsageError, load
from synth.tests.platform import Doc, Platform, Pod, synthesized
from synth.tests.test_dist import OLDEST, valid

NAME = "app.kubernetes.io/name"
ALL = ["network.policies=all", "backup.kind=volume", "postgres.readers=1"]
NAMED = [
    "network.clients=shop,10.8.0.0/16",
    "network.monitoring=prometheus",
    "network.browsers=::/0",
    "network.copies=again",
]


@pytest.fixture(scope="module")
def closed() -> Platform:
    return synthesized(*ALL)


@pytest.fixture(scope="module")
def named() -> Platform:
    return synthesized(*ALL, *NAMED)


def ours(name: str) -> dict[str, str]:
    return {NAME: name, "app.kubernetes.io/part-of": "kube-flask"}


def selects(selector: Doc, labels: dict[str, str]) -> bool:
    among = all(labels.get(one["key"]) in one["values"] for one in selector.get("matchExpressions", ()))
    return among and selector.get("matchLabels", {}).items() <= labels.items()


def policies(platform: Platform, labels: dict[str, str]) -> list[Doc]:
    specs = [doc["spec"] for doc in platform.of_kind("NetworkPolicy")]
    return [spec for spec in specs if selects(spec["podSelector"], labels)]


def peers(platform: Platform, name: str, port: int) -> list[Doc]:
    rules = [rule for spec in policies(platform, ours(name)) for rule in spec.get("ingress", ())]
    return [
        peer for rule in rules if {"port": port, "protocol": "TCP"} in rule["ports"] for peer in rule["from"]
    ]


def ports(pod: Pod) -> list[int]:
    return [port["containerPort"] for one in pod.spec["containers"] for port in one.get("ports", ())]


def test_the_default_opens_nothing_and_closes_no_port_that_is_served(platform: Platform) -> None:
    assert not [doc for doc in platform.of_kind("NetworkPolicy") if "ingress" in doc["spec"]]
    for pod in platform.pods:
        assert bool(policies(platform, pod.labels)) == (not ports(pod)), pod.name


def test_policies_all_selects_every_pod(closed: Platform) -> None:
    for name in {pod.name for pod in closed.pods} | {"restore-test", "certificates", "exporter"}:
        assert len(policies(closed, ours(name))) == 1, name


def test_other_pods_in_the_namespace_are_not_selected(closed: Platform) -> None:
    assert policies(closed, {NAME: "postgres"}) == []


def test_every_port_of_a_pod_has_its_rule(named: Platform) -> None:
    for pod in named.pods:
        assert all(peers(named, pod.name, port) for port in ports(pod)), pod.name


def test_without_configured_sources_no_other_namespace_is_admitted(closed: Platform) -> None:
    for doc in closed.of_kind("NetworkPolicy"):
        assert doc["spec"]["policyTypes"] == ["Ingress"]
        for rule in doc["spec"].get("ingress", ()):
            assert rule["ports"]
            assert {key for peer in rule["from"] for key in peer} == {"podSelector"}


@pytest.mark.parametrize(
    ("caller", "called", "port"),
    [
        ("exporter", "postgres", 5432),
        ("exporter", "postgres-reader", 5432),
        ("postgres-reader", "postgres", 5432),
        ("postgres-reader", "backup", 8432),
        ("pgpool", "postgres-reader", 8008),
        ("migrate", "pgpool", 5432),
    ],
)
def test_connections_that_the_e2e_test_does_not_cover_are_allowed(
    closed: Platform, caller: str, called: str, port: int
) -> None:
    assert any(selects(peer["podSelector"], ours(caller)) for peer in peers(closed, called, port))


def test_a_copy_with_another_name_may_reach_the_backup_volume(named: Platform) -> None:
    copies = [peer["podSelector"] for peer in peers(named, "backup", 8432) if "namespaceSelector" in peer]
    labels = named.pod("postgres").labels | {"app.kubernetes.io/part-of": "again-kube-flask"}
    assert any(selects(one, labels) for one in copies)
    assert not any(selects(one, named.pod("pgpool").labels) for one in copies)


def test_a_source_is_a_namespace_or_a_cidr_range(named: Platform) -> None:
    prometheus = {"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "prometheus"}}}
    assert peers(named, "exporter", 9187) == [prometheus]
    instances, *browsers = peers(named, "todo", 8000)
    assert instances["podSelector"]["matchExpressions"][0]["values"] == ["postgres"]
    assert browsers == [{"ipBlock": {"cidr": "::/0"}}]
    for doc in named.of_kind("NetworkPolicy"):
        valid(json.dumps(doc), OLDEST)


def test_an_apply_of_the_default_overwrites_every_policy(release: Platform, named: Platform) -> None:
    usual, strict = ([doc["metadata"] for doc in one.of_kind("NetworkPolicy")] for one in (release, named))
    assert usual == strict


def test_changing_the_sources_restarts_no_pod(closed: Platform, named: Platform) -> None:
    assert [name for name, text in named.files.items() if closed.files[name] != text] == [
        "0006-network.k8s.yaml"
    ]


def test_none_writes_no_file() -> None:
    assert max(synthesized("network.policies=none").files) == "0003-pgpool.k8s.yaml"


def test_the_file_keeps_its_number_without_the_application() -> None:
    assert max(synthesized("todo.enabled=false").files) == "0006-network.k8s.yaml"


@pytest.mark.parametrize(
    ("sets", "message"),
    [
        (["network.clients=shop"], "has no effect while network.policies is jobs; set that to all"),
        ([*ALL, "network.clients=10.0.0.7"], "is '10.0.0.7'; write 10.0.0.7/32"),
        ([*ALL, "network.clients=10.0.0.7/8"], "is '10.0.0.7/8'; write 10.0.0.0/8"),
        ([*ALL, "network.monitoring=Shop"], "write the name of a namespace, or a CIDR range such as"),
        ([*ALL, "network.copies=10.0.0.0/8"], "write the name of a namespace: "),
    ],
)
def test_invalid_network_settings_are_rejected_with_a_message(sets: list[str], message: str) -> None:
    with pytest.raises(UsageError) as refused:
        load(sets=sets)
    assert message in str(refused.value)
