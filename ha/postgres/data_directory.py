"""Manage PGDATA and what lies beside it on the volume: the lock, the record of unfinished work, copies, tablespaces."""

from __future__ import annotations

import fcntl
import functools
import json
import logging
import os
import re
import shutil
import struct
from collections.abc import Callable, Mapping
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

from ha.base.atomic_file import AtomicFile, put, sync_folder
from ha.base.process import run
from ha.postgres.disk_space import Reserve, Room, has_no_room, room_of
from ha.postgres.wal.wal_names import parse_lsn

__all__ = [
    "OWN_SLOT",
    "LocalData",
    "Volume",
    "VolumeBusy",
    "VolumeRecord",
    "bytes_in",
    "discard_data",
    "fresh_spaces",
    "logical_slots",
    "newest_timeline",
    "remove_folder",
    "spaces_of",
    "sweep_spaces",
]

log = logging.getLogger("ha.volume")
SPACE_FOLDER = "PG_*"
"""PostgreSQL's own folder in a tablespace's location; the location itself belongs to the user."""
OWN_SLOT = r"node_[0-9]+_epoch_[0-9]+(_aside)?"
"""The name of a physical replication slot that the agents have made; all others belong to users."""
SLOT = struct.Struct("<80xIi")
"""How a replication slot's file begins (slot.c, ReplicationSlotOnDisk): its database, 0 for a physical slot, then 0 for
one that outlives a restart."""


@dataclass(frozen=True)
class LocalData:
    """What the volume holds.

    damaged: a rewind was begun and did not end; timeline: the newest it has WAL of.
    """

    present: bool
    damaged: bool = False
    timeline: int = 0
    system_id: str | None = None


class VolumeBusy(RuntimeError):
    """Another process holds the lock on this volume."""


@dataclass(frozen=True)
class VolumeRecord:
    """What must survive a crash of the agent beside the record of the vote.

    rewinding: the data is being brought onto another history and is of neither until that is done.
    """

    rewinding: bool = False


