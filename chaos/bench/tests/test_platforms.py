"""Both platforms get the same client and faults, and no run leaves a node broken."""

import asyncio
from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace

import pytest
import yaml

from chaos.faults.tests.fakes import FakeCluster, pod
from kube_flask.chaos.bench import downtime
from kube_flask.chaos.bench.overhead import Usage, idle_outcome
from kube_flask.chaos.bench.patroni import Sizing, manifests
from kube_flask.chaos.bench.plan import FAULTS
from kube_flask.chaos.bench.platforms import PATRONI_PORTS, SERVICE_PORT, WORKLOAD, KubeFlask, Patroni
from kube_flask.chaos.bench.size import fill
from kube_flask.chaos.bench.sql import run_alone
from kube_flask.chaos.bench.writer import SteadyWriter
from kube_flask.chaos.clients.postgres import Endpoint, Login, Session
from kube_flask.chaos.observers.recorder import DEADLINE
from kube_flask.chaos.progress import SILENT
from kube_flask.chaos.run import Recording
from kube_flask.chaos.target import TargetFacts
from kube_flask.chaos.targets.health import Server
from kube_flask.chaos.targets.kind_entry import TEST_PORTS
from kube_flask.chaos.targets.loads.bulk import ROWS_PER_MB


@pytest.fixture
def cluster():
    pods = [replace(pod(f"db-{n}", f"node{n}"), component="postgres") for n in range(2)]
    return FakeCluster({"node0": "running", "node1": "running"}, pods)


@pytest.fixture(params=["kube-flask", "Patroni"])
def platform(request, cluster, monkeypatch):
    found = Patroni(cluster.control(), "127.0.0.1", "secret", "4.0.7", None)
    if request.param == "kube-flask":
        access = SimpleNamespace(clients=found.clients, monitor=found.monitor)
        found = KubeFlask(None)
        found.control, found._access = cluster.control(), access
        monkeypatch.setattr(
            "kube_flask.chaos.targets.kind.KindTarget.facts",
            lambda _: TargetFacts(("db-0",), 1, "1", "safe", 3),
        )
    monkeypatch.setattr(found, "servers", lambda: [Server("db-0", "standby"), Server("db-1", "primary")])
    return found


def test_every_fault_hits_the_primary_without_a_recorder(platform):
    faults = [platform.fault(kind, "primary") for kind in FAULTS]
    assert [fault.on for fault in faults] == ["db-1", "db-1", "node1", "node1", "node1"]
    assert {fault.isolates for fault in faults} == {()}
    assert platform.facts().expected_pods == 0


def test_a_drain_spares_the_other_platform(platform, cluster, monkeypatch):
    monkeypatch.setattr(cluster, "pods_on", lambda node: [pod("other-0", node)] if not cluster.did else [])
    platform.fault("node-drained", "primary").inject()
    assert cluster.did == ["evict db-1: 201"]


def test_the_client_uses_tls_through_the_service(platform, monkeypatch):
    monkeypatch.setattr("kube_flask.chaos.bench.platforms.LocalLoad", lambda workloads, *_: workloads)
    [writer] = platform.load(SimpleNamespace(workloads={WORKLOAD: 10}), "run")(None)
    assert writer._servers._login.options["sslmode"] == "require"
    assert [end.port for end in writer._servers._order] == [SERVICE_PORT]


@pytest.mark.parametrize("fault", ["node-drained", "node-killed", "node-cut"])
def test_an_interrupted_run_heals_its_node(platform, cluster, fault, tmp_path, monkeypatch):
    def is_broken():
        rules = sum("DROP" in line for line in cluster.did) - sum(
            line.startswith("node1: KF-") for line in cluster.did
        )
        return bool(cluster.cordoned or cluster.node_states["node1"] != "running" or rules)

    def wait_steady(*_):
        if is_broken():
            raise KeyboardInterrupt

    monkeypatch.setattr(Recording, "wait_steady", wait_steady)
    monkeypatch.setattr("kube_flask.chaos.bench.fault_run.BEFORE_S", 0)
    monkeypatch.setattr("kube_flask.chaos.run.BENCHMARK_LOOPS", 1)
    monkeypatch.setattr(platform, "observers", list)
    monkeypatch.setattr(platform, "load", lambda *_: lambda _: nullcontext(SimpleNamespace(counts=dict)))
    with pytest.raises(KeyboardInterrupt):
        downtime.measure(platform, fault, tmp_path, SILENT)
    assert not is_broken()


def test_a_timeout_does_not_slow_the_writer_down(silent):
    login = Login("todo", "", "postgres", "test")
    writer = SteadyWriter(WORKLOAD, 10, [Endpoint("127.0.0.1", silent)], login, timeout_s=0)
    attempt = asyncio.run(writer._attempt("value", Session("")))
    assert attempt.error == "timed out" != DEADLINE


def test_the_writer_neither_cancels_nor_retries(postgres):
    writer = SteadyWriter(WORKLOAD, 10, [postgres.endpoint], postgres.as_user("waits"), timeout_s=0.2)
    task = writer.task("steady", 0)
    attempt = asyncio.run(task.start())
    writer.done(task, attempt)
    waiting = "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
    assert postgres.query(waiting) == [(True,)]
    assert (attempt.outcome, writer.follow_up(task, attempt)) == ("unknown", None)


def test_patroni_has_its_lowest_timeouts_and_published_ports():
    objects = list(yaml.safe_load_all(manifests("image:1", "1234", Sizing("0", "64MB"))))
    [secret] = [one["stringData"] for one in objects if one["kind"] == "Secret"]
    config = yaml.safe_load(secret["patroni.yml"])
    wanted = {"ttl": 20, "loop_wait": 1, "retry_timeout": 3, "synchronous_mode": "quorum"}
    assert wanted.items() <= config["bootstrap"]["dcs"].items()
    assert config["postgresql"]["authentication"]["superuser"]["password"] == "1234"
    ports = [one["spec"]["ports"][0]["nodePort"] for one in objects if one["kind"] == "Service"]
    assert ports == [SERVICE_PORT, *PATRONI_PORTS.values()]
    assert set(ports) <= set(TEST_PORTS)


def test_idle_usage_is_summed_by_part_unless_a_container_restarted():
    before = {("instances", "a", 1): Usage(0, 5, 0), ("instances", "b", 2): Usage(1, 7, 0)}
    after = {("instances", "a", 1): Usage(10, 6, 30), ("instances", "b", 2): Usage(11, 9, 40)}
    assert idle_outcome(before, after).figures == {"cores.instances": 0.3, "memory_mb.instances": 70}
    after["instances", "b", 3] = after.pop(("instances", "b", 2))
    assert idle_outcome(before, after).invalid_because


def test_the_data_is_loaded_in_batches(postgres, monkeypatch):
    monkeypatch.setattr("kube_flask.chaos.bench.size.BATCH_MB", 2)
    monkeypatch.setattr("kube_flask.chaos.bench.size.BATCH_TABLES", 2)
    fill([postgres.endpoint], postgres.login, 3, 3, SILENT)
    counts = (
        "SELECT count(*), max(n), (SELECT count(*) FROM pg_tables WHERE tablename ~ '^small_') FROM large"
    )
    assert run_alone([postgres.endpoint], postgres.login, counts) == [(3 * ROWS_PER_MB, 3 * ROWS_PER_MB, 3)]
    postgres.query("DROP TABLE large, small_1, small_2, small_3")
