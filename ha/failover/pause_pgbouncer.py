"""Pause PgBouncer and pgpool's sessions in every pooler pod before a switchover, so that no transaction is aborted.

During a pause all clients wait for the slowest open transaction. So there are at most two attempts, which together
take 3 s, and they avoid long transactions. The pooler's side is in ha/pgpool/pgbouncer_control.py and session_gate.py.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Collection, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from typing import Any

import psycopg2

from ha.base.settings import Settings
from ha.net.http import RequestError, call
from ha.net.services import pool_addresses
from ha.postgres.server import Server

__all__ = ["PgBouncerPause"]

log = logging.getLogger("ha.handoff")
GIVE_UP_S = 12.0
"""After this many seconds, the last attempt to pause begins. The switchover aborts transactions that outlast it."""
FIRST_S, LAST_S, HURRIED_S = 1.0, 2.0, 0.5
"""How long the first attempt, the last one, and the only one of a hurried switchover wait for open transactions."""
LATE_S = 0.5
"""How long past FIRST_S + LAST_S the clients of the paused pooler pods wait for one that has not responded."""
GAP_S = 0.1
"""The last attempt aborts transactions, so it begins early only if none is older than this."""
POLL_S = 0.3
"""The time between two checks for long transactions, during which clients are served."""
TIMEOUT_S = 2.0
"""A pooler pod that does not respond within this time is skipped. It pauses by itself when the primary stops."""
POOLS = """
SELECT DISTINCT host(client_addr) FROM pg_stat_activity
WHERE usename IN ('monitor', 'monitor.twin') AND application_name = 'pool-agent' AND client_addr IS NOT NULL
"""
OLDEST = """
SELECT coalesce(extract(epoch FROM max(clock_timestamp() - coalesce(xact_start, state_change))), 0)::float
FROM pg_stat_activity WHERE pid = ANY (%s::int[]) AND state <> 'idle'
"""
"""An aborted transaction has no xact_start, but keeps the poolers from pausing until its client rolls back."""


class PgBouncerPause:
    """Asks the pooler pods to pause. is_primary: returns whether PostgreSQL still runs here as the primary."""

    def __init__(self, settings: Settings, server: Server, is_primary: Callable[[], bool]) -> None:
        self._settings, self._server, self._is_primary = settings, server, is_primary
        self._lock = threading.Lock()
        self.within_s: float | None = None
        """How long to wait for open transactions; None for no pause. The pooler agents read it from GET /status."""
        self.for_s = 0.0
        """How long the pause may last, if that is longer than in a switchover. The pooler agents read it, too."""

    @contextmanager
    def paused(self, *, hurry: bool = False, for_s: float = 0.0) -> Iterator[None]:
        """Keep PgBouncer paused during the block. If PostgreSQL stops in it, the pause lasts until the next primary.

        hurry: make only one short attempt. for_s: let clients wait for this long instead of the usual limit.
        """
        if self._settings.pooled is None or self._settings.failpoints.on("hold-off"):
            yield
            return
        with self._lock:
            pools: Collection[str] = ()
            self.for_s = for_s
            try:
                pools = self._find()
                self._drain(pools, hurry=hurry or self._settings.failpoints.on("hold-once"))
                yield
            finally:
                self.within_s, self.for_s = None, 0.0
                if self._is_primary():
                    self._call_all("POST", "hold", pools, TIMEOUT_S)

    def notify(self) -> None:
        """Have the pooler agents read this instance's status now."""
        if self._settings.pooled:
            self._call_all("POST", "hold", pool_addresses(self._settings), TIMEOUT_S)

    def _find(self) -> set[str]:
        """Return the pooler pods' addresses, from DNS and from their agents' sessions in pg_stat_activity.

        DNS alone is not enough, because a node drain may have evicted the DNS pods.
        """
        named = pool_addresses(self._settings)
        return {*named, *(address for (address,) in self._query(POOLS))}

    def _drain(self, pools: Collection[str], *, hurry: bool) -> None:
        began, has_tried, left_s = time.monotonic(), False, FIRST_S + LAST_S
        while self._is_primary():
            is_late = hurry or time.monotonic() - began >= GIVE_UP_S
            is_last = is_late or has_tried
            busy = self._call_all("GET", "pooled", pools, HURRIED_S if hurry else TIMEOUT_S)
            pids = [pid for reply in busy.values() for pid in reply["busy"]]
            young_s = GAP_S if has_tried else FIRST_S
            if is_late or not pids or all(age_s < young_s for (age_s,) in self._query(OLDEST, pids)):
                self.within_s = min(left_s, HURRIED_S if hurry else LAST_S if is_last else FIRST_S)
                paused_at = time.monotonic()
                replies = self._call_all(
                    "POST", "hold", busy, min(self.within_s + TIMEOUT_S, left_s + LATE_S)
                )
                left_s -= time.monotonic() - paused_at
                left = sorted(pool for pool in busy if not replies.get(pool, {}).get("drained"))
                # A pooler pod that hangs during the first attempt uses up the time of the second one, too.
                if not left or is_last or left_s < HURRIED_S:
                    _log_pause(len(replies), time.monotonic() - began, left)
                    return
                self.within_s, has_tried = None, True
                self._call_all("POST", "hold", busy, TIMEOUT_S)
            time.sleep(POLL_S)

    def _query(self, sql: str, *parameters: Any) -> list[tuple[Any, ...]]:
        """Run a query. On an error return no rows, so that the switchover continues."""
        try:
            with closing(self._server.connect()) as session, session.cursor() as cursor:
                cursor.execute(sql, parameters)
                return cursor.fetchall()
        except psycopg2.Error as error:
            log.warning("could not query the poolers' sessions: %s", str(error).strip())
            return []

    def _call_all(self, method: str, path: str, pools: Collection[str], timeout_s: float) -> dict[str, Any]:
        """Call all pooler pods in parallel, and return the responses of those that succeeded."""

        def one(pool: str) -> Any:
            try:
                answer = call(method, self._settings, pool, path, timeout_s)
                answer.raise_for_status()
                return answer.json()
            except RequestError as error:
                log.warning(
                    "the pooler pod at %s does not respond to /%s: %s", pool, path, type(error).__name__
                )
                return None

        with ThreadPoolExecutor(max(1, len(pools)), thread_name_prefix="hold") as threads:
            answers = dict(zip(pools, threads.map(one, pools), strict=True))
        return {pool: answer for pool, answer in answers.items() if answer is not None}


def _log_pause(paused: int, after_s: float, undrained: Collection[str]) -> None:
    rest = f"; open transactions will be aborted at {', '.join(undrained)}" if undrained else ""
    log.info("PgBouncer is paused in %d pooler pods after %.1f s%s", paused, after_s, rest)
