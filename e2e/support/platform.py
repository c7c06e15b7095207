"""Queries and waits for the state of the platform under test, using the chaos suite's target.

The platform is the kube-flask installation under test. A pooler is a pod that runs pgpool and PgBouncer. The target is
the object through which the chaos suite reaches the cluster.
"""

from __future__ import annotations

import json
import sys
import time
from contextlib import closing
from typing import Any

import psycopg2
import psycopg2.extensions

from e2e.support.kubectl import Kubectl
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings
from kube_flask.chaos.clients.postgres import Endpoint, parameters
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.kube import COMPONENT
from kube_flask.chaos.targets.health import STATUS, Server
from kube_flask.chaos.targets.kind import KindTarget

__all__ = [
    "PID",
    "PROMOTE",
    "assert_no_primary",
    "crashes",
    "kube_flask_command",
    "log_in",
    "pgbouncer_endpoints",
    "pod_uids",
    "primaries",
    "primary",
    "psql",
    "query",
    "status",
    "switch_over",
    "wait_healthy",
    "wait_new_primary",
    "wait_reelected",
]

CONNECT_S = 5
CRASH = "was terminated by segmentation fault"
"""Part of the WARNING that pgpool's main process logs when a child crashes (reaper in pgpool_main.c)."""
# Not pg_promote(): the agent may stop the server before that session has received its result.
PROMOTE = ("pg_ctl", "promote", "--no-wait", "--pgdata=/var/lib/postgresql/pgdata")
PID = "SELECT pg_backend_pid()"


def wait_healthy(target: KindTarget) -> None:
    """Wait until the platform is healthy. Raises AssertionError with the remaining problems."""
    eventually(target.troubles, lambda seen: not seen, within=DEADLINES.healthy)


def crashes(kubectl: Kubectl, since: str) -> list[str]:
    """Return pgpool's log lines about crashed child processes after a time from `since_now`. Raises Refused."""
    pods = (f"--selector={COMPONENT}=pgpool", "--container=pgpool", "--prefix", "--tail=-1")
    return [line for line in kubectl("logs", *pods, since).splitlines() if CRASH in line]


def kube_flask_command(settings: Settings, *words: str) -> list[str]:
    """Return a `kube-flask` command line for the cluster and namespace of the settings."""
    cluster = f"--kubeconfig={settings.kubeconfig}", f"--context={settings.context}"
    return [
        sys.executable,
        "-m",
        "kube_flask",
        *words,
        *cluster,
        f"--namespace={settings.namespace}",
    ]


def pod_uids(target: KindTarget, *workloads: str) -> set[str]:
    """Return the UIDs of the workloads' pods, which change when a pod is replaced."""
    return {pod.uid for name in workloads for pod in target.access.kube.pods(name)}


def primaries(target: KindTarget) -> list[Server]:
    """Return the instances that report being primary."""
    return [server for server in target.access.monitor.servers() if server.role == "primary"]


def primary(target: KindTarget) -> Server:
    """Return the primary. Raises AssertionError unless there is exactly one."""
    found = primaries(target)
    assert len(found) == 1, f"there must be one primary: {found}"
    return found[0]


def assert_no_primary(target: KindTarget, seconds: float) -> None:
    """Poll for `seconds`, and raise AssertionError if any instance reports being primary."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        assert primaries(target) == []


def wait_new_primary(target: KindTarget, old: Server, within: float = DEADLINES.promoted) -> Server:
    """Wait until an instance other than `old` is the only primary, and return it. Raises AssertionError."""
    with target.access.monitor.polling() as servers:
        [new] = eventually(
            lambda: [server for server in servers() if server.role == "primary"],
            lambda seen: len(seen) == 1 and seen[0].name != old.name,
            within=within,
        )
    return new


def wait_reelected(target: KindTarget, old: Server) -> None:
    """Wait until `old` is the only primary again, on the next timeline. Raises AssertionError."""
    eventually(
        lambda: [(server.name, server.timeline) for server in primaries(target)],
        lambda seen: seen == [(old.name, old.timeline + 1)],
        within=DEADLINES.cut_off,
    )


def pgpool_endpoints(target: KindTarget) -> list[Endpoint]:
    """Return one pgpool endpoint per pooler pod, bypassing the Service's load balancing."""
    [service] = target.access.clients.pgpool
    return [Endpoint(service.host, port) for port in target.access.pool_ports().values()]


def pgbouncer_endpoints(target: KindTarget) -> dict[str, Endpoint]:
    """Return the PgBouncer endpoint of each pooler pod, keyed by pod name."""
    return target.access.pooled_by_pod()


def switch_over(target: KindTarget, kubectl: Kubectl, *candidate: str) -> Server:
    """Run a switchover, to `candidate` if given, and return the new primary. Raises Refused."""
    old = primary(target)
    kubectl("exec", old.name, "--container=postgres", "--", "ha", "switchover", *candidate)
    return wait_new_primary(target, old)


def log_in(
    target: KindTarget, endpoint: Endpoint, application_name: str, **changed: object
) -> psycopg2.extensions.connection:
    """Open an autocommit connection with the test clients' credentials. Raises psycopg2.Error.

    `changed` overrides libpq connection parameters.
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
    """Run SQL on a new connection and return the rows of its last statement. Raises psycopg2.Error."""
    with closing(log_in(target, endpoint, application_name)) as conn, conn.cursor() as cursor:
        cursor.execute(statement, values or None)
        return list(cursor.fetchall()) if cursor.description else []


def psql(kubectl: Kubectl, pod: str, *statements: str, database: str = "postgres") -> list[str]:
    """Run statements in one superuser session inside an instance's pod. Return the output, split at whitespace.

    Raises Refused.
    """
    login = ("--host=/run/postgresql", "--username=postgres", f"--dbname={database}")
    commands = [f"--command={statement}" for statement in statements]
    return kubectl("exec", pod, "--container=postgres", "--", "psql", *login, "-qAt", *commands).split()


def status(kubectl: Kubectl, instance: str) -> Any:
    """Return the parsed `ha status --json` from an instance's pod, even if it is unhealthy. Raises Refused."""
    return json.loads(kubectl("exec", instance, "--container=postgres", "--", "sh", "-c", STATUS))
