"""Create or repair the data: the first initdb, a clone beside the old data, a rewind. Each may be interrupted."""

from __future__ import annotations

import logging
import os
import re
import shutil
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from enum import Enum
from pathlib import Path
from typing import IO, Any

import psycopg2.errors
import psycopg2.extensions

from ha.base.process import CommandFailed, beating, end_group, ends, run
from ha.base.settings import Member, Settings
from ha.postgres.data_directory import Volume, fresh_spaces
from ha.postgres.platform_sessions import HOME
from ha.postgres.replication import connect_to, ensure_slot, members_listed
from ha.postgres.server import conninfo, point_at_config, slot_name
from ha.postgres.slots.logical_slots import is_awaited
from ha.postgres.wal.wal_names import parse_lsn, segment_named, segment_of
from ha.quorum.record import Epoch

__all__ = [
    "STALLED_S",
    "Abandoned",
    "Need",
    "Place",
    "Progress",
    "adopt",
    "fetch",
    "initialise",
    "is_held_by_others",
    "kept_wal",
    "need",
    "place",
    "rewind",
    "run_copy",
    "switches",
]

log = logging.getLogger("ha.provision")
CONFIRMED_WITHIN_S = 3.0
RECOVERY_S = 3600.0
"""pg_rewind waits for a single-user server that replays what the data has, and does nothing meanwhile."""
POLL_S = 0.1
LOOK_S = 0.2
RELEASED_S = 10.0
"""How long to wait for the primary to release the slot; it sees within a second that this instance has stopped."""
STALLED_S = 600.0
"""A copy has stalled when it neither read nor wrote for this long: more than its first checkpoint or any fsync
takes."""
NEED = """
SELECT sum(pg_tablespace_size(oid)), pg_size_bytes(current_setting('max_wal_size')) FROM pg_tablespace
"""
LEADS = """
SELECT CASE WHEN NOT pg_is_in_recovery() AND current_setting('kube_flask.epoch', true) = %s
            THEN pg_current_wal_flush_lsn()::text END
"""
HOLDERS = """
SELECT count(DISTINCT application_name) FROM pg_stat_replication
WHERE state = 'streaming' AND application_name = ANY(%s) AND flush_lsn >= %s::pg_lsn
"""
NOTHING_DONE = "no rewind required"
PARTED = re.compile(r"diverged at WAL location (\S+) on")


def initialise(settings: Settings, volume: Volume, beat: Callable[[], None]) -> None:
    """Run initdb into a folder of its own and move it in place when it is whole."""
    shutil.rmtree(volume.incoming, ignore_errors=True)
    options = ["-U", "postgres", "-k", "-E", "UTF8", "--locale-provider=builtin", "--builtin-locale=C.UTF-8"]
    options += ["--locale=en_US.UTF-8", "--auth-local=peer", "--auth-host=scram-sha-256"]
    run(["initdb", "-D", str(volume.incoming), *options], timeout_s=300, beat=beat)
    point_at_config(volume.incoming, settings.run)
    volume.adopt_incoming()


@dataclass(frozen=True)
class Need:
    """The bytes that a copy of the primary needs: for its data with tablespaces, and for the WAL it will hold."""

    data: int
    wal: int


class Place(Enum):
    """Where a copy goes."""

    BESIDE = "beside the old data, which is kept until the copy streams"
    INSTEAD = "in place of the old data, which is removed first"
    NOWHERE = "the volume is too small for it, with or without the old data"


def place(need: Need, free: int, old: int, *, cramped: bool = False) -> Place:
    """Decide where a copy goes. old: bytes of the data that is here; cramped: the last copy beside it had no room."""
    if need.data + need.wal <= free and not cramped:
        return Place.BESIDE
    if need.data > free + old:
        return Place.NOWHERE
    return Place.INSTEAD if old else Place.BESIDE


