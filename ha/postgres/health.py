"""Poll PostgreSQL for its status, and probe whether its standbys still confirm.

Asked in threads of their own, so that a hanging PostgreSQL hangs nothing else.
"""

from __future__ import annotations

import logging
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace

import psycopg2
import psycopg2.extensions

from ha.failpoints import OFF, Failpoints
from ha.postgres.disk_space import Room
from ha.postgres.refusals import is_damage, is_recovering, reason
from ha.postgres.server import Server
from ha.postgres.sql import Silence, Talk, prepared
from ha.postgres.status import CONFIRMED_FOR_S, NodeStatus
from ha.postgres.wal_names import parse_lsn

__all__ = ["Confirmations", "Prober", "Sampler"]

log = logging.getLogger("ha.sampler")
STALE_S = 2.0
"""A status older than this says nothing about the present: PostgreSQL hangs or is paused."""
REPLAY_S = 1.0
"""How long a standby gets to replay the last records that a stopped primary has sent."""
POLL_S = 0.02
FORGIVING_S = 3.0
"""How long a confirmation lets the primary refuse votes. A primary that grants a vote stops at once; a standby that has
heard of no primary yet asks too; and under load the last confirmation may be older than usual. Refusing is always
safe."""
RUN_AHEAD_AT = (4, 5)
"""Unconfirmed probes in a row after which the failpoint long-branch begins a new segment: no slip of a loaded machine,
well before the fence, and more than all that others write in an experiment."""
PROBE = "SELECT pg_logical_emit_message(false, 'kube-flask', '', true)"
FLUSHED = "SELECT application_name, flush_lsn::text FROM pg_stat_replication WHERE state = 'streaming'"
SWITCH = "SELECT pg_switch_wal()"


class Sampler:
    """Polls the local PostgreSQL over one kept session."""

    def __init__(self, server: Server, name: str) -> None:
        self._server = server
        self._idle = NodeStatus(name=name, role="starting", note="the agent has just started")
        self._latest = self._idle
        self._taken, self._changed = 0.0, 0.0
        self._sampling, self._looking = Talk(), Talk()
        self._one = threading.Lock()
        self.measure: Callable[[], Room | None] = lambda: None
        """Measures the volume's free space; the sampler's owner sets it."""
        self._room: Room | None = None
        self.without_session: Callable[[], NodeStatus | None] = lambda: None
        """Reads the status of a PostgreSQL that has refused a session; the sampler's owner sets it."""
        self.remark = ""
        """A note for the operator that is shown in every state of this instance."""
        self.unmet = ""
        """Which of the platform's `postgres.parameters` are not in effect here."""

    def idle(self, role: str, note: str, upstream: str | None = None) -> None:
        """Set the role and the note to report while PostgreSQL does not run or does not answer."""
        self._idle = NodeStatus(name=self._idle.name, role=role, note=note, receiving_from=upstream)

    @property
    def status(self) -> NodeStatus:
        """The latest status, with the volume's free space as of the last second."""
        seen, room = self._seen, self._room
        note = "; ".join(part for part in (seen.note, self.remark, self.unmet) if part)
        if room is None:
            return seen if note == seen.note else replace(seen, note=note)
        return replace(seen, note=note, free_bytes=room.free, size_bytes=room.size)

    @property
    def is_silent(self) -> bool:
        """Whether PostgreSQL runs and nothing is known of it: it neither answers nor says that it is recovering."""
        is_stale = time.monotonic() - self._taken >= STALE_S
        return self._server.running and is_stale and not is_recovering(self._server.refusal)

    @property
    def _seen(self) -> NodeStatus:
        """The last sample, or the idle status when there is no recent one."""
        if self._server.running and time.monotonic() - self._taken < STALE_S:
            return self._latest
        if self._server.running:
            why = f": {self._server.refusal}" if self._server.refusal else ""
            return replace(self._idle, role="starting", note=f"PostgreSQL runs and does not answer{why}")
        return self._idle

    def look(self) -> NodeStatus | None:
        """Query PostgreSQL now, and return its status, or None when it does not answer within 2 s.

        A session of the last seconds is reused, so that a failover, which asks again and again, forks no process for
        it.
        """
        try:
            with self._one:
                begun = time.monotonic()
                now = self._ask(self._looking)
        except Silence as silence:
            log.debug("PostgreSQL does not answer: %s", silence)
            return None
        self._take(now, begun)
        return now

    def _ask(self, talk: Talk) -> NodeStatus:
        """Return the status from SQL, else from PostgreSQL's files. Raises Silence where neither tells.

        The WAL of a standby with damaged databases is still valid, so it can vote. Its status names the damage.
        """
        try:
            return self._server.status(talk)
        except Silence as silence:
            refusal = reason(silence)
            seen = self.without_session() if is_recovering(refusal) or is_damage(refusal) else None
            if seen is None:
                raise
            return replace(seen, note="", damage=refusal) if is_damage(refusal) else seen

    def replays(self, checkpoint: int, beat: Callable[[], None], within_s: float = REPLAY_S) -> bool:
        """Wait until this standby has replayed a record that begins at an LSN, and all else that it has."""
        deadline = time.monotonic() + within_s
        while True:
            now = self.look()
            if now is not None and now.settled and now.lsn > checkpoint:
                return True
            if time.monotonic() >= deadline:
                return False
            beat()
            time.sleep(POLL_S)

    def renew(self) -> NodeStatus:
        """Forget the last sample: after a start or a promotion it describes the past."""
        self._taken, self._changed = 0.0, time.monotonic()
        return self.status

    def move(self, upstream: str | None) -> None:
        """Note the new upstream (None for none), and keep the rest of the last sample until the next one.

        If the instance said "starting" instead, it could not vote for a while, and a primary that handed over would
        start again beside the promotion.
        """
        self._latest = replace(self._latest, streaming=False, receiving_from=upstream)
        self._changed = time.monotonic()

    def _take(self, seen: NodeStatus, begun: float) -> None:
        """Keep a sample, unless it was begun before the last change and may describe the time before it."""
        if begun >= self._changed:
            self._latest, self._taken = seen, begun

    def gauge(self) -> None:
        """Measure the volume's free space now."""
        self._room = self.measure()

    def sample(self) -> None:
        """Poll PostgreSQL, if it runs."""
        begun = time.monotonic()
        if not self._server.running:
            return
        try:
            self._take(self._ask(self._sampling), begun)
        except Silence as silence:
            log.debug("PostgreSQL does not answer: %s", silence)


