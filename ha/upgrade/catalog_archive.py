"""Upgrade a standby without cloning it: it unpacks what pg_upgrade wrote on the primary, and links its own tables.

This is the method that PostgreSQL's manual describes with rsync. It is correct only for a standby that has stopped at
exactly the checkpoint at which the primary was upgraded. Any other standby would silently differ, so it is cloned.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from pathlib import Path

import psycopg2.extensions

from ha.base.process import run
from ha.postgres.cloning.clone import STALLED_S
from ha.postgres.data_directory import read_control
from ha.postgres.wal.wal_names import parse_lsn
from ha.upgrade.work_folder import WorkFolder

__all__ = ["CannotLink", "CatalogArchive", "Origin", "why_not_link"]

FILE = "upgrade.tar.zst"
MANIFEST = "kube-flask-upgrade.json"
CHUNK_BYTES = 4 << 20
CHECKPOINT = (
    "Database system identifier",
    "Latest checkpoint location",
    "Latest checkpoint's TimeLineID",
    "Latest checkpoint's NextXID",
    "Time of latest checkpoint",
)
"""The lines of pg_controldata that identify one checkpoint of one history."""
RELATION = re.compile(r"base/\d+/\d+")
"""Matches the part of a path that all forks and segments of a table or index share."""


class CannotLink(RuntimeError):
    """The standby cannot be upgraded with links, and must be cloned. The message says why."""


@dataclass(frozen=True)
class Origin:
    """The old data from which the upgrade began: its shutdown checkpoint, and the LSN at which that record ends."""

    checkpoint: list[str]
    wal_end: int

    @classmethod
    def of(cls, control: Mapping[str, str], wal_end: int) -> Origin:
        """Read the origin from the stopped primary's pg_control, before pg_upgrade writes further checkpoints."""
        return cls([control[line] for line in CHECKPOINT], wal_end)


def why_not_link(origin: Origin, control: Mapping[str, str]) -> str | None:
    """Return why the stopped standby with this pg_control does not have exactly the origin's data, or None."""
    if control["Database cluster state"] != "shut down in recovery":
        return "PostgreSQL did not shut down cleanly"
    if Origin.of(control, origin.wal_end) != origin:
        return "its last checkpoint is not the one at which the primary was upgraded"
    if parse_lsn(control["Minimum recovery ending location"]) > origin.wal_end:
        return "it has replayed WAL after the checkpoint at which the primary was upgraded"
    return None


def _relation(path: str) -> str:
    found = RELATION.match(path)
    return found[0] if found else ""


def _entries(data: Path) -> list[str]:
    """Return the relative paths of all folders and files in a data directory."""
    walked = ((at.removeprefix(f"{data}"), [*folders, *files]) for at, folders, files in os.walk(data))
    return [f"{at}/{name}"[1:] for at, names in walked for name in names]


class CatalogArchive:
    """The upgraded data without its tables and indexes: a few megabytes of catalogs, transaction status and WAL.

    Each upgraded instance keeps the archive, because it may become primary while a standby still has the old version.
    Methods raise CommandFailed and OSError.
    """

    def __init__(self, work: WorkFolder) -> None:
        self._work = work
        self._file = work.root.with_name(FILE)

    def write(self, origin: Origin) -> None:
        """On the primary, archive the new data without the files that pg_upgrade has linked."""
        new = self._work.new
        entries = _entries(new)
        linked = {path for path in entries if _relation(path) and (new / path).stat().st_nlink > 1}
        if moved := [path for path in linked if not (new / path).samefile(self._work.pgdata / path)]:
            raise CannotLink(f"pg_upgrade has changed the path of {moved[0]}")
        manifest = {"origin": asdict(origin), "relations": sorted(set(map(_relation, linked)))}
        (new / MANIFEST).write_text(json.dumps(manifest))
        listing = self._work.root / "archived"
        listing.write_text("\0".join([MANIFEST, *(path for path in entries if path not in linked)]))
        self._tar("--create", "--no-recursion", "--null", f"--files-from={listing}")
        (new / MANIFEST).unlink()

    def fetch(self, primary: psycopg2.extensions.connection) -> None:
        """On a standby, copy the primary's archive. Raises CannotLink if there is none, and psycopg2.Error."""
        with primary.cursor() as cursor, self._file.open("wb") as copy:
            while True:
                self._work.beat()
                query = "SELECT pg_read_binary_file(%s, %s, %s, true)"
                cursor.execute(query, (str(self._file), copy.tell(), CHUNK_BYTES))
                [(chunk,)] = cursor.fetchall()
                if chunk is None:
                    raise CannotLink("the primary has no archive of its upgrade")
                if copy.write(chunk) < CHUNK_BYTES:
                    return

    def link(self, system_id: str | None) -> None:
        """On a stopped standby, build new data for the primary with this system identifier. Raises CannotLink."""
        work = self._work
        work.create()
        work.new.mkdir(mode=0o700)
        self._tar("--extract")
        manifest = json.loads((work.new / MANIFEST).read_text())
        (work.new / MANIFEST).unlink()
        if read_control(work.new)["Database system identifier"] != system_id:
            raise CannotLink("the primary's archive is from another upgrade")
        if why := why_not_link(Origin(**manifest["origin"]), read_control(work.pgdata)):
            raise CannotLink(why)
        self._link_relations(set(manifest["relations"]))
        work.copy_configuration()
        work.sync()

    def _link_relations(self, relations: set[str]) -> None:
        old, new = self._work.pgdata, self._work.new
        for path in _entries(old):
            # The archive has the new version's init fork of each unlogged table.
            if _relation(path) in relations and not path.endswith("_init"):
                os.link(old / path, new / path)
        for relation in sorted(relations):
            if not ((new / relation).exists() or (new / f"{relation}_init").exists()):
                raise CannotLink(f"it lacks the file {relation}")

    def _tar(self, *words: str) -> None:
        command = ["tar", f"--directory={self._work.new}", "--zstd", f"--file={self._file}", *words]
        run(command, timeout_s=STALLED_S, beat=self._work.beat)
