"""How the scan's results appear in an instance's status, in `ha status` and in the metrics."""

from dataclasses import replace

import pytest

from ha.commands.status import Report, find_problems
from ha.corruption.report import corruption_families
from ha.corruption.scan import MB, pause_s
from ha.corruption.scan_state import rest_s
from ha.node.api import readiness
from ha.postgres.monitoring.status import NodeStatus
from ha.quorum.record import Epoch

HEALTHY = NodeStatus("postgres-0", "primary", primary_in_epoch=Epoch(3))
CORRUPT = replace(HEALTHY, corrupt=("shop.public.orders",), suspect=("database crm",))


def test_the_results_survive_json_and_an_older_agent_sends_none():
    sent = replace(CORRUPT, verified_ago_s=2.5)
    raw = sent.to_json() | {"corrupt": list(sent.corrupt), "suspect": list(sent.suspect)}
    assert NodeStatus.from_json(raw) == sent
    del raw["corrupt"], raw["suspect"], raw["verified_ago_s"]
    assert NodeStatus.from_json(raw) == HEALTHY


def test_the_messages_name_the_relation_and_the_primary_stays_ready():
    nodes = [CORRUPT.to_json(), HEALTHY.to_json(), {"name": "postgres-2", "error": "connection refused"}]
    [warning] = Report(tuple(nodes), (), ()).warnings
    problem = "instance postgres-0 has corrupt pages (checksum failures) in shop.public.orders"
    assert problem in find_problems(nodes, [])
    assert "postgres-0 had a checksum failure in database crm" in warning
    assert readiness(CORRUPT).status == 200


def test_the_metric_names_the_relation():
    samples = [sample[:3] for family in corruption_families(CORRUPT, 4) for sample in family.samples]
    assert samples == [
        ("kube_flask_corrupt", {"relation": "shop.public.orders"}, 1),
        ("kube_flask_checksum_failures_total", {}, 4),
    ]


@pytest.mark.parametrize(("took_s", "expected_s"), [(0.25, 0.75), (3.0, 3.0)], ids=["rate", "slow disk"])
def test_the_pause_after_a_read(took_s, expected_s):
    assert pause_s(MB, took_s, MB) == expected_s


@pytest.mark.parametrize(("pass_s", "expected_s"), [(1, 600), (1000, 20000), (100000, 6 * 86400)])
def test_the_pause_after_a_pass(pass_s, expected_s):
    assert rest_s(pass_s) == expected_s
