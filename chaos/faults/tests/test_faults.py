"""Faults against a fake cluster, including a heal without an injection, a dead node and a stopped API server."""

from __future__ import annotations

import dataclasses
import threading
from functools import partial
from pathlib import Path

import pytest

from chaos.faults.tests.conftest import sh
from chaos.faults.tests.fakes import FakeCluster, pod
from kube_flask.chaos.clients.scheduling import at_once
from kube_flask.chaos.faults import nodes
from kube_flask.chaos.faults.control import FaultError
from kube_flask.chaos.faults.heal import heal_all
from kube_flask.chaos.faults.kinds import KINDS
from kube_flask.chaos.faults.nodes import CORDONED, MANIFEST_ASIDE, MANIFEST_BACK, NodeDrained, to_evict
from kube_flask.chaos.target import TargetError, wait_until

AIMED = {
    "member": "postgres-0",
    "node": "w1",
    "pool": "pgpool-x",
    "link": "postgres-0<>postgres-1",
    "cluster": "cluster",
}
POSTMASTER = f"7 5 postgres) S 5 {'0 ' * 17}900 0|postgres -D x"
AGENT = f"5 5 ha) S 1 {'0 ' * 17}800 0|python3 bin/ha node"


@pytest.fixture
def cluster() -> FakeCluster:
    pods = [
        pod("postgres-0", "w1"),
        pod("postgres-1", "w2"),
        pod("pgpool-x", "w1", "ReplicaSet"),
        pod("todo-x", "w2"),
    ]
    return FakeCluster({"x-control-plane": "running", "w1": "running", "w2": "running"}, pods)


@pytest.mark.parametrize("kind", KINDS)
def test_a_heal_without_an_injection_leaves_everything_as_it_is(kind: str, cluster: FakeCluster) -> None:
    fault = KINDS[kind].build(cluster.control(), AIMED[KINDS[kind].aims_at])
    fault.heal()
    fault.heal()
    assert fault.name == kind
    assert all(line.endswith(": /etc/kubernetes/manifests") or line == "w1: " for line in cluster.did)


@pytest.mark.parametrize("kind", ["node-cut", "node-deaf", "node-mute", "node-paused"])
def test_isolating_faults_list_the_instances_on_their_node(kind: str, cluster: FakeCluster) -> None:
    assert KINDS[kind].build(cluster.control(), "w1").isolates == ("postgres-0",)


@pytest.mark.parametrize(
    ("kind", "on", "broken", "healed"),
    [
        ("node-cut", "w1", ["180 kube", "*raw"], ["KF-", "kube"]),
        ("postmaster-paused", "postgres-0", ["postgres-0", "180 kube", "STOP 7:900"], ["CONT 7:900", "kube"]),
    ],
)
def test_the_undo_timer_is_armed_before_the_fault_is_injected(
    kind: str, on: str, broken: list[str], healed: list[str], cluster: FakeCluster
) -> None:
    cluster.printed = [f"{AGENT}\n{POSTMASTER}", "", "at 1.0\nsent 7"] if kind != "node-cut" else []
    fault = KINDS[kind].build(dataclasses.replace(cluster.control(), lease_s=180), on)
    fault.inject()
    fault.heal()
    commands = [line.removeprefix("w1: ") for line in cluster.did]
    assert len(commands) == len([*broken, *healed])
    assert all(line.startswith(begin) for line, begin in zip(commands, [*broken, *healed], strict=True))


def test_a_paused_process_is_resumed_by_pid_and_start_time(cluster: FakeCluster) -> None:
    cluster.printed = [f"{AGENT}\n{POSTMASTER}", "at 1.0\nsent 7"]
    fault = KINDS["postmaster-paused"].build(cluster.control(), "postgres-0")
    fault.inject()
    fault.heal()
    assert cluster.did == ["w1: postgres-0 kube-flask", "w1: STOP 7:900", "w1: CONT 7:900"]


def test_the_signal_is_retried_if_the_process_exited_first(cluster: FakeCluster) -> None:
    cluster.printed = [POSTMASTER, "at 1.0", POSTMASTER.replace("7 5", "8 5"), "at 2.0\nsent 8"]
    KINDS["postmaster-killed"].build(cluster.control(), "postgres-0").inject()
    assert cluster.did[-1] == "w1: KILL 8:900"


def test_no_process_is_resumed_on_a_dead_node(cluster: FakeCluster) -> None:
    cluster.printed = [AGENT, "sent 5"]
    fault = KINDS["agent-paused"].build(cluster.control(), "postgres-0")
    fault.inject()
    cluster.kill("w1")
    fault.heal()
    assert not any("CONT" in line for line in cluster.did)


