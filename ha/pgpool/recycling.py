"""Recycle PgBouncer's server connections when the server has changed in a way that they would not notice.

After a recycling, PgBouncer completes no client's login before PostgreSQL has accepted a new server connection of that
role. So PostgreSQL decides, and the agent only has to notice that the decision may have changed. One session with the
primary detects changes of roles, databases and pg_hba.conf. A login trigger may change its decision at any time, so the
server connections of its database are recycled each GAP_S.

A schema change matters only to prepared statements, and is visible only inside its database. So a database with many
server connections that hold prepared statements gets a schema watch, which is one more session. In the other databases,
such server connections are recycled GAP_S after any commit. A short `server_lifetime` would cost a busy pool throughput
all the time, and would leave PgBouncer's cached login response as it is.

PostgreSQL refuses to drop, rename or copy a database that has sessions, and server connections stand for PgBouncer's
clients in that check. So while such a statement waits, they are closed if the database has no clients, and are not
recycled for any reason if it has.
"""

from __future__ import annotations

import logging
import math
import time
from collections import Counter
from collections.abc import Callable, Collection, Mapping
from typing import Any, NamedTuple

from ha.base.settings import Settings
from ha.pgpool.catalog_digests import ACTIVITY, LOGIN_STATE, LoginState, SchemaWatch
from ha.pgpool.login_rules import HbaWatch, VerifierWatch
from ha.pgpool.pgbouncer_control import PooledPort, Upstream
from ha.pgpool.pgbouncer_process import CONSOLE
from ha.pgpool.servers import as_pool_agent
from ha.postgres.sessions.platform_sessions import HOME
from ha.postgres.sessions.sql import QueryFailed, SqlSession

__all__ = ["DatabaseLock", "Recycler", "is_due", "is_unused"]

log = logging.getLogger("ha.pooled")
IDLE_S, BUSY_S = 0.5, 0.2
"""The interval between checks, without and with prepared statements on the server connections."""
ACTIVITY_S = 1.0
"""The interval between queries to the primary while there are no prepared statements."""
QUERY_S = 1.0
GAP_S = 3.0
"""The minimum time between two recyclings of a database that has clients, so that constant DDL does not stall them."""
WATCH_FROM, MAX_WATCHES = 4, 4
"""From this many server connections, a schema watch is cheaper than their logins. MAX_WATCHES is per pooler pod."""
LINGER_S, RETRY_S = 5.0, 60.0
"""How long a schema watch outlives its database's clients, and how long after a failure the next one may start."""
REQUEST_S = 10.0
Row = dict[str, Any]


class DatabaseLock(NamedTuple):
    """A statement that needs a database without other sessions: a row of DATABASE_LOCKS."""

    database: str
    pid: int
    transaction: str


def is_unused(lock: DatabaseLock, pools: list[Row], servers: list[Row]) -> bool:
    """Return whether the database has no client, idle or not, except the one that sent the statement."""
    clients: int = sum(
        row["cl_active"] + row["cl_waiting"] for row in pools if row["database"] == lock.database
    )
    return clients <= any((row["database"], row["remote_pid"]) == lock[:2] for row in servers)


def is_due(*, changed: bool, suspected_s: float | None, recycled_s: float, has_clients: bool) -> bool:
    """Return whether to recycle a database's server connections now.

    changed: a change was detected. suspected_s: for how long an undetected one has been possible, if at all.
    recycled_s: the time since the last recycling.
    """
    if changed:
        return recycled_s >= GAP_S or not has_clients
    return suspected_s is not None and recycled_s >= GAP_S and (suspected_s >= GAP_S or not has_clients)