def need(source: psycopg2.extensions.connection) -> Need:
    """Ask a primary how much room a copy needs; 0 if it has too many files to add up in time. Raises psycopg2.Error."""
    with source.cursor() as cursor:
        try:
            cursor.execute(NEED)
        except psycopg2.errors.QueryCanceled:
            return Need(0, 0)
        [(data, wal)] = cursor.fetchall()
        return Need(int(data), int(wal))


def is_held_by_others(
    settings: Settings, source: psycopg2.extensions.connection, epoch: Epoch, beat: Callable[[], None]
) -> bool:
    """Return whether the local data may go, because the primary of `epoch` and its quorum hold all that counts.

    An elected primary holds every write that was acknowledged before. Its present WAL must be flushed on as many other
    standbys as must confirm a write. While they confirm to this primary no newer one was elected either. Raises
    psycopg2.Error.
    """
    settings = settings.resized(members_listed(source) or len(settings.members))
    others = [peer.name for peer in settings.peers]
    deadline = time.monotonic() + CONFIRMED_WITHIN_S
    with source.cursor() as cursor:
        cursor.execute(LEADS, (str(epoch),))
        [(lsn,)] = cursor.fetchall()
        while lsn is not None:
            cursor.execute(HOLDERS, (others, lsn))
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
    """Copy the data of the primary of `epoch` into a folder beside the data; `adopt` swaps it in.

    pg_basebackup's application_name is its own, so a half-made copy never counts as a confirming standby. Raises
    CommandFailed, Abandoned, psycopg2.Error; what is in the data's own folder is untouched.
    """
    volume.clear_incoming(beat)
    slot = slot_name(settings.self_member, epoch)
    with closing(connect_to(settings, source)) as connection:
        ensure_slot(connection, slot)
        _await_release(connection, slot, beat)
        spaces = fresh_spaces(volume.spaces, _locations(connection))
    # The patience of the platform's walsenders is that of a failover, shorter than many an fsync.
    options = f"'-c wal_sender_timeout={STALLED_S:.0f}s'"
    server = conninfo(settings, source, connect_timeout="30", options=options)
    command = ["pg_basebackup", "-D", str(volume.incoming), "-d", server, "-S", slot]
    for there, here in spaces.items():
        command += ["-T", f"{_escaped(there)}={_escaped(str(here))}"]
    try:
        run_copy(
            [*command, "-X", "stream", "-c", "fast", "--no-password"],
            beat=beat,
            unwanted=unwanted,
        )
    except (CommandFailed, Abandoned):
        volume.clear_incoming(beat)
        raise
    point_at_config(volume.incoming, settings.run)
    (volume.incoming / "standby.signal").touch()


def _await_release(source: psycopg2.extensions.connection, slot: str, beat: Callable[[], None]) -> None:
    """Wait until no consumer relies on the slot: a copy moves it, and cannot vote (logical_slots.py)."""
    deadline = time.monotonic() + RELEASED_S
    while is_awaited(source, slot):
        if time.monotonic() > deadline:
            raise TimeoutError("the primary still takes this node for a standby that streams")
        beat()
        time.sleep(POLL_S)


def adopt(volume: Volume) -> None:
    """Swap the finished copy in, marked as unfinished until the caller has recorded whose history it has."""
    volume.note(rewinding=True)
    volume.adopt_incoming()


def _locations(source: psycopg2.extensions.connection) -> dict[str, int]:
    """Return the locations of the tablespaces outside PGDATA, with their OIDs."""
    with source.cursor() as cursor:
        cursor.execute("SELECT pg_tablespace_location(oid), oid FROM pg_tablespace")
        return {location: oid for location, oid in cursor.fetchall() if location.startswith("/")}


def _escaped(path: str) -> str:
    return path.replace("=", "\\=")


