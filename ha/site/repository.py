"""Read and write markers, and find the archive's end with few requests.

pgBackRest has no command that writes an arbitrary file. So a marker is an empty stanza, in a folder of its own that
`pgbackrest info` does not read.
"""

from __future__ import annotations

import json
from pathlib import Path

from ha.backup.catalog import Stanza
from ha.backup.pgbackrest import FOLDER_DIGITS, PgBackRest, repository_path, stored_segments
from ha.base.process import CommandFailed
from ha.postgres.wal.wal_names import Segment
from ha.site.marker import Marker, parse

__all__ = ["Repository"]

SITES = "sites"


class Repository(PgBackRest):
    """The repository that the sites share. Methods raise CommandFailed, OSError, SettingsError and ValueError."""

    def markers(self) -> list[Marker]:
        """Return all markers. This takes two requests."""
        self.configure_reader()
        names = json.loads(self._run("--output=json", "repo-ls", f"{SITES}/archive"))
        return [marker for name in names if (marker := parse(name))]

    def add(self, marker: Marker, data: Path) -> None:
        """Write a marker unless it exists. data: any data directory, whose pg_control pgBackRest insists on reading."""
        if marker in self.markers():
            return
        folder = f"{repository_path(self._settings).rstrip('/')}/{SITES}"
        try:
            where = f"--repo1-path={folder}", f"--pg1-path={data}"
            self._run(*where, "--no-online", "stanza-create", lineage=marker.name)
        except CommandFailed:
            # pgBackRest refuses a stanza that another instance is creating. Its first file already makes the marker.
            if marker not in self.markers():
                raise

    def newest_segment(self, stanza: Stanza) -> tuple[Segment, float] | None:
        """Return the newest archived segment, and the Unix time at which it was stored. This takes four requests."""
        self.configure_reader()
        if not (
            folders := [name for name in self.names(stanza) if len(name) == FOLDER_DIGITS and name.isalnum()]
        ):
            return None
        stored = stored_segments(stanza, self.names(stanza, within=f"/{max(folders)}"))
        return max(((segment, file.at) for segment, file in stored.items()), default=None)
