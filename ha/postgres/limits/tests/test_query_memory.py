"""Queries fail with PostgreSQL's own error before they use up the container's memory."""

from __future__ import annotations

import os
import resource
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

import psycopg2.errors
import pytest

from ha.base.terminations import Reason, counts
from ha.postgres.config.derived_parameters import QueryLimits
from ha.postgres.limits import container_memory, query_memory
from ha.postgres.limits.disk_space import MB
from ha.postgres.limits.query_memory import Backend, Budget, QueryMemory, lowered_limits, to_terminate
from ha.tests.local_postgres import Postgres, await_row, standby_of, unacknowledged_commit

BUDGET = Budget(limit=2000 * MB, shared=400 * MB, configured=1000 * MB)
"""1500 MB are for queries. The ceiling is at 1775 MB, and an emergency begins at 1880."""
HOLD = "DECLARE held CURSOR FOR SELECT repeat(repeat('x', 1 << 20), 30)"


def backend(pid: int, allocated_mb: int, resident_mb: int | None = None, **more) -> Backend:
    return Backend(pid, allocated_mb * MB, (resident_mb or allocated_mb) * MB, **more)


@pytest.mark.parametrize(
    ("used_mb", "backends", "expected_mb"),
    [
        pytest.param(700, [backend(1, 200)], {}, id="one query keeps the usual limit"),
        pytest.param(975, [backend(1, 200), backend(2, 300)], {1: 600, 2: 700}, id="two share the rest"),
        pytest.param(975, [backend(1, 600, 200), backend(2, 300)], {1: 800, 2: 500}, id="untouched counts"),
        pytest.param(1800, [backend(1, 700), backend(2, 5)], {1: 708}, id="small sessions go on"),
        pytest.param(1800, [backend(1, 700, is_idle=True)], {}, id="an idle session needs no share"),
    ],
)
def test_large_queries_share_the_free_memory(used_mb, backends, expected_mb) -> None:
    limits = lowered_limits(BUDGET, used_mb * MB, backends)
    assert {pid: limit // MB for pid, limit in limits.items()} == expected_mb


@pytest.mark.parametrize(
    ("used_mb", "backends", "exiting", "expected"),
    [
        pytest.param(1870, [backend(1, 900)], (), [], id="below the threshold"),
        pytest.param(1900, [backend(1, 400), backend(2, 900)], (), [2], id="only the largest"),
        pytest.param(1900, [backend(1, 400), backend(2, 900)], (1,), [], id="another is exiting"),
        pytest.param(1990, [backend(1, 5)], (), [], id="never a small session"),
        pytest.param(900, [backend(pid, 900, 100) for pid in (1, 2, 3, 4)], (), [1, 2], id="being filled"),
        pytest.param(
            1900,
            [backend(1, 50), backend(2, 5, shared=900 * MB)],
            (),
            [2],
            id="hash",
        ),
    ],
)
def test_backends_are_terminated_only_in_an_emergency(used_mb, backends, exiting, expected) -> None:
    assert [one.pid for one in to_terminate(BUDGET, used_mb * MB, backends, exiting)] == expected


@pytest.mark.parametrize(
    ("limit_mb", "shared_mb", "expected_mb"), [(512, 200, 128), (2048, 148, 810), (3072, 572, 1600)]
)
def test_replay_can_hold_any_record_that_a_backend_can_write(limit_mb, shared_mb, expected_mb) -> None:
    budget = Budget(limit_mb * MB, shared_mb * MB)
    assert budget.per_process == expected_mb * MB
    assert 2 * min(budget.per_process, query_memory.MAX_RECORD_BYTES) <= budget.for_queries


@pytest.mark.parametrize(
    ("limit", "statistics", "is_own", "expected_mb"),
    [
        (300 * MB, f"anon {MB}\nfile {9 * MB}\npagetables {MB}\nshmem {MB}\nanon_thp {MB}\n", True, (300, 3)),
        (2**63 - 4096, f"rss {MB}\nshmem {MB}\ntotal_rss {MB}\n", True, (200, 2)),
        ("max", f"anon {MB}\n", False, (200, 0)),
    ],
    ids=["v2", "v1 without a limit", "the node's cgroup"],
)
def test_the_containers_memory_is_read(limit, statistics, is_own, expected_mb, tmp_path, monkeypatch) -> None:
    (tmp_path / "memory.max").write_text(f"{limit}\n")
    (tmp_path / "memory.stat").write_text(statistics)
    (tmp_path / "cgroup.procs").write_text(f"{os.getpid()}\n" if is_own else "")
    monkeypatch.setattr(container_memory, "MEMORY_LIMITS", (tmp_path / "memory.max",))
    found = container_memory.available_bytes(200 * MB), container_memory.used_bytes()
    assert tuple(size // MB for size in found) == expected_mb


@contextmanager
def as_owner_of(pid: int) -> Iterator[None]:
    """prlimit(2) needs the process's real user, or a capability that root may lack in a container."""
    uid = os.getuid()
    os.setresuid(os.stat(f"/proc/{pid}").st_uid, -1, -1)
    try:
        yield
    finally:
        os.setresuid(uid, -1, -1)


class Limited:
    """A real server in a simulated container of 2 GB."""

    def __init__(self, postgres: Postgres, monkeypatch: pytest.MonkeyPatch) -> None:
        self.pid = int((postgres.folder / "data" / "postmaster.pid").read_text().split()[0])
        self.used_mb, self.per_process_mb = 0, None
        monkeypatch.setattr(container_memory, "limit_bytes", lambda: 2048 * MB)
        monkeypatch.setattr(container_memory, "used_bytes", lambda: self.used_mb * MB)
        self._memory = QueryMemory(lambda: {self.pid}, lambda: QueryLimits({}, True, self.per_process_mb))

    def check(self, used_mb: int = 0, per_process_mb: int | None = None) -> None:
        self.used_mb, self.per_process_mb = used_mb, per_process_mb
        with as_owner_of(self.pid):
            self._memory.run_once()


def length(session, megabytes: int) -> int:
    with session.cursor() as cursor:
        cursor.execute("SELECT octet_length(repeat(repeat('x', 1 << 20), %s)) >> 20", (megabytes,))
        return cursor.fetchone()[0]


def test_a_query_over_the_limit_fails_until_the_limit_is_turned_off(postgres, monkeypatch) -> None:
    limited = Limited(postgres, monkeypatch)
    with closing(postgres.connect()) as earlier:
        limited.check(per_process_mb=32)
        with closing(postgres.connect()) as later:
            for session in (earlier, later):
                with pytest.raises(psycopg2.errors.OutOfMemory):
                    length(session, 33)
                assert length(session, 1) == 1
        limited.check(per_process_mb=0)
        assert length(earlier, 33) == 33
    with as_owner_of(limited.pid):
        assert resource.prlimit(limited.pid, resource.RLIMIT_DATA) == resource.getrlimit(resource.RLIMIT_DATA)


def test_a_full_container_stops_only_the_large_session(postgres, monkeypatch) -> None:
    limited = Limited(postgres, monkeypatch)
    with closing(postgres.connect()) as large, closing(postgres.connect()) as small:
        large.cursor().execute(f"BEGIN; {HOLD}; SAVEPOINT s")
        limited.check(used_mb=1800)
        assert length(small, 20) == 20
        with pytest.raises(psycopg2.errors.OutOfMemory):
            length(large, 40)
        large.cursor().execute("ROLLBACK TO s")
        limited.check(used_mb=500)
        assert length(large, 40) == 40
        before = counts()[Reason.MEMORY]
        limited.check(used_mb=2000)
        assert counts()[Reason.MEMORY] == before + 1
        with pytest.raises(psycopg2.OperationalError):
            length(large, 1)
        assert length(small, 1) == 1


@pytest.mark.full
def test_a_backend_that_waits_for_a_standby_is_not_chosen_to_free_memory(postgres, monkeypatch) -> None:
    limited = Limited(postgres, monkeypatch)
    # PL/pgSQL variables outlive a COMMIT inside their block, so the backend is large while it waits.
    block = "DO $$DECLARE held text = repeat(repeat('x', 1 << 20), 40); BEGIN CREATE TABLE hidden (); COMMIT; END$$"
    with closing(postgres.connect()) as session, unacknowledged_commit(postgres, session, block):
        assert query_memory._statm(session.info.backend_pid)[5] * query_memory.PAGE_BYTES > 40 * MB
        before = counts()
        limited.check(used_mb=2000)
        assert counts() == before
        await_row(postgres, "SELECT WHERE to_regclass('hidden') IS NULL")


@pytest.mark.full
def test_replay_and_replication_have_no_limit(postgres, monkeypatch) -> None:
    on_primary = Limited(postgres, monkeypatch)
    on_primary.check(per_process_mb=48)
    with standby_of(postgres) as standby, closing(postgres.connect()) as session, session.cursor() as cursor:
        on_standby = Limited(standby, monkeypatch)
        await_row(postgres, "SELECT FROM pg_stat_replication WHERE state = 'streaming'")
        for server, limited in ((postgres, on_primary), (standby, on_standby)):
            limited.check(per_process_mb=48)
            own = "SELECT array_agg(pid) FROM pg_stat_activity WHERE backend_type <> 'client backend'"
            [pids] = await_row(server, f"{own} AND backend_type <> 'autovacuum worker'")
            with as_owner_of(limited.pid):
                limits = {resource.prlimit(pid, resource.RLIMIT_DATA)[0] for pid in pids}
            assert limits == {resource.RLIM_INFINITY}
        cursor.execute(
            "SELECT pg_logical_emit_message(true, 'x', repeat(repeat('x', 1 << 20), 30 + (random() * 0)::int))"
        )
        await_row(standby, f"SELECT WHERE pg_last_wal_replay_lsn() >= '{cursor.fetchone()[0]}'")
        before = counts()
        on_standby.check(used_mb=2000, per_process_mb=48)
        assert counts() == before


@pytest.mark.full
def test_a_parallel_workers_size_counts_hash_tables_but_not_shared_buffers(postgres, monkeypatch) -> None:
    Limited(postgres, monkeypatch).check(per_process_mb=0)
    parallel = (
        "SET parallel_setup_cost = 0; SET parallel_tuple_cost = 0; SET parallel_leader_participation = off"
    )
    pages = query_memory._statm(int((postgres.folder / "data" / "postmaster.pid").read_text().split()[0]))
    budget = Budget(1024 * MB, (pages[0] - pages[5]) * query_memory.PAGE_BYTES)
    with closing(postgres.connect()) as session, session.cursor() as cursor, ThreadPoolExecutor(1) as thread:

        def size_of_worker(query: str) -> int:
            """Measure the only worker while it sleeps at the last row."""
            running = thread.submit(cursor.execute, query)
            try:
                [pid] = await_row(postgres, "SELECT pid FROM pg_stat_activity WHERE wait_event = 'PgSleep'")
                return query_memory._backend(pid, budget).shared
            finally:
                session.cancel()
                assert isinstance(running.exception(), psycopg2.errors.QueryCanceled)

        cursor.execute(
            "CREATE TABLE wide WITH (parallel_workers = 4) AS "
            "SELECT n, repeat('x', 1000) AS t FROM generate_series(1, 25000) n"
        )
        cursor.execute(f"ANALYZE wide; {parallel}; SET work_mem = '200MB'; SET max_parallel_workers = 1")
        sleeps = "CASE WHEN {} THEN pg_sleep(60)::text END IS NULL"
        assert size_of_worker(f"SELECT count(*) FROM wide WHERE {sleeps.format('n = 25000')}") < 4 * MB
        join = "SELECT max(a.t || b.t) FROM wide a JOIN wide b USING (n)"
        assert size_of_worker(f"{join} WHERE {sleeps.format('a.n + b.n = 50000')}") > 20 * MB
