"""Create the data directory with initdb, or clone it with pg_basebackup. Both are safe to interrupt.

The `beat` callbacks are the agent's heartbeat, which keeps the liveness probe passing during long operations.
"""

from __future__ import annotations

import logging
import os
import subprocess
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from enum import Enum
from functools import partial
from pathlib import Path
from typing import IO, Any

import psycopg2.errors
import psycopg2.extensions

from ha.base.process import CommandFailed, end_group, ends, run
from ha.base.settings import Member, Settings
from ha.postgres.config.derived_parameters import mark_as_new
from ha.postgres.config.files import point_at_config
from ha.postgres.conninfo import conninfo, slot_name
from ha.postgres.data_directory import Volume, new_tablespace_paths
from ha.postgres.replication import connect_to, ensure_slot, members_listed
from ha.postgres.slots.logical_slots import is_awaited
from ha.postgres.version import program, wanted_major
from ha.quorum.record import Epoch

__all__ = [
    "STALLED_S",
    "Abandoned",
    "Need",
    "Place",
    "StallTimer",
    "adopt",
    "context_switches",
    "copy_conninfo",
    "fetch",
    "fetch_standby",
    "initdb",
    "initialise",
    "is_held_by_others",
    "need",
    "place",
    "prepare_slot",
    "run_copy",
    "wait_while_progressing",
]

log = logging.getLogger("ha.clone")
REPORT_EVERY_S = 10.0
TAIL_BYTES = 300
ACKNOWLEDGED_WITHIN_S = 3.0
POLL_S = 0.1
CHECK_INTERVAL_S = 0.2
RELEASED_S = 10.0
"""How long to wait for the primary to remove this instance's slot from synchronized_standby_slots.
The primary notices within a second that this instance has stopped.
"""
STALLED_S = 600.0
"""A copy counts as stalled after this long without I/O. That is longer than its initial checkpoint or any fsync."""
SPACE_NEEDED = """
SELECT sum(pg_tablespace_size(oid)), pg_size_bytes(current_setting('max_wal_size')) FROM pg_tablespace
"""
FLUSH_LSN_IF_PRIMARY = """
SELECT CASE WHEN NOT pg_is_in_recovery() AND current_setting('kube_flask.epoch', true) = %s
            THEN pg_current_wal_flush_lsn()::text END
"""
FLUSHED_STANDBYS = """
SELECT count(DISTINCT application_name) FROM pg_stat_replication
WHERE state = 'streaming' AND application_name = ANY(%s) AND flush_lsn >= %s::pg_lsn
"""


def initialise(settings: Settings, volume: Volume, beat: Callable[[], None]) -> None:
    """Run initdb in a temporary directory, and rename that to PGDATA when it is complete."""
    volume.clear_incoming(beat)
    initdb(volume.incoming, wanted_major(settings), beat)
    point_at_config(volume.incoming, settings.run)
    mark_as_new(volume.incoming)
    volume.adopt_incoming()


def initdb(data: Path, major: int, beat: Callable[[], None], *more: str) -> None:
    """Create an empty data directory of a major version. Raises CommandFailed."""
    options = ["-U", "postgres", "-k", "-E", "UTF8", "--locale-provider=builtin", "--builtin-locale=C.UTF-8"]
    options += ["--locale=en_US.UTF-8", "--auth-local=peer", "--auth-host=scram-sha-256"]
    run([program("initdb", major), "-D", str(data), *options, *more], timeout_s=300, beat=beat)


@dataclass(frozen=True)
class Need:
    """The bytes that a clone of the primary needs: for the data including tablespaces, and for WAL."""

    data: int
    wal: int


class Place(Enum):
    """Where a clone is written."""

    BESIDE = "beside the old data, which is kept until the copy streams"
    INSTEAD = "in place of the old data, which is removed first"
    NOWHERE = "the volume is too small for it, with or without the old data"


def place(need: Need, free: int, old: int, *, cramped: bool = False) -> Place:
    """Decide whether a clone fits beside the old data, only in its place, or not at all.

    old: the bytes of the existing data. cramped: the last attempt to clone beside it ran out of space.
    """
    if need.data + need.wal <= free and not cramped:
        return Place.BESIDE
    if need.data > free + old:
        return Place.NOWHERE
    return Place.INSTEAD if old else Place.BESIDE


def need(source: psycopg2.extensions.connection) -> Need:
    """Query how much space a clone of the primary needs; 0 if the query times out. Raises psycopg2.Error."""
    with source.cursor() as cursor:
        try:
            cursor.execute(SPACE_NEEDED)
        except psycopg2.errors.QueryCanceled:
            return Need(0, 0)
        [(data, wal)] = cursor.fetchall()
        return Need(int(data), int(wal))


