"""Point PgBouncer at the primary, and hold (pause) its clients' new transactions while there is no primary.

Before a switchover, the agent that supervises the primary requests the hold (ha/failover/pause_pgbouncer.py). After a
primary failure, this module starts the hold by itself.

A round is one pass of the pooler agent's loop, and its facts are the instances' answers in that pass.
"""

from __future__ import annotations

import logging
import math
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import closing
from pathlib import Path

from ha.base import twin_logins
from ha.base.logs import FailureLog
from ha.base.process import CommandFailed
from ha.base.settings import Pooled, Settings
from ha.net.http import Poller
from ha.net.services import pool_addresses
from ha.pgpool.connection_budget import budget
from ha.pgpool.pgbouncer_cached_errors import clear_cached_errors
from ha.pgpool.pgbouncer_limits import CALM_S
from ha.pgpool.pgbouncer_process import CONSOLE, WAIT_S, Pgbouncer, Redirects
from ha.pgpool.servers import as_pool_agent
from ha.pgpool.session_gate import SessionGate
from ha.pgpool.status import PoolFacts
from ha.pgpool.upstream import Upstream, next_upstream
from ha.postgres.sessions.sql import QueryFailed, SqlSession, ask

__all__ = ["PooledPort", "Upstream", "next_upstream"]

log = logging.getLogger("ha.pooled")
HOLD_REQUEST_S = 1.0
"""The timeout for asking the primary's agent whether it wants a hold."""
SILENT_S = 15.0
"""Restart PgBouncer, which closes all its sessions, if its console commands have failed for this long."""
BUSY_S = 120.0
"""Replaces SILENT_S while PgBouncer is using the CPU. It has a single thread, which a burst of logins can occupy."""
QUIET_S, LAST_S = 3.0, 2.0
"""At shutdown: how long to wait for a moment without transactions, and how long to wait for them after PAUSE."""
LOGIN_S, MOVE_LOGINS_S = 2.0, 1.0
OUTAGE_S = 10.0
"""A hold of this length is no ordinary failover, and clients with timeouts of their own have begun to leave."""
WATCH_S = 1.0
POLL_S = 0.01
MAX_CONNECTIONS = """
SELECT current_setting('max_connections')::int - greatest(0, current_setting('superuser_reserved_connections')::int
       + coalesce(current_setting('reserved_connections', true)::int, 0) - 23)
"""
"""max_connections without the reserved slots beyond the default 23, for which the budget leaves room."""


