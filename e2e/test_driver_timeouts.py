"""pgjdbc, pgx and asyncpg cancel at a timeout of 1 s, retry and read, and lose no row when the primary is cut off."""

import re
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from functools import partial

import pytest

from e2e.clients import pools, timeouts
from e2e.clients.open_sessions import secret_variables
from e2e.clients.timeouts import CREATE, TABLE, Drivers
from e2e.conftest import MULTI_NODE, Measured
from e2e.support.kubectl import Kubectl, since_now
from e2e.support.node_ports import READY_PGBOUNCERS_PORT, READY_POOLERS_PORT, expose
from e2e.support.planned_work import injected
from e2e.support.platform import primary, query, wait_healthy, wait_new_primary
from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.targets.kind import KindTarget
from kube_flask.chaos.targets.kind_entry import answers

pytestmark = [pytest.mark.full, pytest.mark.clients, MULTI_NODE]

NODE_PORTS = {5432: READY_POOLERS_PORT, 6432: READY_PGBOUNCERS_PORT}
ROWS = 10
"""Each client stores and reads this many rows before a cut, and again before the cut ends."""
CANCELLED_COMMIT = re.compile(
    r" (\w+-\d432) (?:LOG: +commit keeps waiting|WARNING: +canceling wait for synchronous replication)"
)
"""The log line, with the client's name, of a cancel that met a waiting commit. The second is plain PostgreSQL's."""


@pytest.fixture(scope="module")
def programs() -> pools.Programs:
    if missing := pools.missing():
        pytest.skip(f"needs {', '.join(missing)}")
    return timeouts.install()


def on_primary(target: KindTarget, statement: str) -> list[tuple[object, ...]]:
    return query(target, target.access.clients.of(primary(target).name), "todo-rw", statement)


@pytest.fixture
def drivers(target: KindTarget, kubectl: Kubectl, programs: pools.Programs) -> Iterator[Drivers]:
    """Create the table, and expose both ports of `pgpool-rw`, so that a cancel can arrive at either pooler pod."""
    clients = target.access.clients
    with ExitStack() as stack:
        for port, node_port in NODE_PORTS.items():
            expose(kubectl, "pgpool-rw", str(port), f"driver-timeouts-{port}", node_port)
            stack.callback(kubectl, "delete", "service", f"driver-timeouts-{port}")
            eventually(
                partial(answers, clients.addresses.pool.host, node_port), bool, within=DEADLINES.service
            )
        on_primary(target, f"DROP TABLE IF EXISTS {TABLE}; {CREATE}")
        yield Drivers(programs, secret_variables(clients.addresses.pool, clients.login()), NODE_PORTS)
        wait_healthy(target)
        on_primary(target, f"DROP TABLE {TABLE}")


def wait_for_rows(drivers: Drivers) -> None:
    before = drivers.progress()
    eventually(
        lambda: [name for name, rows in drivers.progress().items() if rows < before[name] + ROWS],
        lambda behind: not behind,
        within=DEADLINES.cut_off,
    )


def fail_over(target: KindTarget, kubectl: Kubectl, drivers: Drivers, fault: str, on: str) -> Counter[str]:
    """Cut the primary off until a successor serves all clients. Return how many commits each client cancelled."""
    wait_for_rows(drivers)
    old, since = primary(target), since_now()
    with injected(target, fault, on):
        wait_new_primary(target, old, within=DEADLINES.cut_off)
        wait_for_rows(drivers)
    wait_healthy(target)
    return Counter(CANCELLED_COMMIT.findall(kubectl("logs", old.name, "--container=postgres", since)))


def missing(reported: Mapping[str, set[str]], kept: set[object]) -> dict[str, int]:
    return {client: len(rows - kept) for client, rows in reported.items() if rows - kept}


@pytest.mark.parametrize(
    ("fault", "on", "do_cancels_arrive"),
    [("node-cut", "primary", False), ("members-cut", "primary<>standbys", True)],
    ids=["from-all", "from-standbys"],
)
def test_no_row_is_lost_when_the_primary_is_cut_off(
    target: KindTarget,
    kubectl: Kubectl,
    drivers: Drivers,
    measured: Measured,
    pytestconfig: pytest.Config,
    fault: str,
    on: str,
    do_cancels_arrive: bool,
) -> None:
    """A cut of the whole node also drops the cancel requests. In the other case, clients still reach the primary."""
    with drivers:
        cuts = [fail_over(target, kubectl, drivers, fault, on) for _ in range(pytestconfig.getoption("runs"))]
    rows = on_primary(target, f"SELECT id, token::text FROM {TABLE}")
    kept = {value for row in rows for value in row}
    lost = {"stored": missing(drivers.stored, kept), "read": missing(drivers.read, kept)}
    measured("cuts", len(cuts))
    measured("rows_stored", sum(map(len, drivers.stored.values())))
    measured("rows_read", len(set().union(*drivers.read.values())))
    measured("retries", dict(sorted(drivers.failures.items())))
    measured("commits_cancelled", dict(sorted(sum(cuts, Counter()).items())))
    measured("rows_lost", lost)
    assert lost == {"stored": {}, "read": {}}
    assert set(drivers.failures) == set(drivers.clients), "the cuts must make every client retry"
    if do_cancels_arrive:
        assert [set(cancelled) for cancelled in cuts] == [set(drivers.clients)] * len(cuts)