def is_held_by_others(
    settings: Settings, source: psycopg2.extensions.connection, epoch: Epoch, beat: Callable[[], None]
) -> bool:
    """Return whether the local data can be deleted, because other instances have every acknowledged write.

    The elected primary of `epoch` has every write that was acknowledged before its election. Its current WAL must also
    be flushed on as many other standbys as a commit needs. As long as those standbys acknowledge this primary's WAL, no
    newer primary can have been elected. Raises psycopg2.Error.
    """
    settings = settings.resized(members_listed(source) or len(settings.members))
    others = [peer.name for peer in settings.peers]
    deadline = time.monotonic() + ACKNOWLEDGED_WITHIN_S
    with source.cursor() as cursor:
        cursor.execute(FLUSH_LSN_IF_PRIMARY, (str(epoch),))
        [(lsn,)] = cursor.fetchall()
        while lsn is not None:
            cursor.execute(FLUSHED_STANDBYS, (others, lsn))
            [(holders,)] = cursor.fetchall()
            if holders >= max(settings.sync_standbys, 1):
                return True
            if time.monotonic() > deadline:
                break
            beat()
            time.sleep(POLL_S)
    return False


def fetch(
    settings: Settings,
    volume: Volume,
    source: Member,
    epoch: Epoch,
    beat: Callable[[], None],
    unwanted: Callable[[], str | None] = lambda: None,
) -> None:
    """Clone the primary of `epoch` into a directory beside PGDATA, which is left untouched. `adopt` swaps it in.

    pg_basebackup uses its own application_name, so an unfinished clone never counts as a synchronous standby. Raises
    CommandFailed, Abandoned and psycopg2.Error.
    """
    with closing(connect_to(settings, source)) as connection:
        slot = prepare_slot(settings, connection, epoch, beat)
    _base_backup(settings, volume, source, ["-S", slot], beat, unwanted)


def fetch_standby(
    settings: Settings,
    volume: Volume,
    source: Member,
    beat: Callable[[], None],
    unwanted: Callable[[], str | None],
) -> None:
    """Like `fetch`, but copy a standby. The copy may lack acknowledged writes until `replay_to_primary` has run."""
    _base_backup(settings, volume, source, [], beat, unwanted)


def prepare_slot(
    settings: Settings, primary: psycopg2.extensions.connection, epoch: Epoch, beat: Callable[[], None]
) -> str:
    """Make this instance's slot on the primary usable for a clone, and return its name."""
    slot = slot_name(settings.self_member, epoch)
    ensure_slot(primary, slot)
    _await_release(primary, slot, beat)
    return slot


def copy_conninfo(settings: Settings, source: Member, **extra: str) -> str:
    """Return the connection string for a clone's replication connections."""
    # The configured wal_sender_timeout is tuned for failover, and an fsync during a clone can take longer.
    options = f"'-c wal_sender_timeout={STALLED_S:.0f}s'"
    return conninfo(settings, source, connect_timeout="30", options=options, **extra)


