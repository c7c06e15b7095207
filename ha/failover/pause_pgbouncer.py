"""Before a handover the primary has every pool hold its pooled transactions, so that none is cut off.

A hold makes all clients wait for the slowest transaction. So each attempt is short, and none is made while a long
transaction is open. The pools' side is ha/pgpool/pgbouncer_control.py.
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

__all__ = ["PoolHold"]

log = logging.getLogger("ha.handoff")
PATIENCE_S = 12.0
"""After so long the last attempt begins, and the transactions that outlast it are cut off."""
FIRST_S, LONGEST_S = 0.5, 2.0
"""For transactions to end in one attempt; each has twice as long as the one before."""
REST_S = 0.3
"""Between two attempts, in which clients are served."""
ANSWER_S = 2.0
"""A pool that is silent for so long is left out, and holds when it sees the primary gone."""
POOLS = """
SELECT DISTINCT host(client_addr) FROM pg_stat_activity
WHERE usename IN ('monitor', 'monitor.twin') AND application_name = 'pool-agent' AND client_addr IS NOT NULL
"""
OLDEST = """
SELECT coalesce(extract(epoch FROM max(clock_timestamp() - xact_start)), 0)::float
FROM pg_stat_activity WHERE pid = ANY (%s::int[])
"""


class PoolHold:
    """is_primary: whether PostgreSQL still runs here as the primary."""

    def __init__(self, settings: Settings, server: Server, is_primary: Callable[[], bool]) -> None:
        self._settings, self._server, self._is_primary = settings, server, is_primary
        self._alone = threading.Lock()
        self.within_s: float | None = None
        """The wish that the pools read in /status: to hold, and how long to wait for transactions."""

    @contextmanager
    def held(self, *, hurry: bool = False) -> Iterator[None]:
        """Hold during the block; hurry: after one short attempt. If PostgreSQL stops, the next primary ends it."""
        if self._settings.pooled is None or self._settings.failpoints.on("hold-off"):
            yield
            return
        with self._alone:
            pools: Collection[str] = ()
            try:
                pools = self._find()
                self._drain(pools, 0.0 if hurry or self._settings.failpoints.on("hold-once") else PATIENCE_S)
                yield
            finally:
                self.within_s = None
                if self._is_primary():
                    self._ask("POST", "hold", pools, ANSWER_S)

    def _find(self) -> set[str]:
        """Return the pools' addresses. Their agents' sessions tell them, too, as a drain may have evicted DNS."""
        named = pool_addresses(self._settings)
        return {*named, *(address for (address,) in self._query(POOLS))}

    def _drain(self, pools: Collection[str], patience_s: float) -> None:
        began, within_s = time.monotonic(), FIRST_S
        while self._is_primary():
            is_last = time.monotonic() - began >= patience_s
            busy = self._ask("GET", "pooled", pools, ANSWER_S if patience_s else FIRST_S)
            pids = [pid for told in busy.values() for pid in told["busy"]]
            if is_last or not pids or all(age_s < within_s for (age_s,) in self._query(OLDEST, pids)):
                self.within_s = LONGEST_S if is_last and patience_s else within_s
                told = self._ask("POST", "hold", busy, self.within_s + ANSWER_S)
                left = sorted(pool for pool in busy if not told.get(pool, {}).get("drained"))
                if not left or is_last:
                    rest = f"; cut off is what is open at {', '.join(left)}" if left else ""
                    log.info("%d pools hold after %.1f s%s", len(told), time.monotonic() - began, rest)
                    return
                self.within_s, within_s = None, min(2 * within_s, LONGEST_S)
                self._ask("POST", "hold", busy, ANSWER_S)
            time.sleep(REST_S)

    def _query(self, sql: str, *parameters: Any) -> list[tuple[Any, ...]]:
        """Return no rows where PostgreSQL does not answer: the handover goes on."""
        try:
            with closing(self._server.connect()) as session, session.cursor() as cursor:
                cursor.execute(sql, parameters)
                return cursor.fetchall()
        except psycopg2.Error as error:
            log.warning("no look at the pools' sessions: %s", str(error).strip())
            return []

    def _ask(self, method: str, path: str, pools: Collection[str], timeout_s: float) -> dict[str, Any]:
        """Ask all at once; returns the answers of those that gave one."""

        def one(pool: str) -> Any:
            try:
                answer = call(method, self._settings, pool, path, timeout_s)
                answer.raise_for_status()
                return answer.json()
            except RequestError as error:
                log.warning("the pool at %s does not answer /%s: %s", pool, path, type(error).__name__)
                return None

        with ThreadPoolExecutor(max(1, len(pools)), thread_name_prefix="hold") as threads:
            answers = dict(zip(pools, threads.map(one, pools), strict=True))
        return {pool: answer for pool, answer in answers.items() if answer is not None}
