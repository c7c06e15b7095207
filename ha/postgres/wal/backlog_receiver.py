"""Receive and acknowledge WAL in the agent while the standby replays a backlog (docs/design/failover.md, rule 11).

PostgreSQL starts a walreceiver only after it has replayed all of pg_wal. Until then a new primary may have no
synchronous standby, and its commits wait. This receiver does the walreceiver's job meanwhile, with the same login and
replication slot. It writes straight into pg_wal, so the acknowledged WAL is found after a restart and in an election.

Without a primary, it can also copy WAL from another standby (rule 22).
"""

from __future__ import annotations

import select
import threading
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg2
from psycopg2.extras import PhysicalReplicationConnection

from ha.postgres.monitoring.status import LogOnce
from ha.postgres.wal.wal_names import ancestors, has_diverged, history_name
from ha.postgres.wal.wal_writer import WalRange, WalWriter, next_range

__all__ = ["BacklogReceiver", "LocalStandby"]

RETRY_S = 0.1
IDLE_S = 0.05
"""The longest wait for a message. After `stop`, the receiver may hold the slot this long, blocking the walreceiver."""
STATUS_S = 1
"""The interval between status updates, equal to wal_receiver_status_interval."""


@dataclass(frozen=True)
class LocalStandby:
    """The standby for which the agent receives WAL.

    timeline, end: where the last complete record in its pg_wal ends. replayed: returns its replay LSN without blocking.
    await_recycling: blocks while a restartpoint is renaming an old segment.
    """

    pg_wal: Path
    system_id: str | None
    timeline: int
    end: int
    replayed: Callable[[], int]
    await_recycling: Callable[[], object]


class OtherHistory(RuntimeError):
    """The primary's WAL does not continue the local WAL."""


class BacklogReceiver:
    """Streams in a thread of its own until it is stopped. No walreceiver may run meanwhile.

    upstream: returns primary_conninfo and primary_slot_name, as a walreceiver would get them. is_same_history: gets the
    source's newest timeline. Without a slot, only the source's agent knows which epoch wrote that timeline. It is
    queried after the login, so that the answer is about the server at the other end of that connection.
    """

    def __init__(
        self,
        standby: LocalStandby,
        upstream: Callable[[], dict[str, str]],
        is_same_history: Callable[[int], bool] = lambda timeline: True,
    ) -> None:
        self._standby = standby
        self._upstream = upstream
        self._is_same_history = is_same_history
        self._stopped = threading.Event()
        self._writing = threading.Lock()
        self.flushed = standby.end
        """The LSN up to which pg_wal is durable. No higher one was acknowledged."""

    def start(self) -> None:
        """Start the thread."""
        threading.Thread(target=self._run, name="receiver", daemon=True).start()

    def stop(self, within_s: float) -> bool:
        """Stop receiving, and return whether pg_wal and `flushed` are guaranteed not to change any more."""
        self._stopped.set()
        if not self._writing.acquire(timeout=within_s):
            return False
        self._writing.release()
        return True

    def _run(self) -> None:
        once = LogOnce()
        while not self._stopped.is_set():
            try:
                self._connect()
            except (psycopg2.Error, OSError, OtherHistory) as error:
                once.say(f"the agent receives no WAL: {' '.join(str(error).split())}")
                self._stopped.wait(RETRY_S)

    def _connect(self) -> None:
        """Stream the next range of WAL over a new connection."""
        upstream = self._upstream()
        session = psycopg2.connect(
            upstream["primary_conninfo"], connection_factory=PhysicalReplicationConnection
        )
        with closing(session):
            cursor = session.cursor()
            wal, histories = self._plan(cursor)
            # The slot exists only on the elected primary that this standby follows, so any other server fails here.
            # Nothing is written to pg_wal before the primary has sent WAL.
            cursor.start_replication(
                slot_name=upstream.get("primary_slot_name"),
                start_lsn=wal.start,
                timeline=wal.timeline,
                status_interval=STATUS_S,
            )
            standby = self._standby
            with closing(WalWriter(standby.pg_wal, wal, histories, standby.await_recycling)) as writer:
                self._stream(cursor, writer)

    def _plan(self, cursor: Any) -> tuple[WalRange, dict[int, bytes]]:
        """Return the next range, and the history files that pg_wal lacks. Raises OtherHistory."""
        standby = self._standby
        cursor.execute("IDENTIFY_SYSTEM")
        system_id, newest, *_ = cursor.fetchone()
        if system_id != standby.system_id or newest < standby.timeline:
            raise OtherHistory(f"the primary has system identifier {system_id} and timeline {newest}")
        if not self._is_same_history(newest):
            raise OtherHistory("the source's WAL no longer continues the local WAL")
        text, missing = "", {}
        for timeline in range(max(2, min(standby.timeline + 1, newest)), newest + 1):
            cursor.execute(f"TIMELINE_HISTORY {timeline}")
            text, file = cursor.fetchone()[1], standby.pg_wal / history_name(timeline)
            if not file.exists():
                missing[timeline] = text.encode()
            elif ancestors(file.read_text()) != ancestors(text):
                raise OtherHistory(f"the local history of timeline {timeline} differs from the primary's")
        if has_diverged(ancestors(text), newest, standby.timeline, standby.end):
            raise OtherHistory(f"the local WAL is not in the history of timeline {newest}")
        return next_range(ancestors(text), newest, self.flushed), missing

    def _stream(self, cursor: Any, writer: WalWriter) -> None:
        """Write the streamed WAL until the range is complete or the receiver is stopped.

        Each message is flushed before the next read, because psycopg2 answers a keepalive by acknowledging all the
        messages that it has returned so far.
        """
        while not writer.is_done and not self._stopped.is_set():
            message = cursor.read_message()
            if message is None:
                cursor.send_feedback(flush_lsn=writer.flushed, apply_lsn=self._standby.replayed())
                select.select([cursor], [], [], IDLE_S)
                continue
            with self._writing:
                if self._stopped.is_set():
                    return
                writer.write(message.data_start, message.payload)
                self.flushed = max(self.flushed, writer.flushed)
            cursor.send_feedback(
                write_lsn=writer.flushed,
                flush_lsn=writer.flushed,
                apply_lsn=self._standby.replayed(),
                force=True,
            )
