"""The way to the NodePorts: the node's own address with Docker Engine, and published ports with Docker Desktop."""

import socket
import time

import pytest

from chaos.faults.tests.fakes import FakeCluster
from ha.tests.local_postgres import free_port
from kube_flask.chaos.faults import kind_nodes
from kube_flask.chaos.target import TargetError
from kube_flask.chaos.targets import kind_entry, kind_node_ports
from kube_flask.chaos.targets.kind_entry import LOOPBACK, TEST_PORTS, Entry, answers, find_entry
from kube_flask.kind import kind_cluster

NODES = {"worker": "192.0.2.3", "control-plane": "192.0.2.2"}
EARLIER = {"6443/tcp": [{"HostPort": "41000"}], "30080/tcp": [{"HostPort": "8080"}], "53/udp": None}
TODAY = EARLIER | {f"{port}/tcp": [{"HostPort": str(port)}] for port in TEST_PORTS}


def entry_of(monkeypatch, *, reachable, ports, ahead_s=0.0):
    monkeypatch.setattr(kind_entry, "answers", lambda address, port: reachable)
    monkeypatch.setattr(kind_nodes, "_inspect", lambda *_: {"NetworkSettings": {"Ports": ports}})
    cluster = FakeCluster(dict.fromkeys(NODES, "running"))
    monkeypatch.setattr(cluster, "run", lambda *_: f"{time.time() + ahead_s}\n")
    return find_entry(cluster.control(), NODES)


@pytest.mark.parametrize("ports", [EARLIER, TODAY])
def test_a_reachable_node_is_used_directly(monkeypatch, ports):
    found = entry_of(monkeypatch, reachable=True, ports=ports)
    assert found == Entry("control-plane", "192.0.2.2", "192.0.2.2", 30080)


def test_an_unreachable_node_is_used_through_its_published_ports(monkeypatch):
    found = entry_of(monkeypatch, reachable=False, ports=TODAY)
    assert found == Entry("control-plane", "192.0.2.2", LOOPBACK, 8080)


@pytest.mark.parametrize("ports", [EARLIER, None])
def test_an_unreachable_node_without_published_ports_must_be_recreated(monkeypatch, ports):
    with pytest.raises(TargetError, match=r"Docker Desktop.*deletes its data, run `kube-flask down`"):
        entry_of(monkeypatch, reachable=False, ports=ports)


@pytest.mark.parametrize("ahead_s", [-600, 600])
def test_a_node_with_another_time_is_refused(monkeypatch, ahead_s):
    with pytest.raises(TargetError, match=r"clock of control-plane differs .* restart Docker"):
        entry_of(monkeypatch, reachable=True, ports=TODAY, ahead_s=ahead_s)


def test_only_a_listening_port_answers():
    with socket.create_server((LOOPBACK, 0)) as listener:
        assert answers(*listener.getsockname())
    assert not answers(LOOPBACK, free_port())


def test_every_node_port_of_a_run_is_published():
    last_pooler = kind_node_ports.POOL_PORT + kind_node_ports.POOLS_MAX - 1
    used = {
        kind_node_ports.PGPOOL_PORT,
        kind_node_ports.member_port("postgres-0"),
        kind_node_ports.POOL_PORT,
        kind_node_ports.pooled_port(last_pooler),
    }
    assert used <= set(TEST_PORTS)


def test_up_publishes_the_ports_that_the_clients_expect():
    assert kind_cluster.TEST_PORTS == kind_entry.TEST_PORTS
