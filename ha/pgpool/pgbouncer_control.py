"""The pooled port: PgBouncer follows the primary, and holds its clients' transactions while there is none.

Before a handover the primary's agent asks for that hold (ha/failover/pause_pgbouncer.py); after a loss it begins by
itself.
"""

from __future__ import annotations

import logging
import math
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from ha.base import twin_logins
from ha.base.process import CommandFailed
from ha.base.settings import Pooled, Settings
from ha.net.http import Poller
from ha.net.services import pool_addresses
from ha.pgpool.pgbouncer_process import CONSOLE, Pgbouncer
from ha.pgpool.servers import as_pool_agent
from ha.pgpool.status import PoolFacts
from ha.postgres.sql import Silence, Talk, ask

__all__ = ["PooledPort", "Upstream", "next_upstream"]

log = logging.getLogger("ha.pooled")
LEASE_S = 10.0
"""A hold that was asked for ends after this time if the same primary still leads."""
WISH_S = 1.0
"""For the primary's agent to say whether it wants a hold."""
SILENT_S = 15.0
"""A PgBouncer that does not do what it is told for so long is started anew, which ends all its sessions."""
BUSY_S = 120.0
"""The same for one that is using the CPU: it has a single thread, which a burst of logins can occupy."""
QUIET_S, LAST_S = 3.0, 2.0
"""An ending pool waits so long for a moment without a transaction, then so long for those under way."""
LOGIN_S = 2.0
WATCH_S = 1.0
POLL_S = 0.01


@dataclass(frozen=True)
class Upstream:
    """A primary of one epoch: under another one the same server has none of its former sessions."""

    name: str
    address: str
    epoch: int


def next_upstream(facts: PoolFacts, now: Upstream | None, *, held: bool, doubted: bool) -> Upstream | None:
    """Return where transactions are to go, or None if they are to wait.

    now: where they went last. held: they wait at present. doubted: that primary has asked for a hold, or has
    ended a session since these facts.
    """
    if (truth := facts.truth) is not None:
        found = Upstream(truth.name, truth.address, truth.epoch)
        # PgBouncer remembers a refused login, and fails the next clients for it.
        return found if truth.is_open and not (doubted and found == now) else None
    if now is None or doubted or any(node.epoch > now.epoch for node in facts.nodes):
        return None
    node = facts.node(now.name)
    if node.refuses or node.full:
        return now
    # A PAUSE closes working server sessions, so a late answer alone is no reason for one.
    has_failed = not node.error or node.gone or facts.is_lost_by_standbys(now.name)
    return None if has_failed or held else now