@pytest.mark.parametrize("kind", ["agent-paused", "node-cut"])
def test_a_heal_on_a_paused_node_is_refused_and_can_be_done_later(kind: str, cluster: FakeCluster) -> None:
    cluster.printed = [AGENT, "sent 5"] if kind == "agent-paused" else []
    fault = KINDS[kind].build(cluster.control(), "postgres-0" if kind == "agent-paused" else "w1")
    fault.inject()
    cluster.pause("w1")
    with pytest.raises(FaultError, match="paused"):
        fault.heal()
    cluster.unpause("w1")
    fault.heal()
    assert cluster.did[-1].startswith(("w1: CONT", "w1: KF-CHAOS-"))


def test_a_link_is_cut_where_the_packets_arrive(cluster: FakeCluster) -> None:
    fault = KINDS["link-cut"].build(cluster.control(), "postgres-0>postgres-1")
    fault.inject()
    [placed] = cluster.did
    assert placed.startswith("w2: *raw")
    assert "-s 10.1.0.0/24 -j DROP" in placed
    assert "-s 172.18.0.1 -j DROP" in placed


def test_both_directions_of_a_link_are_cut(cluster: FakeCluster) -> None:
    KINDS["link-cut"].build(cluster.control(), "postgres-0<>postgres-1").inject()
    first, second = sorted(cluster.did)
    assert (first[:8], "-s 10.2.0.0/24 -j DROP" in first) == ("w1: *raw", True)
    assert (second[:8], "-s 10.1.0.0/24 -j DROP" in second) == ("w2: *raw", True)


def test_replication_cut_drops_only_postgres_traffic_between_the_instances(cluster: FakeCluster) -> None:
    cluster.pods_there = [
        dataclasses.replace(pod, ip=f"10.9.0.{n}") for n, pod in enumerate(cluster.pods_there)
    ]
    KINDS["replication-cut"].build(cluster.control(), "postgres-0>postgres-1").inject()
    [placed] = cluster.did
    dropped = [line for line in placed.splitlines() if line.endswith("-j DROP")]
    spared = {line.split()[3] for line in placed.splitlines() if line.endswith("-j RETURN")}
    assert [line.partition(" -p ")[2] for line in dropped] == [
        "tcp --dport 5432 -j DROP",
        "tcp --sport 5432 -j DROP",
    ]
    assert spared == {"10.9.0.2", "10.9.0.3"}


def test_a_link_within_one_node_is_refused(cluster: FakeCluster) -> None:
    cluster.pods_there = [pod("postgres-0", "w1"), pod("postgres-1", "w1")]
    with pytest.raises(FaultError, match="both on w1"):
        KINDS["link-cut"].build(cluster.control(), "postgres-0>postgres-1").inject()


def test_a_node_is_started_only_when_it_is_down(cluster: FakeCluster) -> None:
    fault = KINDS["node-killed"].build(cluster.control(), "w1")
    fault.inject()
    fault.heal()
    fault.heal()
    assert cluster.did == ["start w1"]


def test_a_pod_on_a_dead_node_is_only_deleted(cluster: FakeCluster) -> None:
    cluster.kill("w1")
    KINDS["pod-lost"].build(cluster.control(), "postgres-0").inject()
    assert cluster.did == ["delete postgres-0 0"]