class Recycler:
    """Decides when to send RECONNECT. One thread calls `check`, and HTTP threads call `request`.

    passwords: returns the passwords of the declared roles. `monitor` may not connect to their databases.
    """

    def __init__(
        self, settings: Settings, pooled: PooledPort, passwords: Callable[[], Mapping[str, str]]
    ) -> None:
        self._settings, self._pooled, self._passwords = settings, pooled, passwords
        self._session, self._state = SqlSession(), LoginState()
        self._hba, self._verifiers = HbaWatch(), VerifierWatch()
        self._snapshot = ""
        self._revoked: int | None = None
        """The primary's count of deleted memberships."""
        self._asked_at = self._retry_at = -math.inf
        self._upstream: Upstream | None = None
        self._locks = set[DatabaseLock]()
        self._released = set[DatabaseLock]()
        """The statements for which the server connections were already closed."""
        self._changed = set[str]()
        self._suspected_at: dict[str, float] = {}
        self._recycled: dict[str, tuple[float, str]] = {}
        """By database: the time and the primary's snapshot at its last recycling."""
        self._watches: dict[str, SchemaWatch] = {}
        self._needed_at: dict[str, float] = {}
        self._failed_at: dict[str, float] = {}

    def request(self, database: str | None) -> list[str]:
        """Recycle one database's server connections, or all. Return the databases. Raises QueryFailed."""
        if not self._pooled.pgbouncer.running:
            return []
        names = sorted(
            {row["database"] for row in self._show("POOLS") if database in (None, row["database"])}
        )
        deadline, left = time.monotonic() + REQUEST_S, names
        while left := [name for name in left if self._is_locked(name) or not self._pooled.reconnect(name)]:
            if time.monotonic() > deadline:
                busy = f"PgBouncer is paused or still logging in to {', '.join(left)}"
                raise QueryFailed(f"{busy}, or a statement has locked the database; try again")
            time.sleep(BUSY_S)
        return names

    def check(self) -> float:
        """Check for changes once, and return the seconds until the next check. Raises QueryFailed."""
        upstream, now = self._pooled.upstream, time.monotonic()
        if upstream is None or self._pooled.is_held or not self._pooled.pgbouncer.running:
            return IDLE_S
        servers = self._servers()
        prepared = Counter(row["database"] for row in servers if row["prepared_statements"])
        is_busy = prepared or self._watches or self._changed or self._locks
        if now >= self._retry_at and (is_busy or now - self._asked_at >= ACTIVITY_S):
            self._read_primary(upstream, now)
        triggered = {row["database"] for row in servers}.intersection(self._state.with_login_trigger)
        if not (prepared or triggered or self._watches or self._changed):
            self._suspected_at.clear()
            return BUSY_S if self._locks else IDLE_S
        clients = {row["database"] for row in self._show("POOLS") if row["cl_active"] + row["cl_waiting"]}
        self._needed_at.update(dict.fromkeys(clients & prepared.keys(), now))
        self._close_watches(upstream, now)
        for name, count in prepared.most_common():
            if count >= WATCH_FROM and name in clients:
                self._open_watch(
                    upstream, name, {row["user"] for row in servers if row["database"] == name}, now
                )
        self._changed.update(
            name for name, one in self._watches.items() if one.has_changed(self._snapshot, now)
        )
        suspects = triggered | {name for name in prepared if self._is_suspect(name, now)}
        self._suspected_at = {name: self._suspected_at.get(name, now) for name in suspects}
        self._recycle_due(clients, now)
        return BUSY_S

    def _show(self, what: str) -> list[Row]:
        """Return the console's rows for users' databases. `auth_query` sessions must survive a password rotation."""
        rows = self._pooled.pgbouncer.execute(f"SHOW {what}")
        is_on_source = self._pooled.pgbouncer.redirects.is_on_source
        return [
            row
            for row in rows
            if row["database"] not in (HOME, CONSOLE) and not is_on_source(row["database"])
        ]

    def _servers(self) -> list[Row]:
        """Return the server connections that PgBouncer may give to a client."""
        return [row for row in self._show("SERVERS") if not row["close_needed"] and row["state"] != "new"]

    def _mark_roles(self, roles: Collection[str]) -> None:
        """Have the databases recycled in which these roles have server connections."""
        self._changed.update(row["database"] for row in self._servers() if row["user"] in roles)

    def _dsn(self, upstream: Upstream) -> dict[str, Any]:
        host = self._settings.member(upstream.name).host
        return as_pool_agent(self._settings) | {"host": host, "hostaddr": upstream.address}

    def _read_primary(self, upstream: Upstream, now: float) -> None:
        dsn, self._asked_at = self._dsn(upstream), now

        def ask(query: str) -> tuple[Any, ...]:
            return self._session.ask(query, within_s=QUERY_S, **dsn)

        try:
            snapshot, revoked, loaded_at, locks = ask(ACTIVITY)
            self._update_locks({DatabaseLock(*row) for row in locks})
            if self._hba.has_changed(loaded_at, ask) or self._revoked not in (None, revoked):
                self._changed.update(row["database"] for row in self._show("POOLS"))
            self._revoked = revoked
            if outdated := self._verifiers.outdated(self._pooled.pgbouncer.redirects.passwords, ask):
                self._mark_roles(outdated)
            if snapshot == self._snapshot:
                return
            state = LoginState(*ask(LOGIN_STATE))
        except QueryFailed as error:
            # The digests are compared when the primary answers again, so no change is lost.
            if error.ended:
                log.warning("cannot check %s for changes, retrying in %g s: %s", upstream.name, GAP_S, error)
                self._retry_at = now + GAP_S
                self._update_locks(set())
            return
        # pg_roles has no xmin, so a role's digest misses a limit that was lifted and set again between two readings.
        if state.closed_roles:
            self._mark_roles(state.closed_roles)
        if state != self._state:
            pools = {(row["database"], row["user"]) for row in self._show("POOLS")}
            self._changed.update(name for name, role in pools if state.differs(self._state, name, role))
            for known in (self._recycled, self._needed_at, self._failed_at):
                for name in known.keys() - state.databases.keys():
                    del known[name]
        self._snapshot, self._state = snapshot, state

    def _is_locked(self, name: str) -> bool:
        return any(lock.database == name for lock in self._locks)

    def _update_locks(self, locks: set[DatabaseLock]) -> None:
        """Close the sessions in each database that has no clients and for which a statement waits."""
        # A statement that PostgreSQL refuses holds its lock only for an instant, so it is not seen twice.
        waiting, self._locks = (locks & self._locks) - self._released, locks
        self._released &= locks
        self._pooled.pgbouncer.limiter.spared = {lock.database for lock in locks}
        if not waiting:
            return
        pools, servers = self._show("POOLS"), self._show("SERVERS")
        for lock in waiting:
            if not is_unused(lock, pools, servers):
                continue
            if watch := self._watches.pop(lock.database, None):
                watch.close()
            has_servers = any(row["database"] == lock.database for row in servers)
            if not has_servers or self._recycle(lock.database, "it has no clients, and a statement waits"):
                self._released.add(lock)

    def _close_watches(self, upstream: Upstream, now: float) -> None:
        has_moved, self._upstream = upstream != self._upstream, upstream
        for name, watch in list(self._watches.items()):
            if watch.has_failed:
                self._failed_at[name] = now
            if watch.has_failed or has_moved or now - self._needed_at.get(name, -math.inf) > LINGER_S:
                self._watches.pop(name).close()

    def _open_watch(self, upstream: Upstream, name: str, roles: set[str], now: float) -> None:
        """Start a schema watch, unless it would use up a connection limit or no login is known for it."""
        if name in self._watches or len(self._watches) >= MAX_WATCHES or self._is_locked(name):
            return
        if (
            name not in self._state.unlimited_databases
            or now - self._failed_at.get(name, -math.inf) < RETRY_S
        ):
            return
        dsn, passwords = (
            self._dsn(upstream) | {"dbname": name, "application_name": "schema-watch"},
            self._passwords(),
        )
        if usable := roles.intersection(passwords, self._state.unlimited_roles):
            self._watches[name] = SchemaWatch(dsn | {"user": min(usable), "password": passwords[min(usable)]})
        elif name in self._state.open_to_monitor:
            self._watches[name] = SchemaWatch(dsn)

    def _is_suspect(self, name: str, now: float) -> bool:
        """Return whether the database's schema may have changed without being detected."""
        is_watched = name in self._watches and self._watches[name].is_current(now)
        return not is_watched and (name not in self._recycled or self._recycled[name][1] != self._snapshot)

    def _recycle_due(self, clients: set[str], now: float) -> None:
        for name in self._changed | self._suspected_at.keys():
            if not self._is_locked(name) and is_due(
                changed=name in self._changed,
                suspected_s=now - self._suspected_at[name] if name in self._suspected_at else None,
                recycled_s=now - self._recycled.get(name, (-math.inf,))[0],
                has_clients=name in clients,
            ):
                self._recycle(name, "it has changed" if name in self._changed else "")

    def _recycle(self, name: str, why: str) -> bool:
        if not self._pooled.reconnect(name):
            return False
        self._recycled[name] = time.monotonic(), self._snapshot
        self._changed.discard(name)
        self._suspected_at.pop(name, None)
        if why:
            log.info("recycling PgBouncer's server connections to %s: %s", name, why)
        return True