class PooledPort:
    """Leads one PgBouncer. One thread calls `follow`, HTTP threads call `hold`; one lock orders them."""

    def __init__(self, settings: Settings, pooled: Pooled, run: Path, beat: Callable[[], None]) -> None:
        self._settings, self._port = settings, pooled.port
        self.pgbouncer = Pgbouncer(settings, pooled, run, beat)
        self.upstream: Upstream | None = None
        self.cut_off = 0
        """Clients that were ended because they waited for a former primary."""
        self._lock, self._wishes = threading.Lock(), threading.Lock()
        self._peers: list[str] = []
        self._lease_until = self._lost_at = -math.inf
        self._watch = Talk()
        self._watched: Upstream | None = None
        self._watched_as = ""
        self._held_at: float | None = None
        self._held_s = 0.0
        self._obeyed_at = self._busy_at = 0.0
        self._is_stopped = False
        self._has_stale_logins = False
        self._proved: dict[str, str] = {}

    @property
    def is_held(self) -> bool:
        """Whether new transactions wait."""
        return self._held_at is not None

    @property
    def held_s(self) -> float:
        """For how long they have waited in all."""
        since = self._held_at
        return self._held_s + (0.0 if since is None else time.monotonic() - since)

    def follow(self, facts: PoolFacts, asked_at: float) -> None:
        """Bring PgBouncer to what a round found that began at `asked_at`; what fails is done in the next one."""
        with self._lock:
            if self._is_stopped:
                return
            now = time.monotonic()
            is_doubted = now < self._lease_until or asked_at < self._lost_at
            wanted = next_upstream(facts, self.upstream, held=self.is_held, doubted=is_doubted)
            try:
                if not self.pgbouncer.running:
                    self._start(wanted, now)
                elif wanted is None:
                    self._pause_after_loss("no primary lets clients in")
                else:
                    self._serve(wanted)
            except (OSError, CommandFailed) as error:
                log.warning("PgBouncer is told again in the next round: %s", error)
                self._stop_if_hung()
            else:
                self._obeyed_at = self._busy_at = time.monotonic()

    def _stop_if_hung(self) -> None:
        now = time.monotonic()
        if self.pgbouncer.is_using_cpu:
            self._busy_at = now
        if now - self._busy_at > SILENT_S or now - self._obeyed_at > BUSY_S:
            self.pgbouncer.stop()

    def _start(self, wanted: Upstream | None, now: float) -> None:
        """Without a primary the port stays closed, and clients try the next pool."""
        self._note_resumed()
        if wanted is not None:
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
            # The change cuts off server logins, which PgBouncer takes for failed ones.
            self._pause_after_loss(f"{wanted.name} leads a new epoch")
        self.pgbouncer.point(wanted.address, self._peers)
        if wanted != self.upstream:
            ended = self.pgbouncer.cut_off()
            self.cut_off += ended
            self._has_stale_logins = True
            self.upstream, self._lease_until = wanted, -math.inf
            log.info("pooled transactions go to %s; %d with the former one are ended", wanted.name, ended)
        if self.is_held or self.pgbouncer.is_paused:
            self.pgbouncer.resume()
            self._note_resumed()
        if self._has_stale_logins:
            self._has_stale_logins = not self.pgbouncer.cut_off_logins()

    def _note_resumed(self) -> None:
        if self._held_at is not None:
            held_s, self._held_at = time.monotonic() - self._held_at, None
            self._held_s += held_s
            log.info("pooled transactions were held for %.2f s", held_s)

    def watch(self) -> bool:
        """Keep an idle session with the primary for a while; when it ends, hold at once and return True.

        A round takes too long for that: from the first refused server login on, PgBouncer fails every client.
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
        except Silence as silence:
            log.debug("%s is not watched: %s", upstream, silence)
        if self._watched is None:
            # A slow login may be pending, and its answer must not be taken for the end of the session.
            time.sleep(WATCH_S)
            return False
        if not self._watch.stirs_within(WATCH_S):
            return False
        watched, self._watched = self._watched, None
        self._watch.close()
        with self._lock:
            if watched != self.upstream or not self.pgbouncer.running:
                return False
            self._lost_at = time.monotonic()
            self._pause_after_loss("the primary has ended a session")
        return True

    def _begin_watch(self, upstream: Upstream) -> None:
        if self._watched is not None:
            self._watched = None
            self._watch.close()
        where = {"host": self._settings.member(upstream.name).host, "hostaddr": upstream.address}
        self._watch.ask("SELECT 1", within_s=LOGIN_S, **where, **as_pool_agent(self._settings))
        self._watched = upstream

    def hold(self) -> bool:
        """Hold or release, as the primary's agent wishes now; returns whether it holds and no transaction is left.

        The wish is fetched, not sent: the read token alone stops nobody, and a late request does no harm.
        Raises OSError, ValueError and CommandFailed.
        """
        with self._wishes:
            upstream = self.upstream
            if upstream is None:
                return False
            with closing(Poller(self._settings, upstream.address, WISH_S)) as primary:
                told = primary.get("status")
            within_s, began = told.get("hold_pools_s"), time.monotonic()
            with self._lock:
                if upstream != self.upstream:
                    return False
                if not within_s:
                    self._lease_until = -math.inf
                    if told.get("leads") == upstream.epoch:
                        self._serve(upstream)
                    return False
                self._lease_until = began + within_s + LEASE_S
                self._pause(within_s / 2, f"{upstream.name} hands over")
        return self._is_quiet_by(began + within_s)

    def _is_quiet_by(self, deadline: float) -> bool:
        while self.pgbouncer.busy():
            if time.monotonic() > deadline:
                return False
            time.sleep(POLL_S)
        return True

    def stop(self) -> None:
        """End PgBouncer between transactions, so that no client is left in doubt about a commit."""
        with self._lock:
            self._is_stopped = True
            try:
                if self.pgbouncer.running:
                    # First without a hold, in which others would send a statement and get an error for it.
                    self._is_quiet_by(time.monotonic() + QUIET_S)
                    self.pgbouncer.pause(0.0)
                    self._is_quiet_by(time.monotonic() + LAST_S)
            except Silence as error:
                log.warning("PgBouncer ends with its transactions: %s", error)
            self.pgbouncer.stop()

    def find_peers(self) -> None:
        """Look the pools up; while DNS is away the former ones stay."""
        self._peers = pool_addresses(self._settings) or self._peers

    def prove(self, passwords: Mapping[str, str]) -> None:
        """Log in once with each changed password, to each database in which its role has clients. Raises Silence.

        PgBouncer opens server sessions with what the last client proved: open sessions would fail with the next one.
        """
        changed = {user: new for user, new in passwords.items() if self._proved.setdefault(user, new) != new}
        if not changed or not self.pgbouncer.running:
            return
        pools = self.pgbouncer.ask("SHOW POOLS")
        for user, password in changed.items():
            for row in pools:
                if row["user"] == user and row["cl_active"] + row["cl_waiting"]:
                    self._log_in(user, password, row["database"])
            self._proved[user] = password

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
        except Silence as silence:
            if not silence.answered:
                raise
            log.warning("open pooled sessions of %s in %s may fail: %s", user, database, silence)

    def count(self) -> tuple[int, int]:
        """Return how many clients there are, and how many of them wait for a server session. Raises Silence."""
        pools = [row for row in self.pgbouncer.ask("SHOW POOLS") if row["database"] != CONSOLE]
        waiting = sum(row["cl_waiting"] for row in pools)
        return sum(row["cl_active"] for row in pools) + waiting, waiting