def _base_backup(
    settings: Settings,
    volume: Volume,
    source: Member,
    options: Sequence[str],
    beat: Callable[[], None],
    unwanted: Callable[[], str | None],
) -> None:
    volume.clear_incoming(beat)
    with closing(connect_to(settings, source)) as connection:
        spaces = new_tablespace_paths(volume.spaces, _locations(connection))
        pg_basebackup = program("pg_basebackup", connection.server_version // 10000)
    command = [pg_basebackup, "-D", str(volume.incoming), "-d", copy_conninfo(settings, source), *options]
    for there, here in spaces.items():
        command += ["-T", f"{_escaped(there)}={_escaped(str(here))}"]
    command += ["-X", "stream", "-c", "fast", "--no-password", "--progress", "--verbose"]
    try:
        run_copy(command, beat=beat, unwanted=unwanted, step=f"cloning {source.name}")
    except (CommandFailed, Abandoned):
        volume.clear_incoming(beat)
        raise
    point_at_config(volume.incoming, settings.run)
    (volume.incoming / "standby.signal").touch()


def _await_release(source: psycopg2.extensions.connection, slot: str, beat: Callable[[], None]) -> None:
    """Wait until the primary has removed the slot from synchronized_standby_slots.

    pg_basebackup advances the slot, so the primary would send changes to logical consumers as if this standby had them.
    But an unfinished clone takes no part in elections, so a failover could lose changes that consumers have received.
    """
    deadline = time.monotonic() + RELEASED_S
    while is_awaited(source, slot):
        if time.monotonic() > deadline:
            raise TimeoutError("the primary still lists this instance in synchronized_standby_slots")
        beat()
        time.sleep(POLL_S)


def adopt(volume: Volume) -> None:
    """Make the finished clone PGDATA.

    The data stays marked as unusable until the caller has recorded which primaries wrote its WAL.
    """
    volume.note(rewinding=True)
    volume.adopt_incoming(is_clone=True)


def _locations(source: psycopg2.extensions.connection) -> dict[str, int]:
    """Return the locations of the tablespaces outside PGDATA, with their OIDs."""
    with source.cursor() as cursor:
        cursor.execute("SELECT pg_tablespace_location(oid), oid FROM pg_tablespace")
        return {location: oid for location, oid in cursor.fetchall() if location.startswith("/")}


def _escaped(path: str) -> str:
    return path.replace("=", "\\=")


class Abandoned(RuntimeError):
    """The copy was cancelled because it is no longer needed; the message says why. This is not a failure."""


class StallTimer:
    """Detects a stall by measuring how long a counter has not changed."""

    def __init__(self, now: float) -> None:
        self._count, self._since = -1, now

    def stalled_s(self, count: int, now: float) -> float:
        """Record the counter's value at the monotonic time `now`, and return the seconds since it last changed."""
        if count != self._count:
            self._count, self._since = count, now
        return now - self._since


def context_switches(pid: int, proc: Path = Path("/proc")) -> int:
    """Return a process's count of context switches, which grows as long as it does I/O (proc(5))."""
    try:
        lines = (proc / str(pid) / "status").read_text().splitlines()
    except OSError:
        return 0
    return sum(int(line.split()[1]) for line in lines if "ctxt_switches:" in line)


def wait_while_progressing(
    child: subprocess.Popen[Any],
    progress: Callable[[], int],
    beat: Callable[[], None],
    unwanted: Callable[[], str | None],
    stalled_s: float = STALLED_S,
    describe: Callable[[], str] | None = None,
) -> bool:
    """Wait for a process to exit. Return False if the value of `progress` stays the same for `stalled_s` before that.

    Raises Abandoned if `unwanted` returns a reason. describe: returns the present step, which is logged now and then.
    """
    began = reported = time.monotonic()
    timer = StallTimer(began)
    while not ends(child, CHECK_INTERVAL_S):
        beat()
        if describe and (now := time.monotonic()) - reported >= REPORT_EVERY_S:
            reported = now
            log.info("for %.0f s: %s", now - began, describe())
        if why := unwanted():
            raise Abandoned(why)
        if timer.stalled_s(progress(), time.monotonic()) > stalled_s:
            return False
    return True


def run_copy(
    command: Sequence[str],
    *,
    beat: Callable[[], None],
    unwanted: Callable[[], str | None] = lambda: None,
    env: Mapping[str, str] | None = None,
    stalled_s: float = STALLED_S,
    in_memory: bool = False,
    step: str = "",
) -> str:
    """Run a long command without a total time limit, and return its output.

    `beat` and `unwanted` are called repeatedly meanwhile. Raises Abandoned if `unwanted` returns a reason, and
    CommandFailed if the command fails or does no I/O for `stalled_s`. in_memory: the output is a result, which a full
    /tmp must not truncate. step: what the command does; it is logged now and then, with the command's last line.
    """
    with (
        open(os.memfd_create("output"), errors="replace")
        if in_memory
        else tempfile.TemporaryFile("w+", errors="replace")
    ) as log_file:
        child = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=log_file,
            stderr=subprocess.STDOUT,
            env={**os.environ, "LC_ALL": "C", **(env or {})},
            # pg_basebackup forks a WAL receiver. With a separate process group, both can be killed together.
            start_new_session=True,
        )
        describe = partial(_with_last_line, step, log_file) if step else None
        try:
            if not wait_while_progressing(
                child, lambda: context_switches(child.pid), beat, unwanted, stalled_s, describe
            ):
                raise CommandFailed(command, None, f"{_read(log_file)}\nno progress for {stalled_s:g} s")
        finally:
            _kill(child)
        output = _read(log_file)
    if child.returncode:
        raise CommandFailed(command, child.returncode, output)
    return output


def _kill(child: subprocess.Popen[Any]) -> None:
    end_group(child.pid)
    child.wait()


def _with_last_line(step: str, output: IO[str]) -> str:
    # The command shares the file's offset, which pread leaves alone.
    tail = os.pread(output.fileno(), TAIL_BYTES, max(os.fstat(output.fileno()).st_size - TAIL_BYTES, 0))
    words = tail.decode(errors="replace").strip().rpartition("\n")[2].split()
    return f"{step}: {' '.join(words)}" if words else step


def _read(output: IO[str]) -> str:
    output.seek(0)
    return output.read()
