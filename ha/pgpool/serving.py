"""Check whether pgpool and PgBouncer in this pod serve a new client, for `ha status` and the metrics.

The pod's readiness does not use these results: a full pooler must keep its clients and its place in the Services.
"""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from ha.base import twin_logins
from ha.pgpool.pgbouncer_control import PooledPort
from ha.pgpool.pgbouncer_limits import CONSOLE
from ha.pgpool.pooler_state import Pool
from ha.postgres.monitoring.serving import LOGIN_S, Cause, Verdict, failed_login, patiently
from ha.postgres.sessions.platform_sessions import HOME
from ha.postgres.sessions.sql import QueryFailed, ask

__all__ = ["PoolerChecks", "check_pgbouncer", "exhausted_pools", "stuck_pools"]

Row = Mapping[str, Any]
STUCK_S = 10
"""A PgBouncer pool is stuck if it has given no client a server connection for this long."""


class PoolerChecks:
    """Logs in at both ports of this pod when asked to."""

    def __init__(self, pool: Pool) -> None:
        self._pool = pool
        self._checks = {"pgpool": patiently(self._check_pgpool)}
        if pooled := pool.pooled:
            self._checks["pgbouncer"] = patiently(lambda: check_pgbouncer(pooled))

    def verdicts(self, within_s: float) -> dict[str, Verdict | None]:
        """Run the checks in parallel, and return their results by pooler."""
        pending = {name: check.start() for name, check in self._checks.items()}
        deadline = time.monotonic() + within_s
        return {name: result(deadline) for name, result in pending.items()}

    def _check_pgpool(self) -> Verdict:
        settings, usage = self._pool.settings, self._pool.usage
        if not self._pool.gate.is_open:
            return Verdict(Cause.CLOSED, "", usage.clients, usage.places)
        # The login below takes a reserved slot, and so never a client's. It would succeed in a full pgpool.
        if usage.clients >= usage.places:
            return Verdict(Cause.FULL, "", usage.clients, usage.places)
        login = twin_logins.login(settings.secrets, "monitor")
        return _log_in(settings.port, login, usage.clients, usage.places)


def _log_in(port: int, login: Mapping[str, str], used: int, limit: int) -> Verdict:
    where = {"host": "127.0.0.1", "port": port, "dbname": HOME, "sslmode": "prefer"}
    try:
        ask("SELECT 1", within_s=LOGIN_S, application_name="ha-status", **where, **login)
    except QueryFailed as error:
        if "max_client_conn" in str(error):
            return Verdict(Cause.FULL, "", used, limit)
        return failed_login(error, used, limit)
    return Verdict(None, "", used, limit)


def check_pgbouncer(pooled: PooledPort) -> Verdict:
    """Look for a pause and for stuck pools, and then log in."""
    pgbouncer = pooled.pgbouncer
    if not pgbouncer.running:
        return Verdict(Cause.DOWN)
    try:
        pools = [row for row in pgbouncer.execute("SHOW POOLS") if row["database"] != CONSOLE]
        used, limit = sum(row["cl_active"] + row["cl_waiting"] for row in pools), pgbouncer.client_limit
        if pgbouncer.is_paused:
            return Verdict(Cause.CLOSED, "", used, limit)
        exhausted = exhausted_pools(pools, pgbouncer.limiter.budget.pool)
        stuck = stuck_pools(exhausted, pgbouncer.execute("SHOW CLIENTS") if exhausted else (), time.time())
    except QueryFailed:
        return Verdict(Cause.DOWN)
    if stuck:
        names = f"the role {stuck[0]['user']!r} in the database {stuck[0]['database']!r}"
        return Verdict(Cause.NO_SERVER_CONNECTION, names, used, limit)
    # Every client's login needs a server connection of this role, so the check adds none of its own.
    return _log_in(*pgbouncer.lookup_login, used, limit)


def exhausted_pools(pools: Iterable[Row], size: int) -> list[Row]:
    """Return the rows of SHOW POOLS in which a new transaction would wait. size: the most connections of a pool."""
    return [
        row
        for row in pools
        if not (row["sv_idle"] or row["sv_used"]) and (row["cl_waiting"] or row["sv_active"] >= size)
    ]


def stuck_pools(exhausted: Sequence[Row], clients: Iterable[Row], now: float) -> list[Row]:
    """Return the exhausted pools whose queue does not move. clients: the rows of SHOW CLIENTS. now: the Unix time.

    The longest wait alone would not show that, because clients with a short timeout leave the queue early.
    """
    last_request: dict[tuple[str, str], float] = defaultdict(float)
    for client in clients:
        if client["link"]:
            at = time.mktime(time.strptime(client["request_time"][:19], "%Y-%m-%d %H:%M:%S"))
            pool = client["database"], client["user"]
            last_request[pool] = max(last_request[pool], at)

    def is_stuck(row: Row) -> bool:
        is_changing = row["sv_login"] or row["sv_tested"]
        is_silent = now - last_request[row["database"], row["user"]] >= STUCK_S
        return bool(row["maxwait"] >= STUCK_S or (is_silent and not is_changing))

    return list(filter(is_stuck, exhausted))
