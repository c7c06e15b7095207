"""Runaway queries fail without a restart of the primary, and `ha status` names a slot that was left behind."""

from concurrent.futures import ThreadPoolExecutor
from functools import partial

import psycopg2
import pytest

from e2e.support.kubectl import Kubectl
from e2e.support.platform import primary, psql, query, status
from e2e.support.waiting import eventually
from kube_flask.chaos.targets.kind import KindTarget

RUNAWAY = """
SET work_mem = '100GB'; SET statement_timeout = '60s';
WITH RECURSIVE endless (t) AS (SELECT repeat('x', 1000) UNION ALL SELECT t FROM endless) SELECT count(t) FROM endless
"""
OUT_OF_MEMORY, TERMINATED = "53200", "57P01"
STARTED = "SELECT pg_postmaster_start_time()"
LARGE_RECORD = (
    "SELECT pg_logical_emit_message(true, 'e2e', repeat(repeat('x', 1 << 20), 650 + (random() * 0)::int))"
)
"""Replay holds this record twice, which is more than a backend may allocate."""
REPLAYED_S = 120
LIMITED = """
SELECT DISTINCT replace(backend_type, ' ', '_') FROM pg_stat_activity
WHERE backend_start < now() - interval '3 s'
AND pg_read_file('/proc/' || pid || '/limits', 0, 4096, true) !~ 'Max data size +unlimited'
"""
SLOT = "e2e_left_behind"
NAMED_S = 100
"""A slot is named after a minute without a consumer, and the agents check every 10 s."""

pytestmark = [pytest.mark.full, pytest.mark.settings, pytest.mark.only_on("kind")]


def test_runaway_queries_fail_and_the_primary_goes_on(target: KindTarget, kubectl: Kubectl) -> None:
    name = primary(target).name
    started = psql(kubectl, name, STARTED)

    def run(_: object = None) -> str | None:
        with pytest.raises(psycopg2.Error) as failure:
            query(target, target.access.clients.of(name), "todo-rw", RUNAWAY)
        return failure.value.pgcode

    assert psql(kubectl, name, "SHOW temp_file_limit") == ["3GB"]
    assert run() == OUT_OF_MEMORY
    with ThreadPoolExecutor(4) as clients:
        # psycopg2 may report a terminated session without a code.
        assert set(clients.map(run, range(4))) <= {OUT_OF_MEMORY, TERMINATED, None}
    assert (primary(target).name, psql(kubectl, name, STARTED)) == (name, started)


def test_the_standbys_replay_a_large_wal_record(target: KindTarget, kubectl: Kubectl) -> None:
    name, instances = primary(target).name, target.facts().members
    started = [psql(kubectl, instance, STARTED) for instance in instances]
    [(lsn,)] = query(target, target.access.clients.of(name), "todo-rw", LARGE_RECORD)
    replayed = f"SELECT coalesce(pg_last_wal_replay_lsn() >= '{lsn}' OR NOT pg_is_in_recovery(), true)"
    for instance in instances:
        eventually(partial(psql, kubectl, instance, replayed), lambda seen: seen == ["t"], within=REPLAYED_S)
        assert psql(kubectl, instance, LIMITED) == ["client_backend"]
    assert [psql(kubectl, instance, STARTED) for instance in instances] == started


def test_a_slot_left_on_a_standby_is_named(target: KindTarget, kubectl: Kubectl) -> None:
    name = primary(target).name
    standby = next(instance for instance in target.facts().members if instance != name)
    drop = f"SELECT pg_drop_replication_slot('{SLOT}')"
    psql(kubectl, standby, f"SELECT pg_create_physical_replication_slot('{SLOT}', true)")
    try:
        psql(
            kubectl, name, *["SELECT pg_logical_emit_message(true, 'e2e', '')", "SELECT pg_switch_wal()"] * 3
        )
        eventually(
            lambda: status(kubectl, name)["warnings"],
            lambda warnings: any(standby in warning and drop in warning for warning in warnings),
            within=NAMED_S,
        )
    finally:
        psql(kubectl, standby, drop)
