"""What the next PgBouncer client inherits, with and without `pgpool.pooled_reset`."""

from contextlib import closing

import pytest

from ha.base.tests.test_settings import parse
from ha.pgpool.tests import test_budget_with_pgbouncer as real
from ha.pgpool.tests.test_budget_with_pgbouncer import server  # noqa: F401  A fixture.

pytestmark = real.pytestmark
LEAVE = "SET app.tenant = '7'; CREATE TEMP TABLE mine (); SELECT pg_backend_pid(), pg_advisory_lock(1)"
FIND = """
SELECT pg_backend_pid(), current_setting('app.tenant', true) = '7', to_regclass('pg_temp.mine') IS NOT NULL,
       EXISTS (SELECT FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid())
"""


@pytest.mark.parametrize(("ha_json", "leaks"), [({}, False), ({"pooled_reset": False}, True)])
def test_session_state_leaks_only_if_the_reset_is_turned_off(server, monkeypatch, ha_json, leaks):  # noqa: F811
    monkeypatch.setattr(real, "SETTINGS", parse(**ha_json))
    with real.pooler_for(server, monkeypatch) as pooler:
        with closing(pooler.log_in("shop", "tenant0")) as first:
            [(pid, _)] = real.rows(first, LEAVE)
        assert real.pgbouncer_process._within(
            10, lambda: not any(one["sv_tested"] for one in pooler.execute("SHOW POOLS"))
        )
        assert pooler.run("shop", "tenant0", FIND) == [(pid, leaks, leaks, leaks)]
