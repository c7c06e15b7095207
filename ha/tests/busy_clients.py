"""Clients that keep a connection pool saturated, for tests with a real PgBouncer."""

import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

from psycopg2.extensions import connection


@contextmanager
def busy_clients(logins: Sequence[Callable[[], connection]], busy_s: float = 0.2) -> Iterator[None]:
    """Run one client for each login, which repeats a query of `busy_s`. Raise any error that a client gets."""
    stop = threading.Event()

    def work(log_in: Callable[[], connection]) -> None:
        with closing(log_in()) as session, session.cursor() as cursor:
            while not stop.is_set():
                cursor.execute(f"SELECT pg_sleep({busy_s})")

    with ThreadPoolExecutor(len(logins)) as threads:
        workers = [threads.submit(work, log_in) for log_in in logins]
        try:
            yield
        finally:
            stop.set()
    for worker in workers:
        worker.result()
