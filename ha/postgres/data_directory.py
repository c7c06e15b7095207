"""Manage PGDATA and the rest of the volume: the lock file, the "unfinished" mark, clones and tablespaces.

Data is marked as "unfinished" while a rewind or clone is in progress, so that data from an interrupted one is never
used. The reserve file is disk space preallocated for emergencies. The `beat` callbacks keep the liveness probe passing
during long operations.
"""

from __future__ import annotations

import fcntl
import functools
import json
import logging
import re
import shutil
import struct
from collections.abc import Callable, Mapping
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

from ha.base.atomic_file import AtomicFile, put, sync_folder
from ha.base.process import run
from ha.postgres.data_removal import (
    NeverAcknowledged,
    NoKnownCopy,
    OnInstance,
    Reason,
    move_data,
    remove_data,
    remove_unused_tablespaces,
)
from ha.postgres.limits.disk_space import MB, DiskSpace, Reserve, disk_space_of, is_disk_full_error
from ha.postgres.tablespaces import bytes_in, tablespaces_of
from ha.postgres.version import major_of, program
from ha.postgres.wal.wal_names import parse_lsn

__all__ = [
    "ARCHIVE_SLOT",
    "OWN_SLOT",
    "Acknowledged",
    "LocalData",
    "Volume",
    "VolumeBusy",
    "VolumeRecord",
    "bytes_in",
    "logical_slots",
    "new_tablespace_home",
    "new_tablespace_paths",
    "newest_timeline",
    "read_control",
    "tablespaces_of",
]

log = logging.getLogger("ha.volume")
OWN_SLOT = r"node_[0-9]+_epoch_[0-9]+(_aside)?"
"""Matches the names of the agents' physical replication slots. All other slots belong to users."""
ARCHIVE_SLOT = "node_0_epoch_0"
"""The slot that retains unarchived WAL. No instance has the node_id 0.

The name matches OWN_SLOT, so that after a rollback an agent of 0.16.0 drops the slot, which it would never advance.
"""
SLOT = struct.Struct("<80xIi")
"""Two fields of a replication slot's state file (slot.c, ReplicationSlotOnDisk).
They are the database OID (0 for a physical slot) and the persistency (0 for a slot that survives a restart).
"""


@dataclass(frozen=True)
class LocalData:
    """Describes the data on the volume.

    damaged: a rewind or clone was started and not finished. timeline: the newest timeline for which there is WAL.
    """

    present: bool
    damaged: bool = False
    timeline: int = 0
    system_id: str | None = None


@dataclass(frozen=True)
class Acknowledged:
    """The data's WAL is acknowledged at least up to `lsn`, in the term of `epoch` that began after the LSN `after`.

    is_missing: the primary of that term was later seen with less WAL, so its volume has been rolled back.
    """

    epoch: int
    after: int
    lsn: int
    is_missing: bool = False


class VolumeBusy(RuntimeError):
    """Another process holds the lock on this volume."""


@dataclass(frozen=True)
class VolumeRecord:
    """The content of node.json, which must survive a crash of the agent.

    rewinding: the "unfinished" mark. A rewind or clone is in progress, and the data is unusable until it completes.
    """

    rewinding: bool = False


