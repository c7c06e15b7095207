"""Rewind a diverged data directory with pg_rewind, so that it can follow the primary. Safe to interrupt.

Data is marked as "unfinished" while a rewind or clone is in progress, so that data from an interrupted one is never
used.
"""

from __future__ import annotations

import logging
import os
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from ha.base.process import CommandFailed
from ha.base.settings import Member, Settings
from ha.postgres.cloning.clone import run_copy
from ha.postgres.config.files import point_at_config
from ha.postgres.conninfo import conninfo
from ha.postgres.data_directory import Volume, bytes_in, read_control
from ha.postgres.sessions.platform_sessions import HOME
from ha.postgres.wal.wal_names import parse_lsn, segment_named, segment_of

__all__ = ["preserved_wal", "rewind"]

log = logging.getLogger("ha.provision")
RECOVERY_S = 3600.0
"""How long pg_rewind may do no I/O. It is idle while it waits for crash recovery in single-user mode."""
NOTHING_DONE = "no rewind required"
DIVERGED = re.compile(r"diverged at WAL location (\S+) on")


def rewind(
    settings: Settings,
    volume: Volume,
    source: Member,
    beat: Callable[[], None],
    fork: int | None = None,
    unwanted: Callable[[], str | None] = lambda: None,
) -> None:
    """Run pg_rewind against the primary. Mark the data as unfinished meanwhile.

    Call `checkpoint_source` first, so that the primary's control file has the new timeline.

    fork: the LSN at which the two histories diverged. Raises Abandoned if `unwanted` returns a reason, and
    CommandFailed. It is also a failure if pg_rewind finds no divergence, or one after `fork`: WAL that the primary
    lacks would then remain.
    """
    # pg_rewind runs crash recovery in single-user mode, which refuses to start with standby.signal.
    volume.make_primary()
    server = conninfo(settings, source, dbname=HOME)
    command = ["pg_rewind", "-D", str(volume.pgdata), "--source-server", server, "--no-sync"]
    with preserved_wal(volume, fork, _unread_before(volume, fork)) as discard_copies:

        def meanwhile() -> None:
            beat()
            discard_copies()

        step = f"rewinding from {source.name}"
        output = run_copy(command, beat=meanwhile, unwanted=unwanted, stalled_s=RECOVERY_S, step=step).strip()
    log.info(output)
    diverged = DIVERGED.search(output)
    if NOTHING_DONE in output or (diverged and fork is not None and parse_lsn(diverged[1]) > fork):
        raise CommandFailed(command, 0, output)
    run_copy(
        ["initdb", "--sync-only", "-D", str(volume.pgdata)],
        beat=beat,
        unwanted=unwanted,
        stalled_s=RECOVERY_S,
        step="syncing the rewound data to disk",
    )
    point_at_config(volume.pgdata, settings.run)
    volume.make_standby()


def _unread_before(volume: Volume, fork: int | None) -> int:
    """Return the segment below which pg_rewind reads no WAL, or 0 if that is unknown or the volume is short of space.

    pg_rewind reads from the last checkpoint before the fork, which is the one in pg_control or a later one.
    """
    control, space = read_control(volume.pgdata), volume.disk_space()
    if fork is None or parse_lsn(control["Latest checkpoint location"]) >= fork:
        return 0
    if space is None or space.free < 2 * (bytes_in(volume.pgdata / "pg_wal") + space.bound):
        return 0
    return segment_of(parse_lsn(control["Latest checkpoint's REDO location"]))


@contextmanager
def preserved_wal(volume: Volume, fork: int | None, unread_before: int = 0) -> Iterator[Callable[[], None]]:
    """Keep the local WAL segments from before `fork`, the LSN of divergence, across a run of pg_rewind.

    pg_rewind deletes segments that the primary lacks (pg_rewind.c). But replay after a rewind begins at the last common
    checkpoint, and the primary may already have removed that WAL.

    pg_rewind also copies all of the primary's segments, at least wal_keep_size. Local ones below `unread_before` are
    moved out of its way and put back afterwards. The yielded function deletes their copies. Call it often, because
    flushing them would delay the commits of whatever shares the disk.
    """
    wal, kept = volume.pgdata / "pg_wal", volume.incoming
    volume.clear_incoming()
    kept.mkdir()
    for file in wal.iterdir():
        segment = segment_named(file.name)
        if segment and fork is not None and segment.number < segment_of(fork):
            (os.rename if segment.number < unread_before else os.link)(file, kept / file.name)

    def discard_copies() -> None:
        for file in wal.iterdir():
            if (segment := segment_named(file.name)) and segment.number < unread_before:
                file.unlink(missing_ok=True)

    try:
        yield discard_copies
        # pg_rewind may have created a deleted file again, with only the rest of its content.
        discard_copies()
        for file in kept.iterdir():
            file.replace(wal / file.name)
            # Renaming a file onto another link to itself does nothing.
            file.unlink(missing_ok=True)
        kept.rmdir()
    finally:
        volume.clear_incoming()