class Volume:
    """One instance's persistent folder: `pgdata`, the copies beside it, the lock and the record."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.pgdata = root / "pgdata"
        self.incoming = root / "pgdata.incoming"
        self.aside = root / "pgdata.aside"
        self.before = root / "pgdata.before"
        """The data that `ha restore` has replaced."""
        self.spaces = root / "pgdata.spaces"
        self.reserve = Reserve(root / "reserve")
        self._record = root / "node.json"
        self._file = AtomicFile(self._record)
        self._known: VolumeRecord | None = None
        self._lock: Any = None

    def lock(self) -> None:
        """Take the flock that PostgreSQL's own pid file cannot replace. Raises VolumeBusy.

        A force-deleted pod may still run on this volume in another PID namespace, where its pid means nothing.
        """
        handle = (self.root / "node.lock").open("a")
        try:
            fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            handle.close()
            raise VolumeBusy(f"{self.root}/node.lock is held by another agent") from error
        self._lock = handle

    def release(self) -> None:
        """Give the lock back."""
        if self._lock is not None:
            self._lock.close()
        self._lock = None

    @property
    def record(self) -> VolumeRecord:
        """The durable record; all defaults when none was ever written. Read once: only this agent writes it."""
        if self._known is None:
            exists = self._record.exists()
            self._known = VolumeRecord(**json.loads(self._record.read_text())) if exists else VolumeRecord()
        return self._known

    def note(self, **changes: bool) -> None:
        """Change the record durably (written, fsynced, renamed) before returning."""
        record = replace(self.record, **changes)
        self._write(lambda: self._file.write(json.dumps(asdict(record))))
        self._known = record

    def room(self) -> Room | None:
        """Return the disk space, or None when the volume does not say. Under the lock, also refill the reserve."""
        try:
            room = room_of(self.root)
            if self._lock is not None:
                self.reserve.keep(room)
        except OSError as error:
            log.debug("no look at the room: %s", error)
            return None
        return room

    def _write(self, write: Callable[[], None]) -> None:
        """Run a write that a start or a vote needs; on a full disk give the reserve up for it. Raises OSError."""
        try:
            write()
        except OSError as error:
            if not has_no_room(error) or not self.reserve.spend(last=True):
                raise
            log.warning("the volume is full: gave the reserve up")
            write()

    def adopt_incoming(self) -> None:
        """Make the finished copy the data, and keep the old data aside until the copy streams."""
        if self.pgdata.exists():
            self.drop_aside()
            self.pgdata.rename(self.aside)
        self.incoming.rename(self.pgdata)
        sync_folder(self.root)

    def restore_aside(self) -> None:
        """Put the old data back after a crash between the two renames of `adopt_incoming`."""
        if self.aside.exists() and not self.pgdata.exists():
            self.aside.rename(self.pgdata)
            sync_folder(self.root)

    def drop_aside(self, beat: Callable[[], None] = lambda: None) -> None:
        """Remove the old data that a copy has replaced."""
        if self.aside.exists():
            discard_data(self.aside, beat, live=self.pgdata)

    def set_aside(self, beat: Callable[[], None] = lambda: None) -> None:
        """Leave the volume as if it had never been used, but for the former data. Safe to repeat. Raises OSError."""
        if self.pgdata.exists():
            self.drop_before(beat)
            self.pgdata.rename(self.before)
        self.drop_aside(beat)
        self.note(rewinding=False)
        self._remove_vote()

    def disown(self) -> None:
        """Mark the data as one that a clone replaces, and remove the record of the vote. Raises OSError."""
        self.note(rewinding=True)
        self._remove_vote()

    def _remove_vote(self) -> None:
        for file in self.root.glob("vote.*"):
            file.unlink()
        sync_folder(self.root)

    def drop_before(self, beat: Callable[[], None] = lambda: None) -> None:
        """Remove the data from before `ha restore`."""
        discard_data(self.before, beat, live=self.pgdata)

    def clear_incoming(self, beat: Callable[[], None] = lambda: None) -> None:
        """Remove what an unfinished copy has left."""
        remove_folder(self.incoming, beat)
        sweep_spaces(self.spaces, [self.pgdata, self.aside], beat)

    def old_bytes(self, beat: Callable[[], None] = lambda: None) -> int:
        """Return how many bytes the present data and the data kept aside take."""
        return sum(bytes_in(data, beat) for data in (self.pgdata, self.aside))

    def remove_data(self, beat: Callable[[], None] = lambda: None) -> None:
        """Remove the data for a copy. Raises VolumeBusy unless it is marked unfinished, so a crash ends in a clone."""
        if not self.record.rewinding:
            raise VolumeBusy("data is removed only when the volume is marked as unfinished")
        for data in (self.aside, self.pgdata):
            discard_data(data, beat)
        sync_folder(self.root)

    def inspect(self) -> LocalData:
        """Read what the data says about itself; only while PostgreSQL is stopped."""
        if self.empty:
            return LocalData(present=False)
        if self.record.rewinding:
            # Half of it may be gone.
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
    def whole(self) -> bool:
        """Whether there is data, and no rewind or clone of it is unfinished."""
        return not self.empty and not self.record.rewinding

    def make_standby(self) -> None:
        """Make this data start in recovery and without an upstream.

        The agents' slots from its time as primary go, too: through one of them a receiver of that epoch would find its
        way back in. Users' slots stay, as this instance may lead again (logical_slots.py).
        """
        (self.pgdata / "standby.signal").touch()
        self.set_upstream({})
        kept = _slots(self.pgdata)
        for slot in (self.pgdata / "pg_replslot").glob("*"):
            # One that a crash has torn would keep PostgreSQL from starting.
            if slot.name not in kept or re.fullmatch(OWN_SLOT, slot.name):
                shutil.rmtree(slot)

    def set_upstream(self, upstream: Mapping[str, str]) -> None:
        """Replace the stored upstream settings; they live in postgresql.auto.conf, where repmgr looks for them.

        Always rewritten before a start: a stored upstream must not reconnect by itself.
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
        """Remove postmaster.pid, only under the lock: a killed container leaves a pid of another namespace in it."""
        if self._lock is None:
            raise VolumeBusy("postmaster.pid is removed only under the volume's lock")
        (self.pgdata / "postmaster.pid").unlink(missing_ok=True)


