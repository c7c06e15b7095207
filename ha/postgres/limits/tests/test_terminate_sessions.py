"""A standby that fetches WAL terminates its clients' sessions, and no session of an agent."""

from contextlib import ExitStack, closing

from ha.base.terminations import Reason, counts
from ha.postgres.limits.terminate_sessions import terminate_clients
from ha.tests.local_postgres import Postgres, await_row, rows

AGENTS = ("repmgr", "repmgr.twin", "monitor", "monitor.twin")
CLIENTS = ("shop", "repmgr_reports")


def test_only_clients_are_terminated_and_each_is_counted(postgres: Postgres) -> None:
    before = counts()[Reason.FETCHED_WAL]
    with ExitStack() as stack:
        sessions = {"postgres": stack.enter_context(closing(postgres.connect()))}
        for role in AGENTS + CLIENTS:
            postgres.query(f"CREATE ROLE \"{role}\" LOGIN PASSWORD 'secret'")
            sessions[role] = stack.enter_context(closing(postgres.log_in(role, "secret", "postgres")))
        terminate_clients(postgres, Reason.FETCHED_WAL, "a test")
        await_row(
            postgres, f"SELECT WHERE NOT EXISTS (SELECT FROM pg_stat_activity WHERE usename IN {CLIENTS})"
        )
        for role in ("postgres", *AGENTS):
            assert rows(sessions[role], "SELECT 1") == [(1,)]
    assert counts()[Reason.FETCHED_WAL] == before + len(CLIENTS)
