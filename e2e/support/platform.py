"""The platform as the tests see it, through the instrument's eyes."""

from __future__ import annotations

import json
import time
from contextlib import closing
from typing import Any

import psycopg2
import psycopg2.extensions

from chaos.clients.postgres import Endpoint, parameters
from chaos.deadlines import DEADLINES
from chaos.kube import COMPONENT
from chaos.targets.health import STATUS, Server
from chaos.targets.kind import KindTarget
from e2e.support.kubectl import Kubectl
from e2e.support.waiting import eventually

__all__ = [
    "crashes",
    "each_pooled",
    "leads_again",
    "log_in",
    "nobody_leads",
    "primaries",
    "primary",
    "psql",
    "query",
    "status",
    "successor",
    "switch_over",
    "wait_healthy",
]

CONNECT_S = 5
CRASH = "was terminated by segmentation fault"
"""Of a WARNING by pgpool's main process (reaper in pgpool_main.c)."""


def wait_healthy(target: KindTarget) -> None:
    """Wait until nothing is wrong. Raises AssertionError with what still is."""
    eventually(target.troubles, lambda seen: not seen, within=DEADLINES.healthy)


def crashes(kubectl: Kubectl, since: str) -> list[str]:
    """Return what pgpool has said of crashed children since then (RFC 3339). Raises Refused."""
    pods = (f"--selector={COMPONENT}=pgpool", "--container=pgpool", "--prefix", "--tail=-1")
    return [line for line in kubectl("logs", *pods, f"--since-time={since}").splitlines() if CRASH in line]


def primaries(target: KindTarget) -> list[Server]:
    """Return who says that it is primary."""
    return [server for server in target.access.monitor.servers() if server.role == "primary"]


def primary(target: KindTarget) -> Server:
    """Return the one primary. Raises AssertionError when there is none or there are two."""
    found = primaries(target)
    assert len(found) == 1, f"there must be one primary: {found}"
    return found[0]


def nobody_leads(target: KindTarget, seconds: float) -> None:
    """Look again and again for so long, and raise AssertionError when anybody says that it is primary."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        assert primaries(target) == []


def successor(target: KindTarget, old: Server, within: float = DEADLINES.promoted) -> Server:
    """Wait for another primary than the old one, and return it. Raises AssertionError when there is none in time."""
    [new] = eventually(
        lambda: primaries(target),
        lambda seen: len(seen) == 1 and seen[0].name != old.name,
        within=within,
    )
    return new


def leads_again(target: KindTarget, old: Server) -> None:
    """Wait until the old primary, and nobody else, leads on a new timeline. Raises AssertionError."""
    eventually(
        lambda: [(server.name, server.timeline) for server in primaries(target)],
        lambda seen: seen == [(old.name, old.timeline + 1)],
        within=DEADLINES.cut_off,
    )


def each_pgpool(target: KindTarget) -> list[Endpoint]:
    """An address for each pgpool pod, where the clients' one leads to any of them."""
    [service] = target.access.clients.pgpool
    return [Endpoint(service.host, port) for port in target.access.pool_ports().values()]


def each_pooled(target: KindTarget) -> dict[str, Endpoint]:
    """The address of PgBouncer in each pool, by the pod's name."""
    return target.access.pooled_by_pod()


def switch_over(target: KindTarget, kubectl: Kubectl, *heir: str) -> Server:
    """Have the primary hand over, to this member if one is named, and return the new one. Raises Refused."""
    old = primary(target)
    kubectl("exec", old.name, "--container=postgres", "--", "ha", "switchover", *heir)
    return successor(target, old)


def log_in(
    target: KindTarget, endpoint: Endpoint, application_name: str, **changed: object
) -> psycopg2.extensions.connection:
    """Log in as the clients do; each statement is a transaction. Raises psycopg2.Error.

    changed: other keywords of libpq than theirs.
    """
    usual = parameters([endpoint], target.access.clients.login(application_name))
    conn: psycopg2.extensions.connection = psycopg2.connect(
        **{**usual, "connect_timeout": CONNECT_S, **changed}
    )
    conn.autocommit = True
    return conn


def query(
    target: KindTarget, endpoint: Endpoint, application_name: str, statement: str, *values: str
) -> list[tuple[object, ...]]:
    """Run statements on a connection of its own and return the rows of the last one. Raises psycopg2.Error."""
    with closing(log_in(target, endpoint, application_name)) as conn, conn.cursor() as cursor:
        cursor.execute(statement, values or None)
        return list(cursor.fetchall()) if cursor.description else []


def psql(kubectl: Kubectl, pod: str, *statements: str, database: str = "postgres") -> list[str]:
    """Run statements in one session of the superuser in a member's own pod; return the words they print.

    Raises Refused.
    """
    login = ("--host=/run/postgresql", "--username=postgres", f"--dbname={database}")
    commands = [f"--command={statement}" for statement in statements]
    return kubectl("exec", pod, "--container=postgres", "--", "psql", *login, "-qAt", *commands).split()


def status(kubectl: Kubectl, member: str) -> Any:
    """Return what `ha status --json` says in a member's own pod, healthy or not. Raises Refused."""
    return json.loads(kubectl("exec", member, "--container=postgres", "--", "sh", "-c", STATUS))
