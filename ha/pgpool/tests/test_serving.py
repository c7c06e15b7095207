"""Whether PgBouncer serves a new client: the rules for stuck pools, and the check against a real PgBouncer."""

import time
from contextlib import ExitStack, closing
from types import SimpleNamespace

import psycopg2
import pytest

from ha.pgpool import serving
from ha.pgpool.serving import check_pgbouncer, exhausted_pools, stuck_pools
from ha.pgpool.tests.test_budget_with_pgbouncer import pooler, server  # noqa: F401
from ha.postgres.monitoring.serving import Cause
from ha.tests.local_postgres import rows

SIZE, NOW = 2, 1_800_000_000
SHOP = {"database": "shop", "user": "shop"}
COUNTS = ("sv_active", "sv_idle", "sv_used", "sv_login", "sv_tested", "cl_waiting", "maxwait")


def client(silent_s, link="0x1", **changed):
    at = time.strftime("%Y-%m-%d %H:%M:%S %Z", time.localtime(NOW - silent_s))
    return SHOP | {"request_time": at, "link": link} | changed


@pytest.mark.parametrize(
    ("counts", "clients", "is_stuck"),
    [
        pytest.param({}, [], False, id="unused"),
        pytest.param({"sv_active": 1}, [client(60)], False, id="one long transaction"),
        pytest.param({"sv_active": 2}, [client(60), client(10)], True, id="only long transactions"),
        pytest.param({"sv_active": 2}, [client(60), client(9)], False, id="one connection moves"),
        pytest.param({"sv_active": 2, "sv_idle": 1}, [client(60)] * 2, False, id="one is idle"),
        pytest.param({"sv_active": 2, "cl_waiting": 900, "maxwait": 9}, [client(0)] * 2, False, id="busy"),
        pytest.param({"sv_active": 2, "cl_waiting": 1, "maxwait": 10}, [client(0)] * 2, True, id="long wait"),
        pytest.param({"sv_active": 1, "cl_waiting": 1}, [client(60), client(0, "")], True, id="small share"),
        pytest.param({"sv_active": 1, "cl_waiting": 1, "sv_login": 1}, [client(60)], False, id="grows"),
        pytest.param({"cl_waiting": 1}, [client(0, user="other")], True, id="other pools have all"),
    ],
)
def test_a_pool_is_stuck_only_if_its_queue_does_not_move(counts, clients, is_stuck):
    pool = SHOP | dict.fromkeys(COUNTS, 0) | counts
    assert bool(stuck_pools(exhausted_pools([pool], SIZE), clients, NOW)) is is_stuck


def cause(pgbouncer):
    return check_pgbouncer(SimpleNamespace(pgbouncer=pgbouncer)).cause


@pytest.mark.full
def test_a_paused_pgbouncer(pooler):  # noqa: F811
    assert cause(pooler) is None
    pooler.execute("PAUSE")
    assert cause(pooler) is Cause.CLOSED
    pooler.execute("RESUME")
    assert cause(pooler) is None
    assert not pooler.busy()


@pytest.mark.full
def test_pgbouncer_at_its_client_limit(pooler):  # noqa: F811
    pooler.execute("SET max_client_conn = 5")
    with ExitStack() as sessions:
        with pytest.raises(psycopg2.OperationalError, match="max_client_conn"):  # noqa: PT012
            while True:
                sessions.enter_context(closing(pooler.log_in("shop", "tenant0")))
        assert cause(pooler) is Cause.FULL


@pytest.mark.full
def test_open_transactions_on_all_server_connections(pooler, monkeypatch):  # noqa: F811
    with ExitStack() as stack:
        size = pooler.limiter.budget.pool
        sessions = [stack.enter_context(closing(pooler.log_in("shop", "tenant0"))) for _ in range(size)]
        for session in sessions:
            rows(session, "BEGIN; SELECT 1")
        monkeypatch.setattr(serving, "STUCK_S", 600)
        assert cause(pooler) is None
        monkeypatch.setattr(serving, "STUCK_S", 0)
        verdict = check_pgbouncer(SimpleNamespace(pgbouncer=pooler))
        assert verdict.cause is Cause.NO_SERVER_CONNECTION
        assert (verdict.detail, verdict.used) == ("the role 'shop' in the database 'tenant0'", size)
