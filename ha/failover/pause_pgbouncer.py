"""Pause PgBouncer and pgpool's sessions in every pooler pod before a switchover, so that no transaction is aborted.

During a pause all clients wait for the slowest open transaction. So each attempt is short, and none is made while a
long transaction is open. The pooler's side is in ha/pgpool/pgbouncer_control.py and session_gate.py.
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
FIRST_S, LONGEST_S = 0.5, 2.0
"""How long one attempt waits for open transactions to finish. Each attempt doubles it, up to the maximum."""
BETWEEN_ATTEMPTS_S = 0.3
"""The time between two attempts, during which clients are served."""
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
                self._drain(pools, 0.0 if hurry or self._settings.failpoints.on("hold-once") else GIVE_UP_S)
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

    def _drain(self, pools: Collection[str], give_up_s: float) -> None:
        began, within_s = time.monotonic(), FIRST_S
        while self._is_primary():
            is_last = time.monotonic() - began >= give_up_s
            busy = self._call_all("GET", "pooled", pools, TIMEOUT_S if give_up_s else FIRST_S)
            pids = [pid for reply in busy.values() for pid in reply["busy"]]
            if is_last or not pids or all(age_s < within_s for (age_s,) in self._query(OLDEST, pids)):
                self.within_s = LONGEST_S if is_last and give_up_s else within_s
                replies = self._call_all("POST", "hold", busy, self.within_s + TIMEOUT_S)
                left = sorted(pool for pool in busy if not replies.get(pool, {}).get("drained"))
                if not left or is_last:
                    rest = f"; open transactions will be aborted at {', '.join(left)}" if left else ""
                    log.info(
                        "PgBouncer is paused in %d pooler pods after %.1f s%s",
                        len(replies),
                        time.monotonic() - began,
                        rest,
                    )
                    return
                self.within_s, within_s = None, min(2 * within_s, LONGEST_S)
                self._call_all("POST", "hold", busy, TIMEOUT_S)
            time.sleep(BETWEEN_ATTEMPTS_S)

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