class Volume:
    """One instance's persistent volume: `pgdata`, the clones and old data beside it, the lock file and node.json."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.pgdata = root / "pgdata"
        self.incoming = root / "pgdata.incoming"
        self.aside = root / "pgdata.aside"
        self.before = root / "pgdata.before"
        """The data that `ha restore` has replaced."""
        self.upgrade = root / "pgdata.upgrade"
        """The work folder of a major upgrade, which afterwards holds the old version's data."""
        self.site_copy = root / "pgdata.site"
        """The data of a standby site, which replays the archive."""
        self.spaces = root / "pgdata.spaces"
        self.reserve = Reserve(root / "reserve")
        self.expect_data: Callable[[int], None] = lambda _size: None
        """Announces the size of a backup that is to be restored, so that the volume can grow. The agent sets it."""
        self.request_free_space: Callable[[int], bool] = lambda _free: False
        """Requests free bytes for a running restore, and returns whether the volume can grow. The agent sets it."""
        self._record = root / "node.json"
        self._file = AtomicFile(self._record)
        self._known: VolumeRecord | None = None
        self._acknowledged = root / "vote.acknowledged.json"
        """Agents of every release remove `vote.*` when they give up the data."""
        self._lock: Any = None

    def lock(self) -> None:
        """Take an exclusive flock on the volume. Raises VolumeBusy.

        postmaster.pid is not enough: a force-deleted pod may still be running on this volume in another PID namespace.
        """
        handle = (self.root / "node.lock").open("a")
        try:
            fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            handle.close()
            raise VolumeBusy(f"{self.root}/node.lock is held by another agent") from error
        self._lock = handle

    def release(self) -> None:
        """Release the lock."""
        if self._lock is not None:
            self._lock.close()
        self._lock = None

    @property
    def record(self) -> VolumeRecord:
        """The content of node.json, or the defaults. It is read once, because only this agent writes it."""
        if self._known is None:
            exists = self._record.exists()
            self._known = VolumeRecord(**json.loads(self._record.read_text())) if exists else VolumeRecord()
        return self._known

    def note(self, **changes: bool) -> None:
        """Change the record durably (written, fsynced, renamed) before returning."""
        record = replace(self.record, **changes)
        self._write(lambda: self._file.write(json.dumps(asdict(record))))
        self._known = record

    @property
    def acknowledged(self) -> Acknowledged | None:
        """What `note_acknowledged` has stored, or None. A power cut may have emptied the file."""
        try:
            return Acknowledged(**json.loads(self._acknowledged.read_text()))
        except (FileNotFoundError, ValueError, TypeError):
            return None

    def note_acknowledged(self, known: Acknowledged) -> None:
        """Store how much WAL is acknowledged, without an fsync that would compete with commits. Raises OSError."""
        put(self._acknowledged, json.dumps(asdict(known)))

    def disk_space(self) -> DiskSpace | None:
        """Return the free space and size, or None if unknown. If this agent holds the lock, refill the reserve file."""
        try:
            space = disk_space_of(self.root)
            if self._lock is not None:
                self.reserve.keep(space)
        except OSError as error:
            log.debug("cannot check free space: %s", error)
            return None
        return space

    def release_reserve_if_full(self) -> bool:
        """On a full volume, release the next part of the reserve file. Return whether the volume was full."""
        space = self.disk_space()
        is_full = space is not None and space.is_full
        if is_full and (freed := self.reserve.spend() or self.reserve.spend(last=True)):
            log.warning("the volume is full: released %d MB of the disk reserve", freed // MB)
        return is_full

    def _write(self, write: Callable[[], None]) -> None:
        """Run a write that is needed to start PostgreSQL or to vote in an election. Raises OSError.

        If the disk is full, delete the reserve file and retry.
        """
        try:
            write()
        except OSError as error:
            if not is_disk_full_error(error) or not self.reserve.spend(last=True):
                raise
            log.warning("the volume is full: deleted the reserve file")
            write()

    def adopt_incoming(self, *, is_clone: bool = False) -> None:
        """Rename the finished copy to PGDATA. Raises OSError.

        is_clone: the copy has the acknowledged writes of the old data, which stays in pgdata.aside until the copy
        streams. Any other data that is in the way is set aside.
        """
        if self.pgdata.exists() and any(self.pgdata.iterdir()):
            remove_data(self.aside if is_clone else self.pgdata, NoKnownCopy("new data takes its place"))
            if is_clone:
                move_data(self.pgdata, self.aside)
        self._acknowledged.unlink(missing_ok=True)
        move_data(self.incoming, self.pgdata)
        sync_folder(self.root)

    def restore_aside(self) -> None:
        """Put the old data back after a crash between the two renames of `adopt_incoming`."""
        if self.aside.exists() and not self.pgdata.exists():
            move_data(self.aside, self.pgdata)
            sync_folder(self.root)

    def drop_aside(self, reason: Reason, beat: Callable[[], None] = lambda: None) -> None:
        """Remove the old data that a clone or a major upgrade has replaced. Raises OSError."""
        self.drop_upgrade(beat)
        remove_data(self.aside, reason, beat)

    def drop_upgrade(self, beat: Callable[[], None] = lambda: None) -> None:
        """Remove the work folder of a major upgrade, unless it has the only data. Raises OSError."""
        if not (self.upgrade / "old").exists():
            remove_data(self.upgrade, NeverAcknowledged("the work folder of a major upgrade"), beat)
        elif self.pgdata.exists() or not (self.upgrade / "new").exists():
            remove_data(self.upgrade, OnInstance("the upgraded data"), beat)

    def drop_data(self, reason: Reason, beat: Callable[[], None] = lambda: None) -> None:
        """Delete or set aside PGDATA and the data that it has replaced. The vote record stays. Raises OSError.

        A deletion raises VolumeBusy unless the data is marked as unfinished, so that a part of it never starts.
        """
        if not isinstance(reason, NoKnownCopy) and not self.record.rewinding:
            raise VolumeBusy("data is removed only when the volume is marked as unfinished")
        remove_data(self.pgdata, reason, beat)
        self.drop_aside(reason, beat)
        self._acknowledged.unlink(missing_ok=True)

    def give_up(self, reason: Reason, beat: Callable[[], None] = lambda: None) -> None:
        """Make this an empty volume: delete or set aside the data, and remove the vote record. Raises OSError.

        Safe to repeat. A standby site's copy, and data that is already set aside, stay.
        """
        if not isinstance(reason, NoKnownCopy):
            # After a crash, partly deleted data must neither start nor vote.
            self.disown()
        self.drop_data(reason, beat)
        self.note(rewinding=False)
        self._remove_vote()

    def disown(self) -> None:
        """Mark the data as unfinished, so that a clone replaces it, and remove the vote record. Raises OSError."""
        self.note(rewinding=True)
        self._remove_vote()

    def _remove_vote(self) -> None:
        for file in self.root.glob("vote.*"):
            file.unlink()
        sync_folder(self.root)

    def clear_incoming(self, beat: Callable[[], None] = lambda: None) -> None:
        """Remove the remains of an unfinished clone."""
        remove_data(self.incoming, NeverAcknowledged("an unfinished copy"), beat)
        remove_unused_tablespaces(self.spaces, beat)

    def old_bytes(self, beat: Callable[[], None] = lambda: None) -> int:
        """Return the total size of PGDATA and pgdata.aside in bytes."""
        return sum(bytes_in(data, beat) for data in (self.pgdata, self.aside))

    def inspect(self) -> LocalData:
        """Read the data's timeline and system identifier. Call this only while PostgreSQL is stopped."""
        if self.empty:
            return LocalData(present=False)
        if self.record.rewinding:
            # Files may be missing, so do not read pg_control.
            return LocalData(present=True, damaged=True)
        control = read_control(self.pgdata)
        return LocalData(
            present=True,
            timeline=max(int(control["Latest checkpoint's TimeLineID"]), newest_timeline(self.pgdata)),
            system_id=control["Database system identifier"],
        )

    def system_id(self) -> str | None:
        """Return the database system identifier, the first field of pg_control; None if that cannot be read."""
        try:
            return str(struct.unpack_from("=Q", (self.pgdata / "global" / "pg_control").read_bytes())[0])
        except (OSError, struct.error):
            return None

    def checkpoint(self) -> int:
        """Return the LSN of the latest checkpoint record; after a fast stop that is the very last record."""
        return parse_lsn(read_control(self.pgdata)["Latest checkpoint location"])

    @property
    def empty(self) -> bool:
        """Whether there is no data."""
        return not (self.pgdata / "PG_VERSION").exists()

    @property
    def has_complete_data(self) -> bool:
        """Whether there is data, and no rewind or clone of it is unfinished."""
        return not self.empty and not self.record.rewinding

    def make_standby(self) -> None:
        """Configure the data to start as a standby without an upstream.

        The standbys' slots from this instance's time as primary are removed, because a standby from that time could
        reconnect through them. The archive's and users' slots are kept, because this instance may be primary again.
        """
        (self.pgdata / "standby.signal").touch()
        self.set_upstream({})
        kept = _slots(self.pgdata)
        for slot in (self.pgdata / "pg_replslot").glob("*"):
            # A slot whose state file was truncated by a crash would keep PostgreSQL from starting.
            if slot.name not in kept or (re.fullmatch(OWN_SLOT, slot.name) and slot.name != ARCHIVE_SLOT):
                shutil.rmtree(slot)

    def set_upstream(self, upstream: Mapping[str, str]) -> None:
        """Replace primary_conninfo and primary_slot_name in postgresql.auto.conf, where repmgr expects them.

        They are rewritten before every start, so that PostgreSQL never reconnects to a stale upstream.
        """
        auto = self.pgdata / "postgresql.auto.conf"
        lines = auto.read_text().splitlines() if auto.exists() else []
        kept = [line for line in lines if not line.startswith(("primary_conninfo", "primary_slot_name"))]
        wanted = [*kept, *(f"{key} = '{value}'" for key, value in upstream.items())]
        if wanted != lines or not auto.exists():
            self._write(lambda: put(auto, "\n".join([*wanted, ""])))

    def make_primary(self) -> None:
        """Let this data start read-write; only for a cluster that has no other copy."""
        (self.pgdata / "standby.signal").unlink(missing_ok=True)

    def clear_stale_pid(self) -> None:
        """Remove the postmaster.pid that a killed container left behind. The volume must be locked."""
        if self._lock is None:
            raise VolumeBusy("postmaster.pid is removed only under the volume's lock")
        (self.pgdata / "postmaster.pid").unlink(missing_ok=True)


def logical_slots(pgdata: Path) -> list[str]:
    """Return the logical replication slots in this data that PostgreSQL finds at its next start."""
    return [name for name, database in _slots(pgdata).items() if database]


def _slots(pgdata: Path) -> dict[str, int]:
    """Return the persistent replication slots with their database OIDs (0 for a physical slot)."""
    found = {}
    for state in sorted((pgdata / "pg_replslot").glob("*/state")):
        begin = state.read_bytes()[: SLOT.size]
        if len(begin) == SLOT.size:
            database, persistency = SLOT.unpack(begin)
            if not persistency:
                found[state.parent.name] = database
    return found


def read_control(pgdata: Path) -> dict[str, str]:
    """Return pg_controldata's lines as a dict. Raises CommandFailed and OSError."""
    return _control(pgdata, (pgdata / "global" / "pg_control").read_bytes())


@functools.lru_cache(maxsize=1)
def _control(pgdata: Path, content: bytes) -> dict[str, str]:
    """Run pg_controldata. The result is cached by pg_control's content.

    The agent needs it several times a second while PostgreSQL is stopped.
    """
    output = run(
        [program("pg_controldata", major_of(pgdata)), str(pgdata)], timeout_s=10, env={"LC_ALL": "C"}
    )
    return dict(re.findall(r"^([^:]+):\s+(.*)$", output, re.MULTILINE))


def newest_timeline(pgdata: Path) -> int:
    """Return the highest timeline of any WAL segment: a standby may have received past its last restartpoint."""
    names = (p.name for p in (pgdata / "pg_wal").iterdir())
    return max((int(n[:8], 16) for n in names if re.fullmatch(r"[0-9A-F]{24}(\.partial)?", n)), default=0)


def new_tablespace_paths(root: Path, locations: Mapping[str, int]) -> dict[str, Path]:
    """Map the primary's tablespace locations to new directories for a clone, since the old data may use the same paths.

    locations: the OID of each tablespace, by location.
    """
    home = new_tablespace_home(root)
    return {location: home / str(oid) for location, oid in locations.items()}


def new_tablespace_home(root: Path) -> Path:
    """Return an unused directory in `root` for the tablespaces of one clone."""
    taken = [int(folder.name) for folder in root.glob("*") if folder.name.isdigit()]
    return root / str(max(taken, default=0) + 1)
