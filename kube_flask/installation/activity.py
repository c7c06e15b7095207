"""Reads one instance's sessions, lock waits and prepared transactions."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from kube_flask.installation.instances import Instance
from kube_flask.installation.pooler_clients import Origin, Pooler, origin_of
from kube_flask.installation.superuser import OPERATOR, query

__all__ = ["CLIENT", "Activity", "Session", "read_activity", "with_origins"]

CLIENT = "client backend"
PLATFORM_ROLES = ("repmgr", "repmgr.twin", "monitor", "monitor.twin")
PLATFORM_PREFIX = "kube_flask."
OPERATORS_PROGRAMS = ("psql", "pg_dump", "pg_dumpall", "pg_restore", "pgbench", "reindexdb", "vacuumdb")
"""What an operator runs in an instance's pod. Replication, failover and backups need none of them."""
# The query does not shorten any text, because a session in a database with another encoding has invalid UTF-8.
ACTIVITY = """
SELECT json_build_object(
  'sessions', (SELECT coalesce(json_agg(one ORDER BY pid), '[]') FROM (
    SELECT pid, backend_type, coalesce(usename, '') AS role, coalesce(datname, '') AS database,
      coalesce(application_name, '') AS application, coalesce(state, '') AS state,
      coalesce(wait_event, '') AS wait_event, coalesce(query, '') AS query,
      host(client_addr) AS address, client_port AS port, backend_start AS started, xact_start AS transaction_started,
      extract(epoch FROM clock_timestamp() - xact_start) AS transaction_s,
      extract(epoch FROM clock_timestamp() - state_change) AS state_s,
      CASE WHEN wait_event_type = 'Lock' THEN pg_blocking_pids(pid) ELSE '{}' END AS blocked_by
    FROM pg_stat_activity WHERE pid <> pg_backend_pid()) AS one),
  'prepared', (SELECT coalesce(json_agg(one ORDER BY age_s DESC), '[]') FROM (
    SELECT gid, owner AS role, database, extract(epoch FROM clock_timestamp() - prepared) AS age_s
    FROM pg_prepared_xacts) AS one),
  'role_limits', (SELECT coalesce(json_object_agg(rolname, rolconnlimit), '{}') FROM pg_roles
    WHERE rolconnlimit >= 0 AND NOT rolsuper),
  'database_limits', (SELECT coalesce(json_object_agg(datname, datconnlimit), '{}') FROM pg_database
    WHERE datconnlimit >= 0),
  'max_connections', current_setting('max_connections')::int)
"""


@dataclass(frozen=True)
class Session:
    """A row of pg_stat_activity. The times are in seconds."""

    pid: int
    backend_type: str = CLIENT
    role: str = ""
    database: str = ""
    application: str = ""
    state: str = ""
    wait_event: str = ""
    query: str = ""
    address: str | None = None
    port: int | None = None
    started: str = ""
    transaction_started: str | None = None
    transaction_s: float | None = None
    state_s: float | None = None
    blocked_by: Sequence[int] = ()
    """The result of pg_blocking_pids(), in which 0 stands for a prepared transaction."""
    origin: Origin = Origin("socket")  # noqa: RUF009

    @property
    def is_platform(self) -> bool:
        """Whether the session is PostgreSQL's or kube-flask's own.

        Any client can choose an application name, so it counts only over the Unix socket, which no client reaches.
        """
        if self.backend_type != CLIENT:
            return True
        if self.address is None and self.application == OPERATOR:
            return False
        if self.role in PLATFORM_ROLES or self.role.startswith(PLATFORM_PREFIX):
            return True
        return self.address is None and self.application not in OPERATORS_PROGRAMS


@dataclass(frozen=True)
class Activity:
    """What one instance is doing."""

    instance: Instance
    sessions: Sequence[Session]
    prepared: Sequence[Mapping[str, Any]]
    role_limits: Mapping[str, int]
    database_limits: Mapping[str, int]
    max_connections: int


def read_activity(instance: Instance) -> Activity:
    """Query an instance. Raises StepFailed."""
    answer, _ = query(instance.login, ACTIVITY)
    return Activity(instance, [Session(**row) for row in answer.pop("sessions")], **answer)


def with_origins(activity: Activity, poolers: Sequence[Pooler]) -> Activity:
    """Add to each session whether it comes through a pooler, and its real client."""
    pod = activity.instance.login.pod
    sessions = [
        replace(one, origin=origin_of(one.address, one.port, pod, poolers)) for one in activity.sessions
    ]
    return replace(activity, sessions=sessions)