class Confirmations:
    """Tracks which standbys have flushed which probe; times are monotonic seconds.

    That a standby is connected says nothing: a hung disk on either side keeps the connection and confirms nothing. So
    each probe writes a record and flushes it, and a standby counts while the newest probe that it has flushed is at
    most a second old (failover.md, rule 6).
    """

    def __init__(self, members: Iterable[str]) -> None:
        self.members = frozenset(members)
        self._probes: deque[tuple[int, float]] = deque(maxlen=64)
        self._latest: dict[str, float] = {}

    def probed(self, lsn: int, at: float) -> None:
        """Note that a probe was sent at `at` and ends at `lsn`."""
        self._probes.append((lsn, at))

    def flushed(self, by: Mapping[str, int]) -> None:
        """Note how far each connected standby has flushed; one that is not named is not connected."""
        self._latest = {
            name: max((at for lsn, at in self._probes if lsn <= by[name]), default=float("-inf"))
            for name in self.members & by.keys()
        }

    def count(self, now: float, within_s: float = CONFIRMED_FOR_S) -> int:
        """Return how many standbys have flushed a probe of the last `within_s` seconds."""
        return sum(now - at <= within_s for at in self._latest.values())


class Prober:
    """Checks on a primary that its standbys confirm."""

    def __init__(
        self,
        server: Server,
        members: Callable[[], Iterable[str]],
        is_primary: Callable[[], bool],
        failpoints: Failpoints = OFF,
    ) -> None:
        self._server = server
        self._failpoints = failpoints
        self._unconfirmed: int | None = None
        self._members = members
        self._is_primary = is_primary
        self._confirmations = Confirmations(())
        self._connection: psycopg2.extensions.connection | None = None

    def probe(self) -> None:
        """Write a record, and see who has flushed it."""
        self._try(self._probe)

    @property
    def confirming(self) -> int:
        """Standbys that confirmed a probe of the last second; 0 while this instance is not primary."""
        return self._confirmations.count(time.monotonic()) if self._is_primary() else 0

    @property
    def confirmed_lately(self) -> int:
        """The standbys that confirmed within FORGIVING_S, which is enough for the primary to refuse a vote."""
        return self._confirmations.count(time.monotonic(), FORGIVING_S) if self._is_primary() else 0

    def _try(self, work: Callable[[], None]) -> None:
        try:
            work()
        except psycopg2.Error as error:
            log.debug("not probed: %s", str(error).strip())
            self._close()

    def _probe(self) -> None:
        if not self._is_primary():
            self._confirmations, self._unconfirmed = Confirmations(()), None
            return self._close()
        if self._connection is None:
            self._connection = self._server.connect()
            self._confirmations.members = frozenset(self._members())
        confirmations = self._confirmations
        with self._connection.cursor() as cursor:
            at = time.monotonic()
            cursor.execute(prepared(self._connection, PROBE))
            [(lsn,)] = cursor.fetchall()
            confirmations.probed(parse_lsn(lsn), at)
            cursor.execute(prepared(self._connection, FLUSHED))
            confirmations.flushed({name: parse_lsn(lsn) for name, lsn in cursor.fetchall()})
            if self._failpoints.on("long-branch"):
                self._run_ahead(cursor, confirmations.count(time.monotonic()))

    def _run_ahead(self, cursor: psycopg2.extensions.cursor, confirming: int) -> None:
        """Switch WAL segments for the failpoint long-branch, but only after a standby has confirmed.

        A new primary's first standbys must not get the long branch, too.
        """
        if confirming:
            self._unconfirmed = 0
        elif self._unconfirmed is not None:
            self._unconfirmed += 1
            if self._unconfirmed in RUN_AHEAD_AT:
                cursor.execute(SWITCH)

    def _close(self) -> None:
        if self._connection is not None:
            self._connection.close()
        self._connection = None
