"""On a primary without an ordinary connection slot, password lookups leave the reserved slots to health checks."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from functools import partial

import psycopg2
import pytest

from e2e.support.kubectl import Kubectl, since_now
from e2e.support.platform import CONNECT_S, log_in, pgbouncer_endpoints, primary, psql
from e2e.support.waiting import eventually
from kube_flask.chaos.clients.postgres import Endpoint, open_connection
from kube_flask.chaos.targets.kind import KindTarget

pytestmark = [pytest.mark.full, pytest.mark.pooler, pytest.mark.only_on("kind")]

NAME = "full-primary"
FULL = "remaining connection slots are reserved"
FULL_S = 25
"""How long the primary stays full, which is longer than the detection of any failure takes."""
LOGINS = 8
RECOVERED_S = 10
LOOKUPS = "FROM pg_stat_activity WHERE usename = 'kube_flask.lookup' OR query LIKE 'SELECT usename, passwd %'"


def fill(target: KindTarget, instance: Endpoint, sessions: ExitStack) -> None:
    """Open sessions until the instance has no ordinary slot left."""

    def open_all() -> None:
        while True:
            sessions.enter_context(closing(log_in(target, instance, NAME)))

    with pytest.raises(psycopg2.OperationalError, match=FULL):
        open_all()


def test_password_lookups_take_no_reserved_slot_and_cause_no_failover(
    target: KindTarget, kubectl: Kubectl
) -> None:
    before, poolers = primary(target), list(pgbouncer_endpoints(target).values())
    instance = target.access.clients.addresses.direct[before.name]
    since = since_now()

    def try_login(pooler: Endpoint) -> bool:
        with suppress(psycopg2.OperationalError):
            log_in(target, pooler, NAME).close()
            return True
        return False

    with ExitStack() as sessions, ThreadPoolExecutor(LOGINS * len(poolers)) as threads:
        fill(target, instance, sessions)
        deadline = time.monotonic() + FULL_S
        while time.monotonic() < deadline:
            # PgBouncer needs no slot while it has a session for lookups. Other sessions may have closed, too.
            psql(kubectl, before.name, f"SELECT pg_terminate_backend(pid, 1000) {LOOKUPS}")
            fill(target, instance, sessions)
            list(threads.map(try_login, poolers * LOGINS))
            assert "monitor" not in psql(kubectl, before.name, f"SELECT usename {LOOKUPS}")
            open_connection([instance], target.access.monitor.login, connect_timeout=CONNECT_S).close()
    # PgBouncer repeats the last refusal until a client makes it log in to the server again.
    for pooler in poolers:
        eventually(partial(try_login, pooler), bool, within=RECOVERED_S)
    log = kubectl("logs", before.name, "--container=postgres", since).splitlines()
    assert [line for line in log if "kube_flask.lookup@" in line and FULL in line], "no lookup was refused"
    assert [line for line in log if "monitor@" in line and FULL in line] == []
    after = primary(target)
    assert (after.name, after.timeline) == (before.name, before.timeline)
