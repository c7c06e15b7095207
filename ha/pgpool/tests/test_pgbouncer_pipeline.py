"""Resuming a real PgBouncer after a server login has failed."""

import os
import signal
from contextlib import closing

from ha.pgpool import pgbouncer_process
from ha.pgpool.pgbouncer_pipeline import pipeline
from ha.pgpool.tests.test_budget_with_pgbouncer import HERE, pooler, pytestmark, server  # noqa: F401


def test_a_query_that_arrives_together_with_the_resume_is_served(pooler, monkeypatch):  # noqa: F811
    def write_while_descheduled(console, messages, write=os.write):
        pooler._child.send_signal(signal.SIGSTOP)
        os.waitpid(pooler._child.pid, os.WUNTRACED)
        write(console, messages)
        write(late.fileno(), pipeline("SELECT 1"))
        pooler._child.send_signal(signal.SIGCONT)

    def is_waiting():
        return any(row["cl_waiting"] for row in pooler.execute("SHOW POOLS"))

    with (
        closing(pooler.log_in("shop", "tenant0")) as early,
        closing(pooler.log_in("shop", "tenant0")) as late,
    ):
        pooler.set_upstream("127.0.0.2", [])  # PostgreSQL does not listen there.
        os.write(early.fileno(), pipeline("SELECT 1"))
        assert pgbouncer_process._within(10, is_waiting)
        pooler.interrupt()
        pooler.set_upstream(HERE, [])
        monkeypatch.setattr(os, "write", write_while_descheduled)
        pooler.resume()
        for session in (early, late):
            os.set_blocking(session.fileno(), True)
            assert b"SELECT 1" in os.read(session.fileno(), 1000)
