"""Find what rules out a major upgrade before anything stops. Each message says what to do about it."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from typing import Any

from ha.postgres.limits.disk_space import MB, DiskSpace
from ha.postgres.monitoring.status import Answers, NodeStatus
from ha.postgres.server import Server

__all__ = [
    "UpgradeRefused",
    "backup_problems",
    "database_problems",
    "databases",
    "in_each_database",
    "instance_problems",
    "named",
    "query_catalog",
    "version_problem",
]

CATALOG_TIMEOUT = "SET statement_timeout = '10min';"
"""Replaces the agent's usual 10 s, which are too short for millions of objects on a slow disk."""
MAX_NAMED = 5
DATABASES = "SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2 ORDER BY 1"
UNSUPPORTED = {
    "SELECT spcname FROM pg_tablespace WHERE oid >= 16384": (
        "tablespaces are not supported ({}): move their objects to pg_default, and drop them"
    ),
    "SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical'": (
        "logical replication slots are not carried over ({}): stop their consumers, drop the slots with "
        "pg_drop_replication_slot(), and create them again after the upgrade"
    ),
    "SELECT subname FROM pg_subscription": (
        "subscriptions are not carried over ({}): drop them, and create them again after the upgrade"
    ),
    "SELECT gid FROM pg_prepared_xacts": "prepared transactions are open ({}): commit them or roll them back",
}
"""Maps a query for names to the error message if it finds any."""
TABLES = "SELECT count(*) FROM pg_class WHERE relkind IN ('r', 'p') AND oid >= 16384"
LOCKS = """
SELECT current_setting('max_locks_per_transaction')::int,
       current_setting('max_connections')::int + current_setting('max_prepared_transactions')::int
"""
"""The lock table has space for at least the product of these two. Its further space is left to the clients."""


class UpgradeRefused(RuntimeError):
    """The upgrade cannot run or has failed, and the old version's data is intact. The message says why."""


def named(names: list[str]) -> str:
    """Return the first few names, and the number of the others."""
    more = f" and {len(names) - MAX_NAMED} more" if len(names) > MAX_NAMED else ""
    return ", ".join(names[:MAX_NAMED]) + more


def version_problem(running: int, wanted: int) -> str | None:
    """Return why there is nothing to upgrade to, or None."""
    if wanted > running:
        return None
    return (
        f"PostgreSQL {running} is running, and the settings ask for {wanted}: "
        "raise postgres.version, build the images, apply the manifests, and wait for the rollout"
    )


def instance_problems(
    me: NodeStatus, others: Answers, wanted: int, needed_bytes: Callable[[DiskSpace | None], int]
) -> list[str]:
    """Return why the instances are not ready. `others` are all other instances, read replicas included."""
    if me.primary_in_epoch is None:
        return [f"{me.name} is not the primary"]
    problems = []
    for name, status in {me.name: me, **others}.items():
        if status is None:
            problems.append(f"{name} does not respond: wait until `kube-flask status` is healthy")
        elif wanted not in status.majors:
            problems.append(f"the image of {name} has no PostgreSQL {wanted}: wait for the rollout")
        elif status is not me and not (status.streaming and status.following == me.primary_in_epoch):
            problems.append(
                f"{name} does not stream from the primary: wait until `kube-flask status` is healthy"
            )
        elif status.corrupt or status.damage or status.paused:
            problems.append(f"{name} has damaged data or has paused its replay: see `kube-flask status`")
        elif status.free_bytes is not None and status.free_bytes < (
            needed := needed_bytes(status.disk_space)
        ):
            problems.append(f"{name} has less than {needed // MB} MB of free space: enlarge its volume")
    return problems


def backup_problems(backups: Mapping[str, Any] | None) -> list[str]:
    """Return why the old version could not be restored after the upgrade. `backups` is the primary's backup status."""
    if backups is None:
        why = "backups are off"
    elif backups["error"]:
        why = f"backups fail ({backups['error']})"
    elif backups["last"] is None or backups["broken"]:
        why = "there is no complete backup yet"
    else:
        return []
    remedy = "enable them" if backups is None else "see `kube-flask status`"
    return [f"{why}, so the upgrade could not be undone: {remedy}, or add --no-way-back"]


def database_problems(server: Server) -> list[str]:
    """Return a message for each kind of object that the upgrade does not support. Raises psycopg2.Error."""
    found = {message: [name for (name,) in server.query(query)] for query, message in UNSUPPORTED.items()}
    unsupported = [message.format(named(names)) for message, names in found.items() if names]
    return unsupported + _lock_problems(server)


def _lock_problems(server: Server) -> list[str]:
    """Return why the schema cannot be dumped. pg_dump locks all tables, and a full lock table fails clients too."""
    [(each, sessions)] = server.query(LOCKS)
    database, tables = max(in_each_database(server, TABLES), key=lambda row: row[1])
    if tables <= each * sessions:
        return []
    return [
        f"the database {database} has {tables} tables, and PostgreSQL has locks for {each * sessions}: "
        f"raise max_locks_per_transaction to {math.ceil(tables / sessions)} or more"
    ]


def databases(server: Server) -> list[str]:
    """Return the databases that pg_upgrade carries over. Raises psycopg2.Error."""
    return [name for (name,) in server.query(DATABASES)]


def query_catalog(server: Server, database: str, query: str) -> list[tuple[Any, ...]]:
    """Run a query that may take long, and return its rows. Raises psycopg2.Error."""
    return server.query(CATALOG_TIMEOUT + query, dbname=database)


def in_each_database(server: Server, query: str) -> list[tuple[Any, ...]]:
    """Return the query's rows from all databases, each with the database's name first. Raises psycopg2.Error."""
    return [(name, *row) for name in databases(server) for row in query_catalog(server, name, query)]
