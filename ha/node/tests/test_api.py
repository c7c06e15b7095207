"""The agent's probes and metrics. Metrics are read back with Prometheus' own parser."""

from __future__ import annotations

from collections.abc import Iterator
from unittest.mock import Mock

import pytest
import requests
from prometheus_client import CONTENT_TYPE_LATEST, Metric
from prometheus_client.core import GaugeMetricFamily
from prometheus_client.parser import text_string_to_metric_families

from ha.backup.identity.copy_or_replacement import Installation, Standing
from ha.backup.identity.installation_report import identity_family
from ha.decider.requests import Reply
from ha.net.http import PREFIX, Route, metrics_text, registry
from ha.node import api
from ha.node.api import families as node_families
from ha.postgres.monitoring.status import NodeStatus
from ha.tests.local_http import serving
from ha.tests.stand_ins import World


@pytest.fixture
def scraped() -> Iterator[requests.Response]:
    """Scrape twice and yield the second response, so that a cached value would show."""
    expected = iter([1.0, 2.0])

    def families() -> list[Metric]:
        return [GaugeMetricFamily(f"{PREFIX}lag_bytes", "How far behind.", value=next(expected))]

    made = registry(families)
    with serving([Route("GET", "/metrics", lambda _: metrics_text(made), "tok")]) as port:
        url, headers = f"http://127.0.0.1:{port}/metrics", {"Authorization": "Bearer tok"}
        assert requests.get(url, timeout=60).status_code == 401
        requests.get(url, headers=headers, timeout=60)
        yield requests.get(url, headers=headers, timeout=60)


def test_metrics_are_computed_at_each_scrape_and_have_the_prometheus_content_type(
    scraped: requests.Response,
) -> None:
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
    assert api.Endpoints(world.instance, world.decider).live(None).status == status


def test_a_damaged_standby_is_not_ready_and_slow_logins_are_a_metric() -> None:
    me = NodeStatus("postgres-0", "standby", streaming=True, damage="no files", login_s=7.5)
    found = {s.name: s.value for family in node_families(me, {}, None) for s in family.samples}
    assert (found["kube_flask_damaged"], found["kube_flask_login_seconds"]) == (1, 7.5)
    assert api.readiness(me).status == 503


@pytest.mark.parametrize(
    ("standing", "purpose", "is_unconfirmed"),
    [
        *((one, "", one in ("undecided", "moved", "copy")) for one in Standing),
        (Standing.COPY, "copy", False),
    ],
)
def test_a_possible_copy_is_a_metric_until_the_settings_say_what_it_is(
    standing: Standing, purpose: str, is_unconfirmed: bool
) -> None:
    samples = identity_family(Installation(standing=standing), purpose).samples
    assert [one.labels for one in samples] == [{"standing": standing}] * is_unconfirmed


def test_each_unapplied_declaration_is_one_sample() -> None:
    me, messages = NodeStatus("postgres-0", "primary"), ("role a: why", "role b: why")
    found = [
        s for family in node_families(me, {}, None, messages) for s in family.samples if "undone" in s.name
    ]
    assert [(s.labels["what"], s.value) for s in found] == [(line, 1) for line in messages]


@pytest.mark.parametrize(("free", "expected"), [(None, None), (0, 0.0), (5, 5.0)])
def test_disk_space_is_exported_only_if_it_is_known(free: int | None, expected: float | None) -> None:
    me = NodeStatus("postgres-0", "standby", free_bytes=free, size_bytes=10)
    found = {s.name: s.value for family in node_families(me, {}, None) for s in family.samples}
    assert found.get("kube_flask_volume_free_bytes") == expected
    assert found.get("kube_flask_volume_size_bytes") == (None if expected is None else 10)


@pytest.mark.parametrize(
    ("replies", "status"),
    [
        pytest.param([Reply(False, is_lost=True), Reply(True)], 200, id="a lost election is repeated"),
        pytest.param([Reply(False, "the voters have changed"), Reply(True)], 409, id="a refusal is not"),
        pytest.param([Reply(False, is_lost=True)] * 100, 409, id="the attempts end"),
    ],
)
def test_unlock_repeats_only_a_lost_election(world: World, replies: list[Reply], status: int) -> None:
    world.decider.requests.ask = Mock(side_effect=replies)
    assert api.Endpoints(world.instance, world.decider).unlock({"voters": [1]}).status == status
