"""Poll the local PostgreSQL for its status, in a separate thread, so that a hung PostgreSQL blocks nothing else.

A sample is the result of one poll. The upstream is the instance that a standby streams from.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable
from dataclasses import replace

from ha.postgres.limits.disk_space import DiskSpace
from ha.postgres.monitoring.status import NodeStatus
from ha.postgres.server import Server
from ha.postgres.sessions.refusals import is_damage, is_recovering, reason
from ha.postgres.sessions.sql import QueryFailed, SqlSession

__all__ = ["Sampler"]

log = logging.getLogger("ha.sampler")
STALE_S = 3.0
"""A status older than this is discarded: PostgreSQL is hung or paused."""
REPLAY_S = 1.0
"""How long a standby gets to replay the last records that a stopped primary has sent."""
POLL_S = 0.02


class Sampler:
    """Polls the local PostgreSQL over a persistent session, and caches the latest status."""

    def __init__(self, server: Server, name: str) -> None:
        self._server = server
        self._idle = NodeStatus(name=name, role="starting", note="the agent has just started")
        self._latest = self._idle
        self._taken, self._changed = 0.0, 0.0
        self._sampling, self._on_demand = SqlSession(), SqlSession()
        self._on_demand_lock = threading.Lock()
        self.measure: Callable[[], DiskSpace | None] = lambda: None
        """Measures the volume's free space; the sampler's owner sets it."""
        self._space: DiskSpace | None = None
        self.without_session: Callable[[], NodeStatus | None] = lambda: None
        """Reads the status of a PostgreSQL that has refused a session; the sampler's owner sets it."""
        self.remark = ""
        """A note for the operator that is shown in every state of this instance."""
        self.unmet = ""
        """A note that lists the values of the setting `postgres.parameters` that are not in effect here."""

    def idle(self, role: str, note: str, upstream: str | None = None) -> None:
        """Set the role and the note to report while PostgreSQL does not run or does not answer."""
        self._idle = NodeStatus(name=self._idle.name, role=role, note=note, receiving_from=upstream)

    @property
    def status(self) -> NodeStatus:
        """The latest status, with the volume's free space as of the last second."""
        seen, space = self._seen, self._space
        note = "; ".join(part for part in (seen.note, self.remark, self.unmet) if part)
        if space is None:
            return seen if note == seen.note else replace(seen, note=note)
        return replace(seen, note=note, free_bytes=space.free, size_bytes=space.size)

    @property
    def is_silent(self) -> bool:
        """Whether PostgreSQL is running but neither answers queries nor reports that it is recovering."""
        is_stale = time.monotonic() - self._taken >= STALE_S
        return self._server.running and is_stale and not is_recovering(self._server.refusal)

    @property
    def _seen(self) -> NodeStatus:
        """The last sample, or the status set with `idle` when there is no recent sample."""
        if self._server.running and time.monotonic() - self._taken < STALE_S:
            return self._latest
        if self._server.running:
            why = f": {self._server.refusal}" if self._server.refusal else ""
            return replace(self._idle, role="starting", note=f"PostgreSQL runs and does not answer{why}")
        return self._idle

    def query_status(self) -> NodeStatus | None:
        """Query PostgreSQL now, and return its status, or None when it does not answer within 2 s.

        The session stays open, so that a failover does not have to wait for a login.
        """
        try:
            with self._on_demand_lock:
                begun = time.monotonic()
                now = self._query(self._on_demand)
        except QueryFailed as silence:
            log.debug("PostgreSQL does not answer: %s", silence)
            return None
        self._store(now, begun)
        return now

    def _query(self, talk: SqlSession) -> NodeStatus:
        """Query the status with SQL, or else read it from PostgreSQL's files. Raises QueryFailed if both fail.

        The WAL of a standby with damaged databases is still valid, so that standby can vote in elections. Its status
        names the damage.
        """
        try:
            return self._server.status(talk)
        except QueryFailed as silence:
            refusal = reason(silence)
            seen = self.without_session() if is_recovering(refusal) or is_damage(refusal) else None
            if seen is None:
                raise
            return replace(seen, note="", damage=refusal) if is_damage(refusal) else seen

    def replays(self, checkpoint: int, beat: Callable[[], None], within_s: float = REPLAY_S) -> bool:
        """Wait until this standby has replayed all its WAL, including the record at `checkpoint`; False on timeout."""
        deadline = time.monotonic() + within_s
        while True:
            now = self.query_status()
            if now is not None and now.has_replayed_all_wal and now.lsn > checkpoint:
                return True
            if time.monotonic() >= deadline:
                return False
            beat()
            time.sleep(POLL_S)

    def renew(self) -> NodeStatus:
        """Discard the last sample, which is out of date after a start or a promotion."""
        self._taken, self._changed = 0.0, time.monotonic()
        return self.status

    def move(self, upstream: str | None) -> None:
        """Record the new upstream (or None), and keep the rest of the last sample until the next one.

        Discarding the sample would make this instance report the role "starting", in which it cannot vote in elections.
        During a switchover, that role would also make the old primary restart while the promotion is in progress.
        """
        self._latest = replace(self._latest, streaming=False, receiving_from=upstream)
        self._changed = time.monotonic()

    def _store(self, seen: NodeStatus, begun: float) -> None:
        """Store a sample, unless its query began before the last start, promotion or change of upstream."""
        if begun >= self._changed:
            self._latest, self._taken = seen, begun

    def measure_free_space(self) -> None:
        """Measure the volume's free space now."""
        self._space = self.measure()

    def sample(self) -> None:
        """Poll PostgreSQL, if it runs."""
        begun = time.monotonic()
        if not self._server.running:
            return
        try:
            self._store(self._query(self._sampling), begun)
        except QueryFailed as silence:
            log.debug("PostgreSQL does not answer: %s", silence)
