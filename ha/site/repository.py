"""Read and write markers and claims, and find the archive's end with few requests.

pgBackRest documents no command that writes an arbitrary file. So each of them is an empty stanza, in a folder of its
own that `pgbackrest info` does not read.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import NamedTuple

from ha.backup.catalog import Backup, Span, Stanza
from ha.backup.pgbackrest import FOLDER_DIGITS
from ha.backup.recovery_target import parse_point
from ha.backup.repository_config import repository_path
from ha.backup.restore.archive_reader import ArchiveReader
from ha.base.process import CommandFailed
from ha.postgres.wal.wal_names import Segment, segment_of
from ha.site.claim import Claim, parse_claim
from ha.site.marker import Marker, parse

__all__ = ["Listing", "Repository"]

SITES = "sites"
REQUEST_S = 60.0
"""The timeout of a listing or a test. A takeover must not wait long for a repository that does not respond."""


class Listing(NamedTuple):
    """All markers and claims in the repository."""

    markers: tuple[Marker, ...] = ()
    claims: tuple[Claim, ...] = ()

    def has(self, entry: Marker | Claim) -> bool:
        """Return whether the repository has this marker or claim."""
        return entry in self.markers or entry in self.claims


class Repository(ArchiveReader):
    """The repository that the sites share. Methods raise CommandFailed, OSError, SettingsError and ValueError."""

    def listing(self) -> Listing:
        """Return all markers and claims. This takes two requests."""
        self.configure_reader()
        names = json.loads(self._run("--output=json", "repo-ls", f"{SITES}/archive", timeout_s=REQUEST_S))
        return Listing(tuple(filter(None, map(parse, names))), tuple(filter(None, map(parse_claim, names))))

    def add(self, entry: Marker | Claim, data: Path) -> None:
        """Write an entry unless it exists. data: any data directory, whose pg_control pgBackRest insists on reading."""
        if self.listing().has(entry):
            return
        folder = f"{repository_path(self._settings).rstrip('/')}/{SITES}"
        try:
            where = f"--repo1-path={folder}", f"--pg1-path={data}"
            self._run(*where, "--no-online", "stanza-create", lineage=entry.name)
        except CommandFailed:
            # pgBackRest refuses a stanza that another instance is creating. Its first file already makes the entry.
            if not self.listing().has(entry):
                raise

    def test_write(self) -> None:
        """Write an empty file that nothing reads. A standby site would not notice read-only credentials otherwise."""
        self.configure_reader()
        self._run("repo-put", f"{SITES}/write-test", timeout_s=REQUEST_S)

    def read_wal_of(self, stanza: Stanza, span: Span, backup: Backup) -> None:
        """Read the WAL that a backup needs to become consistent. A bucket may list objects that it cannot deliver."""
        files = self.segments_since(stanza, backup.first, backup.last)
        start = span.wal[0].number
        for segment in span.wal[backup.first - start : backup.last - start + 1]:
            if segment in files:
                self._run("repo-get", files[segment].path)

    def can_restore(self, lineage: str, end: int) -> bool:
        """Return whether the lineage has a complete backup, and all WAL from there to the LSN `end` or beyond."""
        self.configure_reader()
        spans = self.spans(self.stanza(lineage), parse_point("latest"))
        return bool(spans) and spans[-1].wal[-1].number >= segment_of(end - 1)

    def newest_segment(self, stanza: Stanza) -> tuple[Segment, float] | None:
        """Return the newest archived segment, and the Unix time at which it was stored. This takes four requests."""
        self.configure_reader()
        if not (
            folders := [name for name in self.names(stanza) if len(name) == FOLDER_DIGITS and name.isalnum()]
        ):
            return None
        stored = self.segments_in(stanza, [max(folders)])
        return max(((segment, file.at) for segment, file in stored.items()), default=None)