def rewind(
    settings: Settings, volume: Volume, source: Member, beat: Callable[[], None], fork: int | None = None
) -> None:
    """Undo what this data has and the primary's history lacks; the volume is left marked as unfinished, as by `clone`.

    fork: where the two histories have parted. Raises CommandFailed, psycopg2.Error; also when pg_rewind takes them for
    one, or finds that they have parted later.
    """
    with closing(connect_to(settings, source, timeout_s=STALLED_S)) as connection, beating(beat):
        # pg_rewind reads the primary's control file: it must already show the new timeline.
        connection.cursor().execute("CHECKPOINT")
    volume.note(rewinding=True)
    # pg_rewind recovers unclean data in single-user mode, which refuses standby mode.
    volume.make_primary()
    server = conninfo(settings, source, dbname=HOME)
    command = ["pg_rewind", "-D", str(volume.pgdata), "--source-server", server]
    with kept_wal(volume, fork):
        output = run_copy(command, beat=beat, stalled_s=RECOVERY_S).strip()
    log.info(output)
    parted = PARTED.search(output)
    if NOTHING_DONE in output or (parted and fork is not None and parse_lsn(parted[1]) > fork):
        raise CommandFailed(command, 0, output)
    point_at_config(volume.pgdata, settings.run)
    volume.make_standby()


@contextmanager
def kept_wal(volume: Volume, fork: int | None) -> Iterator[None]:
    """Give the data its own WAL from before the fork back after a rewind, which leaves only what the primary has.

    The replay begins at the last common checkpoint, and the primary may have removed its WAL since (pg_rewind.c).
    """
    wal, kept = volume.pgdata / "pg_wal", volume.incoming
    volume.clear_incoming()
    kept.mkdir()
    for file in wal.iterdir():
        segment = segment_named(file.name)
        if segment and fork is not None and segment.number < segment_of(fork):
            os.link(file, kept / file.name)
    try:
        yield
        for file in kept.iterdir():
            if not (wal / file.name).exists():
                file.rename(wal / file.name)
    finally:
        volume.clear_incoming()


class Abandoned(RuntimeError):
    """The copy is not wanted any more, and the text says why. This is no failure."""


class Progress:
    """Measures how long a counter has stood still."""

    def __init__(self, now: float) -> None:
        self._count, self._since = -1, now

    def stalled_s(self, count: int, now: float) -> float:
        """Take the counter's value at the monotonic second `now`, and return for how long it has not changed."""
        if count != self._count:
            self._count, self._since = count, now
        return now - self._since


def switches(pid: int, proc: Path = Path("/proc")) -> int:
    """Return a process's context switches, which grow with whatever it reads, writes or syncs (proc(5))."""
    try:
        lines = (proc / str(pid) / "status").read_text().splitlines()
    except OSError:
        return 0
    return sum(int(line.split()[1]) for line in lines if "ctxt_switches:" in line)


def run_copy(
    command: Sequence[str],
    *,
    beat: Callable[[], None],
    unwanted: Callable[[], str | None] = lambda: None,
    env: Mapping[str, str] | None = None,
    stalled_s: float = STALLED_S,
) -> str:
    """Run a command to its end and return what it said; `beat` and `unwanted` are called all the while.

    Raises CommandFailed when it fails or stands still, and Abandoned with what `unwanted` returned.
    """
    with tempfile.TemporaryFile("w+", errors="replace") as log_file:
        child = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=log_file,
            stderr=subprocess.STDOUT,
            env={**os.environ, "LC_ALL": "C", **(env or {})},
            # pg_basebackup receives WAL in a process of its own, which ends with it.
            start_new_session=True,
        )
        progress = Progress(time.monotonic())
        try:
            while not ends(child, LOOK_S):
                beat()
                if why := unwanted():
                    raise Abandoned(why)
                if progress.stalled_s(switches(child.pid), time.monotonic()) > stalled_s:
                    raise CommandFailed(
                        command, None, f"{_read(log_file)}\nnothing has moved for {stalled_s:g} s"
                    )
        finally:
            _end(child)
        output = _read(log_file)
    if child.returncode:
        raise CommandFailed(command, child.returncode, output)
    return output


def _end(child: subprocess.Popen[Any]) -> None:
    end_group(child.pid)
    child.wait()


def _read(output: IO[str]) -> str:
    output.seek(0)
    return output.read()
