"""The agent's classes that would touch the volume. Each acts on the node whose agent calls it."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from ha.postgres.data_directory import Acknowledged, LocalData
from ha.postgres.data_removal import NoKnownCopy, Reason
from ha.postgres.limits.disk_space import DiskSpace
from ha.postgres.monitoring import disk_activity
from ha.quorum.record import NEVER, Lost, Memory, Record
from ha.tests.simulation.fakes import Inert, parse_upstream, program_error, step, take
from ha.tests.simulation.ledger import Wal
from ha.tests.simulation.network import here
from ha.tests.simulation.postgres import VOLUME_BYTES, Version
from ha.tests.simulation.scheduler import Scheduler, Violation


class Volume(Inert):
    """The data directory and its marks."""

    def __init__(self, root: Path) -> None:
        self.root, self.pgdata, self._disk = root, root / "pgdata", here().disk
        self.reserve = Inert()
        self.incoming: tuple[Wal, Version] | None = None

    @property
    def empty(self) -> bool:
        """Whether there is no data."""
        return self._disk.wal is None

    @property
    def has_complete_data(self) -> bool:
        """Whether there is data, and no rewind or clone of it is unfinished."""
        return self._disk.wal is not None and not self._disk.is_rewinding

    def note(self, *, rewinding: bool) -> None:
        """Mark the data as unfinished, or clear that mark."""
        self._disk.sync()
        step("mark")
        self._disk.is_rewinding = rewinding

    def disown(self) -> None:
        """Mark the data as unfinished, and remove the vote record."""
        self.note(rewinding=True)
        self._disk.vote = self._disk.acknowledged = None

    @property
    def acknowledged(self) -> Acknowledged | None:
        """How much WAL is known to be acknowledged."""
        return self._disk.acknowledged

    def note_acknowledged(self, known: Acknowledged) -> None:
        """Store how much WAL is acknowledged."""
        self._disk.acknowledged = known

    def drop_data(self, reason: Reason, _: Any) -> None:
        """Check that only `ha unlock` makes an instance set its data aside: no volume is rolled back here."""
        if isinstance(reason, NoKnownCopy) and not here().cluster.ledger.may_have_lost:
            raise Violation("data set aside", f"{here().name}: {reason}")
        self._disk.acknowledged = None

    def adopt_incoming(self, *, is_clone: bool) -> None:
        """Replace the data with the clone."""
        assert self.incoming is not None
        self._disk.sync()
        step("adopt")
        replace_data(*self.incoming)
        self._disk.is_corrupt, self._disk.is_damaged, self._disk.acknowledged = False, False, None

    def give_up(self, *_: Any) -> None:
        """Make this an empty volume."""
        step("set aside")
        disk = self._disk
        disk.wal, disk.vote, disk.acknowledged, disk.is_rewinding, disk.slots_epoch = (
            None,
            None,
            None,
            False,
            NEVER,
        )

    def inspect(self) -> LocalData:
        """Describe the data."""
        return LocalData(present=not self.empty, damaged=not self.empty and not self.has_complete_data)

    def disk_space(self) -> DiskSpace:
        """Return the free space."""
        return DiskSpace(self._disk.free_bytes, VOLUME_BYTES)

    def release_reserve_if_full(self) -> bool:
        """Return whether the volume is full. The simulation has no reserve."""
        return self.disk_space().is_full

    def old_bytes(self, _: Any) -> int:
        """Return the size of the data."""
        return 1

    def checkpoint(self) -> int:
        """Return the LSN of the last shutdown checkpoint."""
        take(0.01, 0.03)
        step("pg_controldata", program_error)
        return self._disk.checkpoint

    def make_standby(self) -> None:
        """Start as a standby without an upstream, and without the slots of a primary."""
        step("standby signal")
        self._disk.is_standby, self._disk.upstream, self._disk.slots_epoch = True, None, NEVER

    def make_primary(self) -> None:
        """Start as primary."""
        self._disk.is_standby = False

    def set_upstream(self, upstream: Mapping[str, str]) -> None:
        """Write primary_conninfo and primary_slot_name."""
        step("upstream")
        self._disk.upstream = parse_upstream(upstream) if upstream else None


def replace_data(wal: Wal, version: Version) -> None:
    """Give this node a copy of the primary's data."""
    node = here()
    if node.postgres is not None and node.postgres.phase != "exited":
        raise Violation("data replaced under a running PostgreSQL", node.name)
    node.disk.wal, node.disk.replayed, node.disk.version = wal, wal.end, version


class Store:
    """The vote record's file. A crash during a write leaves the old or the new record."""

    def __init__(self, *_: Any) -> None:
        self._disk = here().disk

    def read(self) -> Memory:
        """Return the record."""
        return self._disk.vote or Lost("the vote record does not exist", blank=True)

    def write(self, record: Record) -> None:
        """Write and rename the file."""
        self._disk.sync()
        step("vote record")
        self._disk.vote = record
        take(0.0, 0.005)


class WriteCheck(disk_activity.WriteCheck):
    """Times one fsync."""

    def run(self) -> None:
        """Note whether the fsync was quick."""
        began = Scheduler.active.now
        here().disk.sync()
        self._quick_at = began if Scheduler.active.now - began <= disk_activity.QUICK_S else float("-inf")


class WriteRate(Inert):
    """The block device's counters."""

    def is_writing(self, now: float) -> bool:
        """Return whether the disk completes writes."""
        return not here().disk.is_stalled


class ChecksumScan(Inert):
    """Finds corrupt pages at once, and needs two seconds to verify all pages."""

    suspect = ()

    def __init__(self, *_: Any) -> None:
        self._disk, self._began = here().disk, 0.0

    @property
    def corrupt(self) -> tuple[str, ...]:
        """The damaged relations."""
        return ("todos",) if self._disk.is_corrupt else ()

    @property
    def verified_ago_s(self) -> float | None:
        """How long ago the last complete scan began."""
        ago_s = Scheduler.active.now - self._began
        return ago_s if self._began and ago_s > 2 and not self.corrupt else None

    def request_verification(self) -> None:
        """Begin a scan."""
        self._began = Scheduler.active.now