def logical_slots(pgdata: Path) -> list[str]:
    """Return the logical replication slots in this data that PostgreSQL finds at its next start."""
    return [name for name, database in _slots(pgdata).items() if database]


def _slots(pgdata: Path) -> dict[str, int]:
    """Return the replication slots that outlive a restart, each with its database; that of a physical one is 0."""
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
    """Run pg_controldata once for each content of pg_control: a stopped node asks several times a second."""
    output = run(["pg_controldata", str(pgdata)], timeout_s=10, env={"LC_ALL": "C"})
    return dict(re.findall(r"^([^:]+):\s+(.*)$", output, re.MULTILINE))


def newest_timeline(pgdata: Path) -> int:
    """Return the highest timeline of any WAL segment: a standby may have received past its last restartpoint."""
    names = (p.name for p in (pgdata / "pg_wal").iterdir())
    return max((int(n[:8], 16) for n in names if re.fullmatch(r"[0-9A-F]{24}(\.partial)?", n)), default=0)


def spaces_of(data: Path) -> list[Path]:
    """Return the locations of this data's tablespaces."""
    links = (data / "pg_tblspc").glob("*")
    return [Path(os.readlink(link)) for link in links if link.is_symlink()]


def bytes_in(data: Path, beat: Callable[[], None] = lambda: None) -> int:
    """Return how many bytes this data takes with its tablespaces. Files may come and go meanwhile."""
    total = 0
    for folder in (data, *spaces_of(data)):
        for at, _, names in os.walk(folder):
            beat()
            for name in names:
                try:
                    total += os.lstat(os.path.join(at, name)).st_blocks * 512
                except FileNotFoundError:
                    continue
    return total


def fresh_spaces(root: Path, locations: Mapping[str, int]) -> dict[str, Path]:
    """Map the source's tablespace locations to new folders for a copy, as the same locations here may be in use.

    locations: each with its OID.
    """
    taken = [int(folder.name) for folder in root.glob("*") if folder.name.isdigit()]
    home = root / str(max(taken, default=0) + 1)
    return {location: home / str(oid) for location, oid in locations.items()}


def remove_folder(folder: Path, beat: Callable[[], None] = lambda: None) -> None:
    """Remove a folder with all that is in it, if it is there. Raises OSError."""
    for at, folders, names in os.walk(folder, topdown=False):
        beat()
        for name in names:
            os.unlink(os.path.join(at, name))
        for name in folders:
            path = os.path.join(at, name)
            (os.unlink if os.path.islink(path) else os.rmdir)(path)
    if folder.exists():
        folder.rmdir()


def discard_data(data: Path, beat: Callable[[], None] = lambda: None, live: Path | None = None) -> None:
    """Remove a folder of data with its tablespaces, except for those that `live` data uses. Raises OSError."""
    used = spaces_of(live) if live is not None else []
    for space in spaces_of(data):
        if space not in used:
            for own in space.glob(SPACE_FOLDER):
                remove_folder(own, beat)
    remove_folder(data, beat)


def sweep_spaces(root: Path, kept: list[Path], beat: Callable[[], None] = lambda: None) -> None:
    """Remove what copies have left in `root`, except for the tablespaces of the data in `kept`. Raises OSError."""
    used = {space for data in kept for space in spaces_of(data)}
    for home in [folder for folder in root.glob("*") if folder.name.isdigit()]:
        for space in home.iterdir():
            if space not in used:
                remove_folder(space, beat)
        if not any(home.iterdir()):
            home.rmdir()
