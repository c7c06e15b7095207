"""A lockout in PostgreSQL stops new clients at both ports of every pooler pod. ha/pgpool/tests has the long table."""

import time
from contextlib import closing, suppress
from functools import partial

import psycopg2
import pytest

from e2e.support.platform import PID, log_in, pgbouncer_endpoints, pgpool_endpoints, primary, psql
from e2e.support.waiting import eventually
from e2e.test_pg_hba import apply  # noqa: F401
from ha.tests.local_postgres import rows
from kube_flask.chaos.deadlines import DEADLINES

pytestmark = [pytest.mark.full, pytest.mark.pooler]
NAME, WITHIN_S, WATCHED_S = "locked", 5, 1
DATABASE = f"ALTER DATABASE {NAME}"
LOCKOUTS = [
    (f"REVOKE ALL ON DATABASE {NAME} FROM PUBLIC, todo", f"GRANT ALL ON DATABASE {NAME} TO todo"),
    (f"{DATABASE} CONNECTION LIMIT 0", f"{DATABASE} CONNECTION LIMIT -1"),
    (f"{DATABASE} ALLOW_CONNECTIONS false", f"{DATABASE} ALLOW_CONNECTIONS true"),
]
"""For `todo`, whose password pgpool knows. Each lockout has its reversal."""


def test_postgresql_decides_every_login(target, kubectl, apply):  # noqa: F811
    sql = partial(psql, kubectl, primary(target).name)
    routes = [(one, NAME) for one in (*pgpool_endpoints(target), *pgbouncer_endpoints(target).values())]
    routes.append((routes[0][0], "read-write-split"))

    def admitting(**login):
        found = []
        for route in routes:
            with (
                suppress(psycopg2.OperationalError),
                closing(log_in(target, *route, dbname=NAME, **login)) as one,
            ):
                found.append(route)
                rows(one, PID)
        return found

    def check(lock_out, undo, **login):
        eventually(partial(admitting, **login), routes.__eq__, within=DEADLINES.served)
        try:
            lock_out()
            # Clients keep logging in, which would keep a cached connection alive.
            locked_at = time.monotonic()
            while (since_s := time.monotonic() - locked_at) < WITHIN_S + WATCHED_S:
                assert not admitting(**login) or since_s < WITHIN_S, lock_out
                time.sleep(0.1)
        finally:
            undo()

    sql(f"CREATE DATABASE {NAME}", f"CREATE ROLE {NAME} LOGIN PASSWORD '{NAME}'")
    try:
        as_role = {"user": NAME, "password": NAME}
        check(partial(sql, f"ALTER ROLE {NAME} NOLOGIN"), partial(sql, f"ALTER ROLE {NAME} LOGIN"), **as_role)
        check(partial(apply, "host all all all reject"), partial(apply, ""), **as_role)
        for lockout, reversal in LOCKOUTS:
            check(partial(sql, lockout), partial(sql, reversal))
    finally:
        sql(f"DROP DATABASE {NAME} WITH (FORCE)", f"DROP ROLE {NAME}")
