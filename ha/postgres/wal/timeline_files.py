"""Read the history files in pg_wal, add missing ones, and remove those of timelines that the data never reached.

A walreceiver fetches its primary's history file as soon as it connects (walreceiver.c), and never fetches it again. If
that primary fails before it has sent any WAL, PostgreSQL still treats its timeline as the latest. The standby
would record that timeline as its parent after a promotion, and search the wrong timeline for the next primary's WAL.
"""

from __future__ import annotations

import logging
import os
import re
from collections.abc import Iterable
from pathlib import Path

from ha.base.atomic_file import sync_folder
from ha.postgres.data_directory import read_control
from ha.postgres.wal.wal_names import Ancestor, ancestors, history_name

__all__ = ["add_missing_histories", "ancestors_of", "drop_unreached", "find_unreached", "unreached"]

log = logging.getLogger("ha.volume")
WAL = re.compile(r"([0-9A-F]{8})[0-9A-F]{16}(\.partial)?")
HISTORY = re.compile(r"([0-9A-F]{8})\.history")
CONTROL = ("Latest checkpoint's TimeLineID", "Min recovery ending loc's timeline")


def ancestors_of(wal: Path, timeline: int) -> tuple[Ancestor, ...]:
    """Return a timeline's ancestors from its history file in the folder `wal`. Raises OSError and ValueError."""
    return ancestors((wal / history_name(timeline)).read_text()) if timeline > 1 else ()


def missing_histories(newest: int, text: str, timelines: Iterable[int]) -> dict[int, str]:
    """Return the history files of these older timelines, given the `text` of the newest one's.

    An ancestor's file is the beginning of that text. Any other timeline gets an empty history, which is never used.
    """
    files, before = {}, ""
    for line in text.splitlines(keepends=True):
        for ancestor in ancestors(line):
            # PostgreSQL puts an empty line before each entry but the first.
            files[ancestor.timeline] = before.removesuffix("\n") if before.endswith("\n\n") else before
        before += line
    return {one: files.get(one) or f"# no ancestor of timeline {newest}\n" for one in timelines}


def add_missing_histories(pgdata: Path) -> None:
    """Give pg_wal a history file for each number from the data's timeline to the newest. Raises CommandFailed, OSError.

    A standby finds its newest timeline by counting these files, and ignores all WAL after a missing one. Its primary
    must have each of them too, or it cannot stream. A replay from the archive may have ended before it fetched them.
    """
    wal = pgdata / "pg_wal"
    present = {int(match[1], 16) for file in wal.glob("*") if (match := HISTORY.fullmatch(file.name))}
    if not present:
        return
    newest, own = max(present), int(read_control(pgdata)[CONTROL[0]])
    numbers = sorted(set(range(max(own, 2), newest)) - present)
    for timeline, text in missing_histories(
        newest, (wal / history_name(newest)).read_text(), numbers
    ).items():
        with open(draft := wal / "xlogtemp.history", "w", encoding="utf-8") as file:
            file.write(text)
            file.flush()
            os.fsync(file.fileno())
        draft.rename(wal / history_name(timeline))
    sync_folder(wal)


def unreached(names: list[str], known: int) -> list[str]:
    """Return the history files of timelines newer than any that has WAL. known: the data's newest timeline."""
    newest = max([known, *(int(match[1], 16) for name in names if (match := WAL.fullmatch(name)))])
    return [name for name in names if (match := HISTORY.fullmatch(name)) and int(match[1], 16) > newest]


def drop_unreached(pgdata: Path) -> None:
    """Remove the unreached history files while PostgreSQL is down. Raises CommandFailed and OSError."""
    for name in find_unreached(pgdata):
        log.warning("removed %s: the data here never reached that timeline", name)
        (pgdata / "pg_wal" / name).unlink()
        (pgdata / "pg_wal" / "archive_status" / f"{name}.done").unlink(missing_ok=True)


def find_unreached(pgdata: Path) -> list[str]:
    """Return the history files of timelines that this data never reached. PostgreSQL may be running.

    The file names are usually enough, so pg_control is read only if needed. Raises CommandFailed and OSError.
    """
    names = [file.name for file in (pgdata / "pg_wal").glob("*")]
    if not unreached(names, 0):
        return []
    control = read_control(pgdata)
    return unreached(names, max(int(control[name]) for name in CONTROL))