class PooledPort:
    """Controls one PgBouncer. One thread calls `follow` and HTTP threads call `hold`; a lock serialises them.

    gate: controls pgpool's sessions, and keeps the primary's request for a hold.
    """

    def __init__(
        self,
        settings: Settings,
        pooled: Pooled,
        run: Path,
        beat: Callable[[], None],
        gate: SessionGate,
    ) -> None:
        self._gate = gate
        self._settings, self._port, self._pool_size = settings, pooled.port, pooled.sessions
        self._max_connections = settings.postgres.max_connections
        self.pgbouncer = Pgbouncer(settings, pooled, run, beat)
        self.upstream: Upstream | None = None
        self.cut_off = 0
        """The number of clients that were disconnected because they were waiting for a former primary."""
        self._lock, self._hold_requests = threading.Lock(), threading.Lock()
        self._peers: list[str] = []
        self._lost_at = -math.inf
        self._long_wait_until = -math.inf
        """During a major upgrade or a move's pause: the monotonic time until which clients may wait longer."""
        self._watch = SqlSession()
        self._watched: Upstream | None = None
        self._watched_as = ""
        self._held_at: float | None = None
        self._held_s = 0.0
        self._failures = FailureLog(log)
        self._responded_at = self._busy_at = 0.0
        self._is_stopped = False
        self._has_stale_logins = False
        self._awaits_route, self._move_holds = settings.move is not None, False
        self._scram_passwords: dict[str, str] = {}
        self._had_outage = False
        """Set after a hold that was so long that waiting clients may have timed out."""

    @property
    def is_held(self) -> bool:
        """Whether new transactions wait."""
        return self._held_at is not None

    @property
    def is_in_long_hold(self) -> bool:
        """Whether clients are waiting for a major upgrade or a move's pause, or their queue may still exist."""
        return time.monotonic() < self._long_wait_until

    @property
    def held_s(self) -> float:
        """The total time for which transactions have been on hold."""
        since = self._held_at
        return self._held_s + (0.0 if since is None else time.monotonic() - since)

    def follow(self, facts: PoolFacts, asked_at: float) -> None:
        """Update PgBouncer from the facts of the round that began at `asked_at`. The next round retries failures."""
        with self._lock:
            if self._is_stopped:
                return
            now = time.monotonic()
            is_doubted = self._gate.is_held_by(self.upstream, now) or asked_at < self._lost_at
            wanted = next_upstream(facts, self.upstream, held=self.is_held, doubted=is_doubted)
            if wanted is not None and not facts.node(wanted.name).has_module:
                self.pgbouncer.needs_reset = True
            try:
                if not self.pgbouncer.running:
                    self._start(wanted, now)
                elif wanted is None:
                    self._pause_after_loss("no primary accepts clients")
                else:
                    self._serve(wanted)
                    if not self.is_in_long_hold:
                        self.pgbouncer.let_clients_wait(WAIT_S)
            except (OSError, CommandFailed) as error:
                self._failures.report("cannot update PgBouncer, retrying in the next round", error)
                self._stop_if_hung()
            else:
                self._failures.reset()
                self._responded_at = self._busy_at = time.monotonic()

    def _stop_if_hung(self) -> None:
        now = time.monotonic()
        if self.pgbouncer.is_using_cpu:
            self._busy_at = now
        if now - self._busy_at > SILENT_S or now - self._responded_at > BUSY_S:
            self.pgbouncer.stop()

    def _start(self, wanted: Upstream | None, now: float) -> None:
        """Start PgBouncer if there is a primary. Otherwise the port stays closed, and clients try another pooler."""
        self._note_resumed()
        if wanted is not None and not self._awaits_route:
            self.pgbouncer.start(wanted.address, self._peers, now)
            self.upstream = wanted

    def _pause_after_loss(self, why: str) -> None:
        if self._settings.failpoints.on("pooled-loss-unheld"):
            return
        if not self.is_held:
            self.pgbouncer.interrupt()
        self._pause(0.0, why)

    def _pause(self, logins_s: float, why: str) -> None:
        if self._held_at is None:
            self._held_at = time.monotonic()
            log.info("decision hold pooled transactions: %s", why)
        self.pgbouncer.pause(logins_s)

    def _serve(self, wanted: Upstream) -> None:
        if wanted != self.upstream and not self.is_held:
            # Pause before changing the address. The change interrupts logins to the old primary, and an unpaused
            # PgBouncer would count those as failed and reject clients.
            self._pause_after_loss(f"{wanted.name} is primary in a new epoch")
        self.pgbouncer.set_upstream(wanted.address, self._peers)
        if wanted != self.upstream:
            ended = self.pgbouncer.cut_off()
            self.cut_off += ended
            self._has_stale_logins = True
            self.upstream = wanted
            log.info("PgBouncer now uses %s; closed %d clients of the former primary", wanted.name, ended)
        if self._move_holds:
            self._pause(MOVE_LOGINS_S, "the move is switching")
        elif self.is_held or self.pgbouncer.is_paused:
            self.pgbouncer.resume()
            self._note_resumed()
        if self._has_stale_logins:
            self._has_stale_logins = not self.pgbouncer.cut_off_logins()

    def redirect(self, redirects: Redirects, *, hold: bool, hold_s: int = 0) -> None:
        """Apply the route of a move. A change without a hold takes effect in the next round. Raises QueryFailed.

        `hold_s` is the limit of a hold that is longer than clients usually wait.
        """
        with self._lock:
            added = redirects.passwords.keys() - self.pgbouncer.redirects.passwords.keys()
            if added and self.pgbouncer.running and (known := added & self.pgbouncer.users()):
                # PgBouncer keeps the SCRAM keys of a role that it has looked up, and the source would refuse them.
                log.warning(
                    "restarting PgBouncer, which has served %s before the move", ", ".join(sorted(known))
                )
                self.pgbouncer.stop()
            was_held, self._move_holds = self._move_holds, hold
            self.pgbouncer.redirects, self._awaits_route = redirects, False
            if self._is_stopped or not self.pgbouncer.running or self.upstream is None:
                return
            if hold:
                if hold_s:
                    self._long_wait_until = time.monotonic() + WAIT_S
                    self.pgbouncer.let_clients_wait(hold_s + WAIT_S)
                self._pause(MOVE_LOGINS_S, "the move is switching")
            elif was_held and self._watched == self.upstream:
                # Without the watch session the primary may have failed, and the next round decides.
                self._serve(self.upstream)

    def _note_resumed(self) -> None:
        if self._held_at is not None:
            held_s, self._held_at = time.monotonic() - self._held_at, None
            self._held_s += held_s
            self._long_wait_until = min(self._long_wait_until, time.monotonic() + WAIT_S)
            log.info("pooled transactions were held for %.2f s", held_s)
            self._had_outage |= held_s >= OUTAGE_S

    def clear_cached_errors(self, passwords: Mapping[str, str]) -> None:
        """Make PgBouncer retry the server logins that failed in an outage. Raises QueryFailed."""
        if self._had_outage and self.pgbouncer.running and not self.is_held:
            pools, self._had_outage = self.pgbouncer.execute("SHOW POOLS"), False
            clear_cached_errors(pools, passwords, self._port)

    def watch(self) -> bool:
        """Watch an idle session with the primary for WATCH_S. If it closes, pause PgBouncer at once and return True.

        Waiting for the next round would take too long: after one refused login to the primary, PgBouncer fails every
        client.
        """
        upstream, user = self.upstream, twin_logins.user(self._settings.secrets, "monitor")
        try:
            if (
                upstream is not None
                and (upstream, user) != (self._watched, self._watched_as)
                and not self.is_held
            ):
                self._begin_watch(upstream)
                self._watched_as = user
        except QueryFailed as silence:
            log.debug("cannot open the watch session with %s: %s", upstream, silence)
        if self._watched is None:
            # Do not watch the socket yet: the answer to a slow, pending login would look like the end of the session.
            time.sleep(WATCH_S)
            return False
        if not self._watch.has_input_within(WATCH_S):
            return False
        watched, self._watched = self._watched, None
        self._watch.close()
        with self._lock:
            if watched != self.upstream or not self.pgbouncer.running:
                return False
            self._lost_at = time.monotonic()
            self._pause_after_loss("the primary closed a session")
        return True

    def _begin_watch(self, upstream: Upstream) -> None:
        if self._watched is not None:
            self._watched = None
            self._watch.close()
        where = {"host": self._settings.member(upstream.name).host, "hostaddr": upstream.address}
        [self._max_connections] = self._watch.ask(
            MAX_CONNECTIONS, within_s=LOGIN_S, **where, **as_pool_agent(self._settings)
        )
        self._watched = upstream

    def share_connections(self) -> float:
        """Adjust PgBouncer's limits to its load, and return the seconds until the next call. Raises QueryFailed."""
        with self._lock:
            if self.is_held or self._is_stopped or not self.pgbouncer.running:
                return CALM_S
            limiter = self.pgbouncer.limiter
            limiter.budget = budget(self._settings, self._pool_size, self._max_connections, len(self._peers))
            return limiter.poll()

    def hold(self) -> bool:
        """Pause or resume, as the primary's agent requests. Return whether all sessions are paused and drained.

        This method fetches the request from the primary instead of trusting the caller. So the read token alone cannot
        stop clients, and a delayed call does no harm. Raises OSError, ValueError and CommandFailed.
        """
        with self._hold_requests:
            upstream = self.upstream
            if upstream is None:
                return False
            with closing(Poller(self._settings, upstream.address, HOLD_REQUEST_S)) as primary:
                status = primary.get("status")
            within_s, began = status.get("hold_pools_s"), time.monotonic()
            self._gate.apply(upstream, status, began)
            with self._lock:
                if upstream != self.upstream:
                    return False
                if not within_s:
                    if status.get("leads") == upstream.epoch:
                        self._serve(upstream)
                    elif status.get("site", {}).get("retirement"):
                        log.info("decision close PgBouncer: this site has retired")
                        self.pgbouncer.stop()
                    return False
                if for_s := math.ceil(status.get("hold_for_s", 0)):
                    # After a failed upgrade, the clients also wait for the election that follows.
                    self._long_wait_until = began + for_s + WAIT_S
                    self.pgbouncer.let_clients_wait(for_s + WAIT_S)
                self._pause(within_s / 2, f"{upstream.name} is starting a switchover")
        deadline = began + within_s
        return self.is_quiet_by(deadline) and self._gate.is_quiet_by(deadline)

    def busy_pids(self) -> list[int]:
        """Return the backends of PgBouncer's open transactions and of pgpool's sessions. Raises QueryFailed."""
        return [*(row["remote_pid"] for row in self.pgbouncer.busy()), *self._gate.backend_pids()]

    def is_quiet_by(self, deadline: float) -> bool:
        """Wait until no transaction is open, and return whether that happened in time. Raises QueryFailed."""
        while self.pgbouncer.busy():
            if time.monotonic() > deadline:
                return False
            time.sleep(POLL_S)
        return True

    def stop(self) -> None:
        """Stop PgBouncer between transactions, so that no client is left in doubt about a commit."""
        with self._lock:
            self._is_stopped = True
            try:
                if self.pgbouncer.running:
                    # Wait without pausing first. Clients whose statements queue up in a pause get an error at the stop.
                    self.is_quiet_by(time.monotonic() + QUIET_S)
                    self.pgbouncer.pause(0.0)
                    self.is_quiet_by(time.monotonic() + LAST_S)
            except QueryFailed as error:
                log.warning("stopping PgBouncer without waiting for its transactions: %s", error)
            self.pgbouncer.stop()

    def reconnect(self, database: str) -> bool:
        """Recycle a database's server connections. Return False if that has to wait. Raises QueryFailed."""
        with self._lock:
            return not self.is_held and self.pgbouncer.reconnect(database)

    def find_peers(self) -> None:
        """Look up the addresses of all pooler pods. While DNS fails, keep the previous ones."""
        self._peers = pool_addresses(self._settings) or self._peers

    def refresh_scram_keys(self, passwords: Mapping[str, str]) -> None:
        """Log in once with each changed password, to each database in which its role has clients. Raises QueryFailed.

        PgBouncer logs in to PostgreSQL with the SCRAM keys of the last client login. Without a new login, clients that
        are already connected would fail as soon as PgBouncer needs another server connection.
        """
        changed = {
            user: new for user, new in passwords.items() if self._scram_passwords.setdefault(user, new) != new
        }
        if not changed or not self.pgbouncer.running:
            return
        pools = self.pgbouncer.execute("SHOW POOLS")
        for user, password in changed.items():
            for row in pools:
                if row["user"] == user and row["cl_active"] + row["cl_waiting"]:
                    self._log_in(user, password, row["database"])
            self._scram_passwords[user] = password

    def _log_in(self, user: str, password: str, database: str) -> None:
        try:
            ask(
                "SELECT 1",
                within_s=LOGIN_S,
                host="127.0.0.1",
                port=self._port,
                dbname=database,
                user=user,
                password=password,
            )
        except QueryFailed as silence:
            if not silence.answered:
                raise
            log.warning("open PgBouncer sessions of %s in %s may fail: %s", user, database, silence)

    def count(self) -> tuple[int, int]:
        """Return the number of clients, and how many of them wait for a server connection. Raises QueryFailed."""
        pools = [row for row in self.pgbouncer.execute("SHOW POOLS") if row["database"] != CONSOLE]
        waiting = sum(row["cl_waiting"] for row in pools)
        return sum(row["cl_active"] for row in pools) + waiting, waiting
