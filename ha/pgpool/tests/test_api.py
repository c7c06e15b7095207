"""The pooler agent's HTTP routes: metrics (read with Prometheus' own parser), wake-up and status."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
import requests
from prometheus_client.parser import text_string_to_metric_families

from ha.base.settings import Secrets, Settings
from ha.base.tests.test_settings import GROUPS
from ha.pgpool import agent as agent_module
from ha.pgpool.agent import Agent
from ha.pgpool.api import families, routes
from ha.pgpool.children import Usage
from ha.pgpool.status import PoolFacts
from ha.pgpool.tests.test_reconcile import nodes, view
from ha.pgpool.tests.test_servers import RAW
from ha.tests.certificates import install, names_of
from ha.tests.local_http import serving

SETTINGS = Settings.parse(RAW | {"port": 5432, "agent_port": 1, **GROUPS}, Secrets(), "pool-a")
HEADERS = {"Authorization": "Bearer tok"}
STALE = PoolFacts(view("p s d"), nodes("P2@3 P2@4 ?"))


def test_metrics_report_pgpools_view_the_actual_primary_and_the_actions() -> None:
    found = {
        (metric.name, *sample.labels.values()): sample.value
        for metric in families(STALE, 7.5, True, Counter({(1, "detach"): 2}), Usage(3, 50, 1, 4, 9))
        for sample in metric.samples
    }
    assert found == {
        ("kube_flask_pool_agree",): 0,
        ("kube_flask_pool_agreement_age_seconds",): 7.5,
        ("kube_flask_pool_ready",): 1,
        ("kube_flask_pool_names_in_doubt",): 0,
        ("kube_flask_pool_clients",): 3,
        ("kube_flask_pool_places",): 50,
        ("kube_flask_pool_queued",): 1,
        ("kube_flask_pool_server_sessions",): 4,
        ("kube_flask_pool_refused",): 9,
        ("kube_flask_pool_view_primary", "postgres-0"): 1,
        ("kube_flask_pool_view_primary", "postgres-1"): 0,
        ("kube_flask_pool_view_primary", "postgres-2"): 0,
        ("kube_flask_pool_truth_primary", "postgres-0"): 0,
        ("kube_flask_pool_truth_primary", "postgres-1"): 1,
        ("kube_flask_pool_truth_primary", "postgres-2"): 0,
        ("kube_flask_pool_epoch", "postgres-0"): 3,
        ("kube_flask_pool_epoch", "postgres-1"): 4,
        ("kube_flask_pool_attached", "postgres-0"): 1,
        ("kube_flask_pool_attached", "postgres-1"): 1,
        ("kube_flask_pool_attached", "postgres-2"): 0,
        ("kube_flask_pool_actions", "1", "detach"): 2,
    }


@pytest.fixture
def pool(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[tuple[Agent, str]]:
    """Return an agent whose loop does not run, and the URL of its routes."""
    monkeypatch.setattr(agent_module, "DRAIN_S", 0)
    install(tmp_path, *names_of(SETTINGS))
    agent = Agent(replace(SETTINGS, run=tmp_path), tmp_path)
    agent.pool.facts = STALE
    with serving(routes(agent.pool, "tok")) as port:
        yield agent, f"http://127.0.0.1:{port}"


@pytest.mark.parametrize(("method", "path"), [("GET", "/metrics"), ("GET", "/status")])
def test_routes_require_the_read_token(pool: tuple[Agent, str], method: str, path: str) -> None:
    assert requests.request(method, pool[1] + path, timeout=60).status_code == 401
    assert requests.request(method, pool[1] + path, headers=HEADERS, timeout=60).ok


def test_metrics_are_those_of_the_last_round(pool: tuple[Agent, str]) -> None:
    text = requests.get(f"{pool[1]}/metrics", headers=HEADERS, timeout=60).text
    found = {s.name for f in text_string_to_metric_families(text) for s in f.samples}
    assert {"kube_flask_pool_agree", "process_cpu_seconds_total"} <= found


def test_the_status_reports_the_connection_counts(pool: tuple[Agent, str]) -> None:
    counts = requests.get(f"{pool[1]}/status", headers=HEADERS, timeout=60).json()["crowd"]
    assert (counts["clients"], counts["places"], counts["refused"]) == (0, 32, 0)
