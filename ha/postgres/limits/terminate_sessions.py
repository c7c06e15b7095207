"""Terminate sessions with SQL, and log and count each one."""

from __future__ import annotations

from ha.base.terminations import Reason, record
from ha.base.twin_logins import twin
from ha.postgres.server import Server

__all__ = ["terminate_clients", "terminate_selected"]

AGENTS = ", ".join(f"'{role}', '{twin(role)}'" for role in ("repmgr", "monitor"))
TERMINATE_CLIENTS = f"""
SELECT pid, usename, datname, pg_terminate_backend(pid) FROM pg_stat_activity
WHERE backend_type = 'client backend' AND client_addr IS NOT NULL AND usename NOT IN ({AGENTS})
"""


def terminate_selected(server: Server, statement: str, reason: Reason, why: str) -> None:
    """Run a statement that returns pid, role, database and pg_terminate_backend(). Raises psycopg2.Error."""
    for pid, role, database, was_signalled in server.query(statement):
        if was_signalled:
            record(reason, f"pid {pid} of {role!r} in {database!r}", why)


def terminate_clients(server: Server, reason: Reason, why: str) -> None:
    """Terminate all sessions over the network except those of the agents. Raises psycopg2.Error."""
    terminate_selected(server, TERMINATE_CLIENTS, reason, why)
