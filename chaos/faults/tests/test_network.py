"""Dropped packets: the rules as iptables-restore reads them, and what they do in a network namespace."""

from __future__ import annotations

import dataclasses
import sys
from pathlib import Path

from chaos.faults.tests.conftest import LocalShell, as_root, sh
from chaos.faults.tests.fakes import FakeCluster, pod
from kube_flask.chaos.faults.control import ARM, DISARM
from kube_flask.chaos.faults.network import (
    ADD_CHAINS,
    CHAIN,
    DNS_DROPPED,
    DROP_INCOMING,
    DROP_OUTGOING,
    REMOVE_CHAINS,
    Rule,
    between_instances,
    between_nodes,
    chain_name,
    restore_text,
    spared,
)
from kube_flask.chaos.kube import NodeInfo


def node(pods: str) -> NodeInfo:
    return NodeInfo("node", "", pods, ready=True, heartbeat=0, schedulable=True)


def node_partition(sources: str, loss: float = 1.0) -> list[Rule]:
    """Return the rules that partition two nodes, for the given source addresses."""
    return between_nodes(FakeCluster({}).control(), node(sources), node(""), loss)


def instance_partition(source: str, to: str, spared: str = "", port: int = 0) -> list[Rule]:
    """Return the rules that partition two instances. `spared` is the address of another pod."""
    there = [dataclasses.replace(pod("todo-x", "node"), ip=spared)]
    return between_instances(FakeCluster({}, there).control(), node(source), node(to), port)


def test_a_cut_node_drops_in_both_tables() -> None:
    assert restore_text("C", [*DROP_INCOMING, *DROP_OUTGOING]).splitlines() == [
        "*raw",
        ":C - [0:0]",
        "-A C  -j DROP",
        "-I PREROUTING -i eth0 -j C",
        "COMMIT",
        "*mangle",
        ":C - [0:0]",
        "-A C  -j DROP",
        "-I POSTROUTING -o eth0 -j C",
        "COMMIT",
    ]


def test_dropping_incoming_packets_adds_no_outgoing_rule() -> None:
    assert "mangle" not in restore_text("C", DROP_INCOMING)


def test_dns_is_dropped_on_all_interfaces() -> None:
    assert "-I PREROUTING -j C" in restore_text("C", DNS_DROPPED, device="")


def test_rules_for_exempt_pods_come_first() -> None:
    text = restore_text("C", instance_partition("10.1.0.0/24", to="10.2.0.0/24", spared="10.1.0.9"))
    added = [line for line in text.splitlines() if line.startswith("-A")]
    assert added == [
        "-A C -s 10.1.0.9 -j RETURN",
        "-A C -d 10.1.0.9 -j RETURN",
        "-A C -s 10.1.0.0/24 -d 10.2.0.0/24 -j DROP",
    ]


def test_a_port_is_blocked_whichever_side_opened_the_connection() -> None:
    text = restore_text("C", instance_partition("10.1.0.0/24", to="10.2.0.0/24", port=5432))
    assert [line for line in text.splitlines() if line.startswith("-A")] == [
        "-A C -s 10.1.0.0/24 -d 10.2.0.0/24 -p tcp --dport 5432 -j DROP",
        "-A C -s 10.1.0.0/24 -d 10.2.0.0/24 -p tcp --sport 5432 -j DROP",
    ]


def test_the_command_port_is_exempted_in_both_directions_before_the_drop_rules() -> None:
    text = restore_text("C", [*spared(10250), *DROP_INCOMING, *DROP_OUTGOING])
    assert [line for line in text.splitlines() if line.startswith("-A")] == [
        "-A C -p tcp --dport 10250 -j RETURN",
        "-A C -p tcp --sport 10250 -j RETURN",
        "-A C  -j DROP",
    ] * 2
    assert spared() == []


def test_no_rules_change_nothing() -> None:
    assert restore_text("C", []) == ""


def test_chain_names_are_unique_and_short_enough_for_iptables() -> None:
    assert chain_name() != chain_name()
    assert len(chain_name()) <= 28


