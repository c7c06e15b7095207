from dataclasses import replace

import pytest

from kube_flask.chaos.events import PoolView
from kube_flask.chaos.targets.health import (
    Server,
    judge_agents,
    judge_controllers,
    judge_pools,
    judge_servers,
    judge_workloads,
)

PRIMARY = Server("postgres-0", "primary", 3, streaming=2)
STANDBYS = [Server(f"postgres-{i}", "standby", 3, streaming=1) for i in (1, 2)]
SERVERS = [PRIMARY, *STANDBYS]
VIEW = PoolView(
    "pgpool-a",
    0.0,
    {"postgres-0": "up", "postgres-1": "up", "postgres-2": "waiting"},
    {"postgres-0": "primary", "postgres-1": "standby", "postgres-2": "standby"},
)


@pytest.mark.parametrize(
    ("servers", "why"),
    [
        (SERVERS, []),
        ([PRIMARY], ["2 standbys stream from postgres-0, expected 0."]),
        (STANDBYS, ["Expected one primary, found none."]),
        (
            [PRIMARY, replace(PRIMARY, name="postgres-1"), STANDBYS[1]],
            ["Expected one primary, found postgres-0 and postgres-1."],
        ),
        (
            [PRIMARY, STANDBYS[0], replace(STANDBYS[1], streaming=0)],
            ["postgres-2 is a standby that is not streaming."],
        ),
        (
            [PRIMARY, STANDBYS[0], replace(STANDBYS[1], timeline=2)],
            ["postgres-2 is on timeline 2, postgres-0 on 3."],
        ),
        (
            [PRIMARY, STANDBYS[0], replace(STANDBYS[1], paused=True)],
            ["postgres-2 has paused WAL replay."],
        ),
        (
            [replace(PRIMARY, streaming=1), STANDBYS[0], Server("postgres-2", error="refused")],
            [
                "postgres-2 does not answer SQL: refused.",
                "1 standbys stream from postgres-0, expected 2.",
            ],
        ),
    ],
)
def test_replication_problems_are_reported(servers: list[Server], why: list[str]) -> None:
    assert judge_servers(servers) == why


@pytest.mark.parametrize(
    ("views", "why"),
    [
        ([VIEW], []),
        ([], ["There are 0 pgpool pods, expected 1."]),
        ([replace(VIEW, error="silent")], ["pgpool-a does not report its backends: silent."]),
        (
            [replace(VIEW, status=VIEW.status | {"postgres-1": "down"})],
            ["pgpool-a does not use all instances: postgres-1 down."],
        ),
        (
            [replace(VIEW, status={"postgres-0": "up", "postgres-1": "up"}, roles={"postgres-0": "primary"})],
            ["pgpool-a does not use all instances: postgres-2 unknown."],
        ),
        (
            [replace(VIEW, roles=VIEW.roles | {"postgres-0": "standby"})],
            ["pgpool-a sends writes to no instance, the primary is postgres-0."],
        ),
        (
            [replace(VIEW, roles=VIEW.roles | {"postgres-0": "standby", "postgres-1": "primary"})],
            ["pgpool-a sends writes to postgres-1, the primary is postgres-0."],
        ),
    ],
)
def test_pooler_problems_are_reported(views: list[PoolView], why: list[str]) -> None:
    assert judge_pools(views, SERVERS, 1) == why


def test_pods_that_are_not_ready_are_reported() -> None:
    full = {"wanted": 2, "replicas": 2, "ready": 2, "updated": 2}
    assert judge_workloads({"pgpool": full}) == []
    why = ["pgpool has 2 replicas, 1 ready, 2 updated; 2 are wanted."]
    assert judge_workloads({"pgpool": full | {"ready": 1}}) == why


def test_controller_with_a_stale_lease_is_reported() -> None:
    """After an API server outage, a restarted controller must wait for its predecessor's Lease to expire."""
    assert judge_controllers({"kube-scheduler": 2.1, "kube-controller-manager": 12.4}) == [
        "kube-controller-manager has not renewed its Lease for 12 s."
    ]


def test_a_limit_that_the_clients_fill_is_no_reason_to_wait() -> None:
    output = '{"nodes": [{}], "why": ["full", "no primary"], "workload": ["full"]}'
    assert judge_agents(output, "postgres-0", 1) == ["no primary."]
