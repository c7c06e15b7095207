"""Read the status of a standby that refuses all sessions from its files and processes.

A standby that starts while a transaction with more than 64 subtransactions is open accepts no connections until it has
replayed the end of that transaction (procarray.c, ProcArrayApplyRecoveryInfo). If the primary failed during the
transaction, that end never arrives. Such a standby has as much WAL as any other, so it can vote and be promoted.
"""

from __future__ import annotations

import logging
import re
import sys
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path

from ha.base.process import CommandFailed
from ha.postgres.data_directory import newest_timeline, read_control
from ha.postgres.monitoring.status import CLOSED, ConditionTimer, NodeStatus
from ha.postgres.monitoring.status_query import upstream_name
from ha.postgres.replication import awaits_wal, receivers, startup_process, title
from ha.postgres.wal.wal_end import end_of_wal, received_after, segment_of
from ha.postgres.wal.wal_names import parse_lsn, segment_named

__all__ = [
    "INCONSISTENT",
    "StatusFromFiles",
    "Wal",
    "awaited_segment",
    "is_at_end",
    "is_consistent",
    "status_from_wal",
]

log = logging.getLogger("ha.sampler")
STEADY_S = 1.0
"""How long the standby must be observed at the end of its WAL. A healthy primary writes at least once a second."""
STREAMS = re.compile(r"walreceiver streaming ([0-9A-F]+/[0-9A-F]+)")
REPLAYS = re.compile(r"startup (?:recovering|waiting for) ([0-9A-F]{24})")
UPSTREAM = re.compile(r"^primary_conninfo = '(.*)'$", re.MULTILINE)
INCONSISTENT = "it lacks WAL, without which its data is not consistent"


@dataclass(frozen=True)
class Wal:
    """The extent of the local WAL.

    end: where the last whole record ends. received: how far an incomplete record after it goes. consistent: whether
    replaying up to the end makes the data consistent.
    """

    timeline: int
    end: int
    received: int
    consistent: bool = False


def is_consistent(control: Mapping[str, str], end: int) -> bool:
    """Return whether PostgreSQL could end its recovery at that LSN (CheckRecoveryConsistency, xlogrecovery.c)."""
    in_backup = (
        parse_lsn(control["Backup start location"]) or control["End-of-backup record required"] != "no"
    )
    return not in_backup and end >= parse_lsn(control["Minimum recovery ending location"])


def status_from_wal(name: str, wal: Wal, *, streams: bool, upstream: str | None) -> NodeStatus:
    """Build the status of a standby from its WAL. One with inconsistent data can neither vote nor be promoted."""
    status = NodeStatus(
        name, "standby", wal.timeline, wal.end, received=wal.received, receiving_from=upstream, note=CLOSED
    )
    if streams:
        return replace(status, streaming=True)
    return (
        replace(status, has_replayed_all_wal=True)
        if wal.consistent
        else replace(status, role="starting", note=INCONSISTENT)
    )


def replayed_segment(proc: Path = Path("/proc")) -> int | None:
    """Return the segment that the startup process is in, or waits for, by its title."""
    pid = startup_process(proc)
    match = REPLAYS.search(title(proc, pid)) if pid is not None else None
    segment = segment_named(match[1]) if match else None
    return segment.number if segment else None


def awaited_segment(proc: Path = Path("/proc")) -> int | None:
    """Return the segment in which the startup process waits for more WAL; None while it replays."""
    return replayed_segment(proc) if awaits_wal(proc) else None


def is_at_end(end: int, proc: Path = Path("/proc")) -> bool:
    """Return whether nothing is left to replay, except perhaps in the last segment.

    The startup process need not be sleeping: it keeps rereading the beginning of a long, incomplete record.
    """
    return awaits_wal(proc) or (replayed_segment(proc) or -1) >= segment_of(end)


class StatusFromFiles:
    """Reads the status of this volume's PostgreSQL after it has refused a session."""

    def __init__(self, name: str, pgdata: Path, proc: Path = Path("/proc")) -> None:
        self._name = name
        self._pgdata = pgdata
        self._proc = proc
        self._ends = ConditionTimer()
        self._read: tuple[int, Wal] | None = None
        self._end = sys.maxsize
        """The end of the WAL, as found the last time that the startup process was waiting for more WAL."""

    def read(self) -> NodeStatus | None:
        """Return the standby's status, or None while it replays and when the server is no standby."""
        try:
            if received := self._received():
                wal = Wal(newest_timeline(self._pgdata), received, received)
                return status_from_wal(self._name, wal, streams=True, upstream=self._upstream())
            if awaits_wal(self._proc):
                # Search for the end of the WAL only while replay is idle. Otherwise the search would slow down every
                # start of PostgreSQL, even during a failover.
                self._end = self._wal().end
            if self._ends.update(is_at_end(self._end, self._proc)) < STEADY_S:
                return None
            wal = self._wal()
            if not is_at_end(wal.end, self._proc):
                return None
            return status_from_wal(self._name, wal, streams=False, upstream=self._upstream())
        except (CommandFailed, OSError, KeyError) as error:
            # PostgreSQL may remove or rename these files at any time.
            log.debug("cannot read the status from PostgreSQL's files: %s", error)
            return None

    def _received(self) -> int:
        """Return the LSN that a streaming walreceiver has reached, or 0 where there is none."""
        titles = [title(self._proc, pid) for pid in receivers(self._proc)]
        return max((parse_lsn(match[1]) for each in titles if (match := STREAMS.search(each))), default=0)

    def _upstream(self) -> str | None:
        match = UPSTREAM.search((self._pgdata / "postgresql.auto.conf").read_text())
        return upstream_name(match[1]) if match else None

    def _wal(self) -> Wal:
        """Return the WAL's extent. It is cached until a file changes.

        While there is no primary, the agent needs it many times a second.
        """
        files = [self._pgdata / "global" / "pg_control", *(self._pgdata / "pg_wal").iterdir()]
        changed = max(file.stat().st_mtime_ns for file in files)
        if self._read is None or self._read[0] != changed:
            control = read_control(self._pgdata)
            timeline, end = end_of_wal(self._pgdata, parse_lsn(control["Latest checkpoint location"]))
            received = received_after(self._pgdata, end)
            self._read = changed, Wal(timeline, end, received, is_consistent(control, end))
        return self._read[1]
