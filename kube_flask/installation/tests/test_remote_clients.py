"""Which connections the status reports as unprotected."""

import pytest

from kube_flask.base.kubectl import Kubectl
from kube_flask.installation.installation import Installation
from kube_flask.installation.remote_clients import Pod, check, client_addresses, notes, parse_pods

TABLE = """\
  sl  local_address rem_address   st tx_queue
   0: 00000000:1538 00000000:0000 0A listening
   1: 0100007F:1538 0100007F:C001 01 the agent's probe
   2: 0201F40A:C002 0302F40A:1538 01 to an instance
   3: 0201F40A:1F48 0302F40A:C003 01 to the agent
   4: 0201F40A:1538 0901F40A:C004 06 closed
   5: 0201F40A:1538 0901F40A:C005 01
   6: 0201F40A:153A 0801F40A:C008 01 to the relay of a move
  sl  local_address remote_address st tx_queue
   0: 0000000000000000FFFF00000201F40A:1920 0000000000000000FFFF00000903F40A:C006 01
   1: 000000FD000000000000000002000000:1539 000000FD000000000000000009000000:C007 01
"""
A, B = Pod("db", "pgpool-a", "a"), Pod("db", "pgpool-b", "b")
PODS = [Pod("web", f"on-{node}", node, (f"ip-{node}",)) for node in "abc"]


def test_only_open_connections_of_clients_count():
    assert list(client_addresses(TABLE)) == ["10.244.1.9", "10.244.1.8", "10.244.3.9", "fd00::9"]


def test_local_clients_get_no_note():
    assert notes({A: ["ip-a"], B: ["ip-b"]}, PODS) == []


def test_each_cause_gets_a_note():
    found = notes({A: ["ip-a", "ip-b", "ip-c", "ip-c", "203.0.113.7"], B: None}, PODS)
    assert all(one.is_note for one in found)
    assert [one.what.removeprefix("client connections ") for one in found] == [
        "from nodes without a pooler pod: 2 of 5 (web/on-c)",
        "that bypass their node's pooler pod: 1 of 5 (web/on-b)",
        "from outside the cluster, a node's network, or pods that you may not list: 1 of 5 (203.0.113.7)",
        "not checked, as kubectl exec failed: the clients of pgpool-b",
    ]


def test_a_node_ports_client_is_not_taken_for_a_pod_in_the_nodes_network():
    pods = parse_pods("kube-system kube-proxy b 192.0.2.2 192.0.2.2\nweb shop b 192.0.2.2 10.244.2.9\n")
    assert [one.what.partition(": ")[2] for one in notes({A: ["192.0.2.2", "10.244.2.9"], B: []}, pods)] == [
        "1 of 2 (web/shop)",
        "1 of 2 (192.0.2.2)",
    ]


def test_a_proxy_that_ignores_the_preference_is_named_only_if_clients_bypass_their_pooler():
    assert notes({A: ["ip-a"], B: ["ip-b"]}, PODS, "Cilium") == []
    [note] = notes({A: ["ip-a", "ip-b"], B: []}, PODS, "Cilium")
    assert note.remedy.startswith("Cilium probably ignores")


@pytest.mark.parametrize(
    ("distribution", "clients_node", "calls", "remedies"),
    [
        (None, "b", [], []),
        ("PreferSameNode", "a", ["pgpool-a", "pgpool-b", "pods"], []),
        ("PreferSameNode", "b", ["daemonsets", "pgpool-a", "pgpool-b", "pods", "pods"], ["Cilium"]),
    ],
)
def test_only_what_a_note_needs_is_requested(distribution, clients_node, calls, remedies, tmp_path):
    def pod(name, node, phase="Running"):
        metadata = {"name": name, "labels": {"app.kubernetes.io/name": name.partition("-")[0]}}
        return {"kind": "Pod", "metadata": metadata, "spec": {"nodeName": node}, "status": {"phase": phase}}

    live = [
        {"kind": "Service", "metadata": {"name": "pgpool-rw"}, "spec": {"trafficDistribution": distribution}},
        *(pod("pgpool-a", "a"), pod("pgpool-b", "b"), pod("pgpool-c", "c", "Pending"), pod("todo-a", "a")),
    ]
    script = f"""echo "$2" >> {tmp_path}/calls; case "$2" in
        pgpool-a) echo '5: 0201F40A:1538 0901F40A:C005 01' ;;
        pods) echo web shop {clients_node} 192.0.2.2 10.244.1.9 ;;
        daemonsets) echo cilium image ;; esac"""
    (tmp_path / "calls").touch()
    found = check(Installation((), "db", "test"), Kubectl(("sh", "-c", script, "kubectl")), live)
    assert [note.remedy.split()[0] for note in found] == remedies
    assert sorted((tmp_path / "calls").read_text().split()) == calls
