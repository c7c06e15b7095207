"""Provide the directories of the tablespaces that were created after a backup, while its WAL is replayed.

PostgreSQL replays CREATE TABLESPACE with the original location, and exits if that directory does not exist. Only its
error names the location. The location then becomes a link to the data volume, which alone has space for the data.
"""

from __future__ import annotations

import os
import re
from contextlib import closing, suppress
from pathlib import Path

from ha.backup.restore.recovered_server import Connect
from ha.base.atomic_file import sync_folder
from ha.postgres.data_directory import Volume, new_tablespace_home
from ha.postgres.sessions.platform_sessions import HOME

__all__ = ["ReplayedTablespaces", "remove_stale_links"]

MISSING = re.compile(r'\] FATAL:  directory "(/.*)" does not exist$', re.MULTILINE)


def remove_stale_links(data: Path, connect: Connect) -> None:
    """Remove the links of tablespaces that the recovered catalog lacks. Raises psycopg2.Error and OSError.

    A replay that starts again cannot drop a tablespace whose location a later one has filled.
    """
    with closing(connect(HOME)) as session, session.cursor() as cursor:
        cursor.execute("SELECT oid::text FROM pg_tablespace")
        known = {oid for (oid,) in cursor.fetchall()}
    for link in (data / "pg_tblspc").glob("*"):
        if link.is_symlink() and link.name not in known:
            link.unlink()


class ReplayedTablespaces:
    """The temporary links for one replay of the volume's incoming data. The methods raise OSError."""

    def __init__(self, volume: Volume) -> None:
        self._volume = volume
        self._links: list[Path] = []
        self._parents: list[Path] = []

    def provide(self, log: str) -> bool:
        """Create the location that the log of a failed replay names. Return whether there was one."""
        found = MISSING.search(log)
        if not found or (location := Path(found[1])) in self._links:
            return False
        folder = new_tablespace_home(self._volume.spaces) / "replayed"
        folder.mkdir(mode=0o700, parents=True)
        self._parents += [parent for parent in reversed(location.parents) if not parent.exists()]
        try:
            location.parent.mkdir(parents=True, exist_ok=True)
            if location.is_symlink():
                # An interrupted restore has left the link, and its folder has been removed since.
                location.unlink()
            location.symlink_to(folder)
        except OSError as error:
            raise OSError(
                f"a tablespace was created in {location} after the backup, and this pod cannot create that directory "
                f"({error.strerror}): mount a volume at {location.parent}, or choose a time before CREATE TABLESPACE "
                "or after the next backup"
            ) from error
        self._links.append(location)
        return True

    def make_permanent(self) -> None:
        """Point the stopped copy directly at the folders, because a location may be outside the volume."""
        for link in (self._volume.incoming / "pg_tblspc").glob("*"):
            if link.is_symlink() and Path(os.readlink(link)) in self._links:
                folder = link.resolve()
                link.unlink()
                link.symlink_to(folder)
                for changed in (link.parent, *folder.parents[:2]):
                    sync_folder(changed)

    def close(self) -> None:
        """Remove what was created at the original locations."""
        for link in self._links:
            link.unlink(missing_ok=True)
        for parent in reversed(self._parents):
            with suppress(OSError):
                parent.rmdir()
