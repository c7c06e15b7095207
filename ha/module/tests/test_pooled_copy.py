"""A COPY that fails while its client still sends rows disturbs neither that client nor the next one."""

import ctypes
import io
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import psycopg2
import psycopg2._psycopg
import pytest

from ha.module.tests.pooled import libpq, ports_of, value
from ha.tests.local_postgres import rows
from ha.tests.waiting import until

pytestmark = pytest.mark.full
COPY, MANY = "COPY public.orders FROM STDIN", "1\n" * 2_000_000


@pytest.fixture(params=[False, True], ids=["default", "with reset"])
def ports(shop, monkeypatch, request):
    monkeypatch.setattr("ha.pgpool.pgbouncer_limits.Limiter.pool_size", 1)
    with ports_of(shop, needs_reset=request.param) as found:
        # Without the module's help, clients would hang.
        found.pooler.execute("SET query_timeout = 10")
        found.pooler.execute("SET query_wait_timeout = 10")
        yield found


def copy(session, statement, text):
    with closing(session.cursor()) as cursor:
        cursor.copy_expert(statement, io.StringIO(text), size=100_000)


@pytest.mark.parametrize("statement", [COPY, f"{COPY} (FORMAT binary)"], ids=["in a row", "before the rows"])
def test_another_client_goes_on_beside_large_failed_copies(ports, statement):
    mine, other, stop = ports.pooled(), ports.pooled(), threading.Event()
    rows(mine, "SET search_path = acme")

    def read():
        while not stop.wait(0.001):
            assert value(other, "TABLE who") == "public"

    with ThreadPoolExecutor(1) as thread:
        reading = thread.submit(read)
        try:
            for _ in range(5):
                with pytest.raises(psycopg2.DataError):
                    copy(mine, statement, "no number\n" + MANY)
        finally:
            stop.set()
        reading.result()
    until(lambda: not ports.pooler.busy())
    assert value(mine, "TABLE who") == "acme"


def test_a_copy_that_fails_after_its_last_row_reports_its_error(ports):
    mine = ports.pooled()
    for begin, end in (("SELECT 1", "SELECT 1"), ("BEGIN", "ROLLBACK")):
        rows(mine, begin)
        with pytest.raises(psycopg2.DataError):
            copy(mine, COPY, "no number")
        rows(mine, end)
    copy(mine, COPY, "-7\n")
    with pytest.raises(psycopg2.errors.DivisionByZero):
        rows(mine, "SELECT 1 / 0")
    assert rows(mine, "DELETE FROM orders RETURNING n") == [(-7,)]


def test_a_backend_that_waits_for_the_remaining_rows_can_be_terminated(ports):
    mine = ports.pooled()
    library, connection = ctypes.CDLL(psycopg2._psycopg.__file__), ctypes.c_void_p(mine.pgconn_ptr)
    backend = f"FROM pg_stat_activity WHERE pid = {value(mine, 'SELECT pg_backend_pid()')}"
    libpq(mine, "PQexec", COPY.encode())
    for row in (b"no number\n", b"1\n"):
        library.PQputCopyData(connection, row, len(row))
    library.PQflush(connection)
    until(lambda: ports.server.query(f"SELECT {backend} AND state = 'idle' AND wait_event = 'ClientRead'"))
    assert ports.server.query(f"SELECT pg_terminate_backend(pid, 5000) {backend}") == [(True,)]
