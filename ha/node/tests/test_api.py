"""What an agent's /metrics says, read back by Prometheus' own parser."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
import requests
from prometheus_client import CONTENT_TYPE_LATEST, Metric
from prometheus_client.core import GaugeMetricFamily
from prometheus_client.parser import text_string_to_metric_families

from ha.net.http import PREFIX, Route, metrics_text, registry, serve
from ha.node import api
from ha.node.api import families as node_families
from ha.postgres.status import NodeStatus
from ha.tests.stand_ins import World


@pytest.fixture
def scraped() -> Iterator[requests.Response]:
    """The second scrape, so that what was asked once and kept would show."""
    told = iter([1.0, 2.0])

    def families() -> list[Metric]:
        return [GaugeMetricFamily(f"{PREFIX}lag_bytes", "How far behind.", value=next(told))]

    made = registry(families)
    server = serve(0, [Route("GET", "/metrics", lambda _: metrics_text(made), "tok")], "127.0.0.1")
    url, headers = f"http://127.0.0.1:{server.server_port}/metrics", {"Authorization": "Bearer tok"}
    assert requests.get(url, timeout=60).status_code == 401
    requests.get(url, headers=headers, timeout=60)
    yield requests.get(url, headers=headers, timeout=60)
    server.shutdown()
    server.server_close()


def test_values_are_those_of_the_scrape_in_the_format_that_is_announced(scraped: requests.Response) -> None:
    found = {s.name: s.value for f in text_string_to_metric_families(scraped.text) for s in f.samples}
    assert found["kube_flask_lag_bytes"] == 2
    assert found["process_open_fds"] > 0
    assert scraped.headers["Content-Type"] == CONTENT_TYPE_LATEST


@pytest.mark.parametrize(
    ("stands_s", "waits_for_disk", "status"),
    [(19, False, 200), (21, False, 503), (299, True, 200), (301, True, 503)],
)
def test_the_liveness_probe_waits_for_a_slow_disk(
    world: World, monkeypatch: pytest.MonkeyPatch, stands_s: float, waits_for_disk: bool, status: int
) -> None:
    monkeypatch.setattr(api, "agent_waits_for_disk", lambda: waits_for_disk)
    world.sleep(stands_s)
    assert api.Endpoints(world.instance).live(None).status == status


def test_a_damaged_standby_is_not_ready_and_slow_logins_are_a_metric() -> None:
    me = NodeStatus("postgres-0", "standby", streaming=True, damage="no files", login_s=7.5)
    found = {s.name: s.value for family in node_families(me, {}, None) for s in family.samples}
    assert (found["kube_flask_damaged"], found["kube_flask_login_seconds"]) == (1, 7.5)
    assert api.readiness(me).status == 503


def test_what_could_not_be_done_is_told_in_a_line_each() -> None:
    me, said = NodeStatus("postgres-0", "primary"), ("role a: why", "role b: why")
    found = [s for family in node_families(me, {}, None, said) for s in family.samples if "undone" in s.name]
    assert [(s.labels["what"], s.value) for s in found] == [(line, 1) for line in said]


@pytest.mark.parametrize(("free", "told"), [(None, None), (0, 0.0), (5, 5.0)])
def test_the_room_of_a_member_is_told_where_it_is_known(free: int | None, told: float | None) -> None:
    me = NodeStatus("postgres-0", "standby", free_bytes=free, size_bytes=10)
    found = {s.name: s.value for family in node_families(me, {}, None) for s in family.samples}
    assert found.get("kube_flask_volume_free_bytes") == told
    assert found.get("kube_flask_volume_size_bytes") == (None if told is None else 10)
