"""No role or database can take all of PgBouncer's server connections."""

import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial

import pytest

from e2e.support.kubectl import Kubectl
from e2e.support.platform import log_in, pgbouncer_endpoints, primary, psql
from e2e.support.waiting import eventually
from ha.tests.busy_clients import busy_clients
from ha.tests.local_postgres import rows as execute
from kube_flask.chaos.targets.kind import KindTarget

pytestmark = [pytest.mark.full, pytest.mark.pooler, pytest.mark.only_on("kind")]
NAME, ROLE, PASSWORD = "budgets", "budget_service", "a second role"
TENANTS = [f"budget_tenant_{number}" for number in range(4)]
POOL, TOTAL = 20, 30
Superuser = Callable[..., list[str]]


@pytest.fixture
def superuser(target: KindTarget, kubectl: Kubectl) -> Iterator[Superuser]:
    """Create the tenants' databases and a second role, and yield a function that runs SQL on the primary."""
    run = partial(psql, kubectl, primary(target).name)
    try:
        run(f"CREATE ROLE {ROLE} LOGIN PASSWORD '{PASSWORD}'")
        run(*(f"CREATE DATABASE {name} OWNER todo" for name in TENANTS))
        yield run
    finally:
        run(
            *(f"DROP DATABASE IF EXISTS {name} WITH (FORCE)" for name in TENANTS),
            f"DROP ROLE IF EXISTS {ROLE}",
        )


def connections(superuser: Superuser, condition: str) -> int:
    return int(superuser(f"SELECT count(*) FROM pg_stat_activity WHERE {condition}")[0])


def test_tenants_that_are_visited_in_turn_stay_within_the_total(
    target: KindTarget, superuser: Superuser
) -> None:
    endpoint, *_ = pgbouncer_endpoints(target).values()

    def visit(database: str) -> None:
        with closing(log_in(target, endpoint, NAME, dbname=database)) as session:
            execute(session, "SELECT pg_sleep(1.5)")

    # Check this first: once connections are short, PgBouncer closes the idle one for lookups too.
    visit(TENANTS[0])
    assert connections(superuser, "usename = 'kube_flask.lookup'") > 0
    with ThreadPoolExecutor(POOL) as threads:
        for database in TENANTS:
            list(threads.map(visit, [database] * POOL))
            assert connections(superuser, "usename = 'todo' AND datname ~ '^budget_tenant'") <= TOTAL


def test_a_second_role_logs_in_beside_a_saturated_pool(target: KindTarget, superuser: Superuser) -> None:
    endpoint, *_ = pgbouncer_endpoints(target).values()
    connect = partial(log_in, target, endpoint, NAME, dbname=TENANTS[0])
    with busy_clients([connect] * TOTAL):
        held = partial(connections, superuser, f"usename = 'todo' AND datname = '{TENANTS[0]}'")
        eventually(held, lambda count: count >= POOL, within=30)
        began = time.monotonic()
        with closing(connect(user=ROLE, password=PASSWORD)) as session:
            assert execute(session, "SELECT current_user") == [(ROLE,)]
        assert time.monotonic() - began < 5