SEND = """
import socket, sys
listener = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
listener.bind(("127.0.0.1", 0)); listener.setblocking(False)
sender = socket.socket(socket.AF_INET, socket.SOCK_DGRAM); sender.bind((sys.argv[1], 0))
got = 0
for _ in range(int(sys.argv[2])):
    sender.sendto(b"x", listener.getsockname())
    try: got += bool(listener.recv(1))
    except BlockingIOError: pass
print(got)
"""
CONNECT = """
import socket, sys
with socket.create_server(("127.0.0.1", int(sys.argv[2]))) as listener:
    try:
        socket.create_connection(listener.getsockname(), 0.5, (sys.argv[1], 0)).close(); print("heard")
    except TimeoutError: print("lost")
"""


def received(network: LocalShell, source: str, count: int = 1) -> int:
    return int(network.run("here", [sys.executable, "-c", SEND, source, str(count)]))


def install(network: LocalShell, rules: list[Rule]) -> str:
    chain = chain_name()
    sh(ADD_CHAINS, restore_text(chain, rules, "lo"), restore_text(chain, DROP_OUTGOING, "lo"), shell=network)
    return chain


@as_root
def test_only_packets_of_the_blocked_sender_are_dropped(network: LocalShell) -> None:
    chain = install(network, instance_partition("127.0.0.2", to="127.0.0.1"))
    assert [received(network, source) for source in ("127.0.0.2", "127.0.0.3")] == [0, 1]
    sh(REMOVE_CHAINS, chain, shell=network)
    assert received(network, "127.0.0.2") == 1


@as_root
def test_packets_of_an_exempt_pod_arrive(network: LocalShell) -> None:
    install(network, instance_partition("127.0.0.0/8", to="127.0.0.0/8", spared="127.0.0.2"))
    assert [received(network, source) for source in ("127.0.0.2", "127.0.0.3")] == [1, 0]


@as_root
def test_only_the_given_port_is_blocked(network: LocalShell) -> None:
    install(network, instance_partition("127.0.0.2", to="127.0.0.1", port=5432))
    tries = (("127.0.0.2", "5432"), ("127.0.0.2", "8008"), ("127.0.0.3", "5432"))
    heard = [network.run("here", [sys.executable, "-c", CONNECT, *who]).strip() for who in tries]
    assert heard == ["lost", "heard", "heard"]


@as_root
def test_a_lossy_link_drops_a_fraction_of_the_packets(network: LocalShell) -> None:
    install(network, node_partition("127.0.0.2", loss=0.3))
    # About 700 of 1000 packets should arrive. The range allows ten standard deviations either way.
    assert 555 < received(network, "127.0.0.2", 1000) < 845


@as_root
def test_the_chains_of_another_fault_stay(network: LocalShell) -> None:
    first, second = install(network, node_partition("127.0.0.2")), install(network, DROP_INCOMING)
    sh(REMOVE_CHAINS, second, shell=network)
    assert [received(network, source) for source in ("127.0.0.2", "127.0.0.3")] == [0, 1]
    assert sh(REMOVE_CHAINS, CHAIN, shell=network) == [
        f"chain {tool} raw {first}" for tool in ("iptables",)
    ] + [f"chain ip6tables mangle {first}"]


@as_root
def test_removing_leaves_no_rule_and_may_be_done_twice(network: LocalShell) -> None:
    install(network, [*DROP_INCOMING, *DROP_OUTGOING, *DNS_DROPPED])
    assert len(sh(REMOVE_CHAINS, CHAIN, shell=network)) == 3
    assert sh(REMOVE_CHAINS, CHAIN, shell=network) == []
    for table in ("raw", "mangle"):
        assert "KF" not in network.run("here", ["iptables", "-t", table, "-S"])


@as_root
def test_the_undo_timer_removes_the_rules(network: LocalShell, tmp_path: Path) -> None:
    """The fake systemd-run records its arguments and runs the undo script immediately."""
    timer, name = tmp_path / "systemd-run", chain_name()
    timer.write_text(
        '#!/bin/sh\necho "$@" > "${0%/*}/args"\nwhile [ "$1" != /bin/sh ]; do shift; done\nexec "$@"\n'
    )
    timer.chmod(0o755)
    install(network, DROP_INCOMING)
    armed = f"PATH={tmp_path}:$PATH; {ARM}"
    assert len(sh(armed, "180", name, REMOVE_CHAINS, CHAIN, shell=network)) == 2
    assert received(network, "127.0.0.2") == 1
    assert (
        f"--on-active=180 --timer-property=AccuracySec=10ms --unit={name}" in (tmp_path / "args").read_text()
    )
    assert Path(f"/run/{name}.sh").exists()
    sh(DISARM, name)
    assert not Path(f"/run/{name}.sh").exists()
