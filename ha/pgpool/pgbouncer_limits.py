"""Apply the connection budget (connection_budget.py) to a running PgBouncer through its console."""

from __future__ import annotations

import logging
import time
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from typing import Any

from ha.pgpool.connection_budget import Budget, Limits, PoolUsage, limits, over_their_share
from ha.postgres.sessions.quoting import quoted

__all__ = ["CALM_S", "CONSOLE", "Limiter"]

log = logging.getLogger("ha.pooled")
CONSOLE = "pgbouncer"
"""The name of the admin console's database and user."""
CALM_S, BUSY_S = 0.5, 0.1
"""The polling interval, and the one while clients wait or half of the budget is in use."""
SHORT_IDLE_S = "0.1"
"""server_idle_timeout while connections are short. PgBouncer checks it three times a second."""
RECONNECT_EVERY_S = 1.0


class Limiter:
    """Keeps PgBouncer's limits in line with its usage. The caller serialises calls. Methods raise QueryFailed.

    All limits are global, so no role or database name gets into PgBouncer's configuration file.
    """

    def __init__(self, execute: Callable[[str], list[dict[str, Any]]], budget: Budget) -> None:
        self._execute, self.budget = execute, budget
        self.limits = limits(budget, ())
        self.least_pool = 1
        """A lower bound for the pool size."""
        self.spared: Collection[str] = ()
        """The databases that must keep their connections, because these make a waiting DROP DATABASE fail."""
        self._applied: Limits | None = None
        self._usual_idle_s: str | None = None
        self._reconnect_at = 0.0

    @property
    def pool_size(self) -> int:
        """The present value for default_pool_size."""
        return max(self.limits.pool, self.least_pool)

    def forget(self) -> None:
        """Note that PgBouncer's limits were changed elsewhere, so that the next poll sets them again."""
        self._applied = None

    def poll(self) -> float:
        """Adjust the limits once, and return the seconds until the next poll."""
        pools = self._pools()
        self.limits = limits(self.budget, pools)
        self._apply()
        if time.monotonic() >= self._reconnect_at and (over := over_their_share(self.budget, pools)):
            self._reconnect_at = time.monotonic() + RECONNECT_EVERY_S
            self._shrink(over)
        is_busy = any(one.waiting for one in pools) or 2 * sum(one.held for one in pools) > self.budget.total
        return BUSY_S if is_busy else CALM_S

    def _pools(self) -> list[PoolUsage]:
        return [PoolUsage.read(row) for row in self._execute("SHOW POOLS") if row["database"] != CONSOLE]

    def _apply(self) -> None:
        wanted = Limits(self.pool_size, self.limits.role_or_database, self.limits.closes_idle)
        if wanted == self._applied:
            return
        if self._usual_idle_s is None:
            config = {row["key"]: row["value"] for row in self._execute("SHOW CONFIG")}
            self._usual_idle_s = config["server_idle_timeout"]
        self._applied = None
        for name, value in {
            "default_pool_size": wanted.pool,
            "max_db_connections": wanted.role_or_database,
            "max_user_connections": wanted.role_or_database,
            "server_idle_timeout": SHORT_IDLE_S if wanted.closes_idle else self._usual_idle_s,
        }.items():
            self._execute(f"SET {name} = '{value}'")
        self._applied = wanted

    def _shrink(self, over: Sequence[PoolUsage]) -> None:
        """Make these pools close each connection after its transaction. They then reopen only up to the new size."""
        servers = self._execute("SHOW SERVERS")
        staying = Counter((row["database"], row["user"]) for row in servers if not row["close_needed"])
        databases = {pool.database for pool in over if staying[pool.database, pool.role] > self.pool_size}
        if not databases:
            return
        # RECONNECT aborts server logins, after which PgBouncer refuses that pool's clients. So stop the pools from
        # growing, and leave a database with a pending login for the next time.
        self.forget()
        self._execute("SET default_pool_size = 1")
        logging_in = {row["database"] for row in self._execute("SHOW POOLS") if row["sv_login"]}
        for database in databases.difference(logging_in, self.spared):
            log.debug("taking back server connections of the database %r", database)
            self._execute(f"RECONNECT {quoted(database)}")
        self._apply()