def test_a_refused_eviction_is_retried_and_recorded(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(nodes, "wait_until", partial(wait_until, every_s=0))
    cluster.evictions = [201, 429, 429]
    control = cluster.control()
    NodeDrained(control, "node-drained", "w1").inject()
    noted = [control.evictions.get() for _ in range(control.evictions.qsize())]
    assert [(eviction.pod, eviction.status) for eviction in noted] == [
        ("postgres-0", 201),
        ("pgpool-x", 429),
        ("pgpool-x", 429),
        ("pgpool-x", 201),
    ]


def test_a_heal_stops_a_running_drain(cluster: FakeCluster) -> None:
    cluster.evictions = [429] * 10_000
    fault = KINDS["node-drained"].build(cluster.control(), "w1")
    draining = threading.Thread(target=fault.inject)
    draining.start()
    assert wait_until(lambda: CORDONED in cluster.marks.get("w1", {}), 5)
    fault.heal()
    draining.join(5)
    assert not draining.is_alive()


def test_a_node_that_was_already_cordoned_stays_cordoned(cluster: FakeCluster) -> None:
    cluster.cordoned = {"w1"}
    fault = KINDS["node-drained"].build(cluster.control(), "w1")
    fault.inject()
    fault.heal()
    assert (cluster.cordoned, heal_all(cluster.control())) == ({"w1"}, [])


def test_a_drain_skips_daemonset_static_and_finished_pods() -> None:
    pods = [
        pod("a", "w", "DaemonSet"),
        pod("b", "w", "Node"),
        pod("c", "w", "Job", "Succeeded"),
        pod("d", "w", ""),
    ]
    assert [left.name for left in to_evict(pods)] == ["d"]


def test_heal_all_needs_only_the_clusters_state(cluster: FakeCluster) -> None:
    cluster.node_states = {"x-control-plane": "running", "w1": "paused", "w2": "exited"}
    cluster.cordoned, cluster.marks = {"w2"}, {"w2": {CORDONED: "yes"}}
    cluster.printed = [
        "chain iptables raw KF-CHAOS-1\nprocess postgres\nprocess postgres\nprocess ha\nhog 9\nmanifest kube-apiserver"
    ]
    done = heal_all(cluster.control())
    assert done[:2] == ["w1 was paused and has been resumed.", "w2 was down and has been started."]
    assert done[-1] == "w2 was uncordoned."
    assert sorted(line.replace("x-control-plane", "w1").replace("w2", "w1") for line in done[2:-1]) == [
        "On w1, 1 iptables chain was removed.",
        "On w1, busy loops were stopped.",
        "On w1, stopped processes were resumed: postgres (2 processes), ha.",
        "On w1, the manifest of kube-apiserver was restored.",
    ]
    assert heal_all(cluster.control()) == []


def test_without_an_api_server_the_rest_is_healed_first(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("kube_flask.chaos.faults.nodes.API_START_S", 0)
    cluster.answers = False
    cluster.pause("w1")
    with pytest.raises(FaultError, match="did not answer"):
        heal_all(cluster.control())
    assert cluster.node_states["w1"] == "running"


def test_the_api_server_is_healed_only_when_it_answers(
    cluster: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("kube_flask.chaos.faults.nodes.API_START_S", 0)
    fault = KINDS["api-server-stopped"].build(cluster.control(), "cluster")
    cluster.answers = False
    fault.inject()
    for _ in range(2):
        with pytest.raises(FaultError, match="did not answer"):
            fault.heal()
    cluster.answers = True
    fault.heal()
    folder = "x-control-plane: /etc/kubernetes/manifests"
    assert cluster.did == [f"{folder} kube-apiserver", folder]


def test_an_unresponsive_api_server_raises_a_target_error(cluster: FakeCluster) -> None:
    cluster.answers = False
    with pytest.raises(TargetError, match="did not answer"):
        KINDS["node-cut"].build(cluster.control(), "w1")


def test_calls_really_run_concurrently() -> None:
    meeting = threading.Barrier(2, timeout=5)
    assert sorted(at_once([meeting.wait, meeting.wait])) == [0, 1]


NO_SUCH_PROCESS = "kf-no-process"


def test_a_manifest_is_moved_away_and_restored(tmp_path: Path) -> None:
    folder = tmp_path / "manifests"
    folder.mkdir()
    (folder / f"{NO_SUCH_PROCESS}.yaml").write_text("a: 1")
    assert sh(MANIFEST_ASIDE, str(folder), NO_SUCH_PROCESS)[0].startswith("at ")
    assert not list(folder.iterdir())
    assert sh(MANIFEST_BACK, str(folder)) == [f"manifest {NO_SUCH_PROCESS}"]
    assert (folder / f"{NO_SUCH_PROCESS}.yaml").read_text() == "a: 1"
    assert sh(MANIFEST_BACK, str(folder)) == []


def test_a_manually_restored_manifest_is_not_overwritten(tmp_path: Path) -> None:
    folder = tmp_path / "manifests"
    folder.mkdir()
    (tmp_path / f"{NO_SUCH_PROCESS}.kube-flask-chaos").write_text("old")
    (folder / f"{NO_SUCH_PROCESS}.yaml").write_text("new")
    sh(MANIFEST_BACK, str(folder))
    assert (folder / f"{NO_SUCH_PROCESS}.yaml").read_text() == "new"
    assert not (tmp_path / f"{NO_SUCH_PROCESS}.kube-flask-chaos").exists()


def test_restoring_manifests_does_nothing_without_the_directory(tmp_path: Path) -> None:
    assert sh(MANIFEST_BACK, str(tmp_path / "nothing")) == []
