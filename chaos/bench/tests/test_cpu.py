"""The arithmetic of the stage `cpu`, its table, and the case in which it must leave the cluster alone."""

from dataclasses import replace

import pytest

from chaos.bench.tests.made import SETUP, record, session_in
from kube_flask.chaos.bench import cpu_databases, records, report
from kube_flask.chaos.bench.cpu import pgpool_share
from kube_flask.chaos.bench.overhead import Spent, Usage, spent, tps_in
from kube_flask.chaos.bench.plan import CPU, DATABASES, OURS, RECONNECT, REQUEST
from kube_flask.chaos.bench.session import RECORDS
from kube_flask.chaos.target import TargetError

BEFORE = {
    ("poolers", "a", 1): Usage(0, 5, 0),
    ("poolers", "b", 2): Usage(1, 7, 0),
    ("instances", "c", 3): Usage(2, 0, 0),
}


def test_only_the_named_pods_count():
    after = {key: Usage(one.at + 10, one.cpu_s + key[2], 0) for key, one in BEFORE.items()}
    assert spent(BEFORE, after, ["a", "b"]) == Spent(3, 10)
    assert spent(BEFORE, after) == Spent(6, 10)


def test_a_restarted_container_gives_no_figure():
    with pytest.raises(TargetError, match="started or exited"):
        spent(BEFORE, {(part, pod, pid + 10): one for (part, pod, pid), one in BEFORE.items()})


def test_the_poolers_idle_cpu_is_not_charged_to_the_transactions():
    assert pgpool_share(idle=Spent(1, 10), busy=Spent(7, 20), rest=Spent(10, 20)) == 0.5


@pytest.mark.parametrize(
    "output", ["connection refused", "number of failed transactions: 3 (1%)\ntps = 5.0 (x)"]
)
def test_a_failed_pgbench_gives_no_figure(output):
    with pytest.raises(TargetError):
        tps_in(output)


def test_a_cluster_with_other_settings_gets_no_databases(tmp_path):
    cpu_databases.measure(session_in(tmp_path), ours=None, settings=None)
    assert records.read(tmp_path / RECORDS) == []


def test_the_page_shows_the_figures_without_patroni():
    figures = {
        "read-only": {"tps.direct": 14510, "tps.pgpool": 6692, "cpu_share": 0.57},
        RECONNECT: {"tps.direct": 25, "tps.pgpool": 145, "cpu_share": 0.1},
        REQUEST: {"cpu_ms.todo": 1.78, "cpu_ms.plain": 1.35},
        DATABASES: {"cores.instances": 0.07, "cores.poolers": 0.018},
    }
    setup = replace(SETUP, patroni="")
    text = report.page([record(case, OURS, found, CPU, setup) for case, found in figures.items()])
    assert "| read-only | 14,510 | 6,692 | 0.57 | 1 |" in text
    assert "| HTTP request | 1.78 ms, 1.32 times a minimal application's | 1 |" in text
    assert "| idle with 100 databases | 0.070 cores for the instances, 0.018 for the poolers | 1 |" in text
    assert "Patroni" not in text
