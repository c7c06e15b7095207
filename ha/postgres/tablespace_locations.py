"""Keep a replay of CREATE TABLESPACE from writing into the tablespaces of other data on the volume.

PostgreSQL refuses a location that is in use, except in recovery: there it takes over the folder `PG_<version>` with all
its files (tablespace.c, create_tablespace_directories). So before a server starts, the other data directories move that
folder into a subfolder of its location, which no WAL names. That is a rename, also if the location is another volume.

A move first changes the link in pg_tblspc, and then renames the folder. After a crash between the two, the link says
what is left to do.
"""

from __future__ import annotations

import logging
from pathlib import Path
from tempfile import mkdtemp

from ha.base.atomic_file import sync_folder
from ha.postgres.data_directory import Volume
from ha.postgres.running_server import require_no_server
from ha.postgres.tablespaces import is_inside, relink
from ha.postgres.version import major_of

__all__ = ["finish_tablespace_moves", "vacate_tablespace_locations"]

log = logging.getLogger("ha.volume")
SUBFOLDER = "moved."
"""The prefix of a subfolder. The rest is random, because pg_rewind copies links from other instances."""


def vacate_tablespace_locations(volume: Volume, starting: Path) -> None:
    """Move the tablespaces of all data but `starting` out of their locations. Safe to repeat. Raises OSError."""
    links = _links(volume)
    own = {location for link, location in links.items() if _data_of(link) == starting}
    for link, location in links.items():
        is_private = location.name.startswith(SUBFOLDER) or location.is_relative_to(volume.spaces.resolve())
        # WAL can name a location inside PGDATA, but none inside data that is set aside.
        is_private |= _data_of(link) != volume.pgdata and is_inside(location, _data_of(link))
        if location not in own and not is_private and _folders(link, location):
            require_no_server(_data_of(link))
            relink(link, _empty_subfolder(location))
    finish_tablespace_moves(volume)


def finish_tablespace_moves(volume: Volume) -> None:
    """Rename each tablespace's folder into the subfolder to which its link points already. Raises OSError."""
    links = _links(volume)
    for link, subfolder in links.items():
        location = subfolder.parent
        # An interrupted deletion also leaves a link to an empty subfolder, and newer data may use the location.
        is_free = location not in links.values()
        if subfolder.name.startswith(SUBFOLDER) and is_free and not _folders(link, subfolder):
            for folder in _folders(link, location):
                log.info(
                    "moving %s, a tablespace of %s, into %s", folder, _data_of(link).name, subfolder.name
                )
                folder.rename(subfolder / folder.name)
                sync_folder(subfolder)
                sync_folder(location)


def _links(volume: Volume) -> dict[Path, Path]:
    """Return the tablespace links of all data on the volume, with the directories to which they point."""
    # PGDATA comes first. If it shares a tablespace and starts after a crash, the other data can still follow its link.
    links = sorted(volume.root.glob("pgdata*/pg_tblspc/*"))
    return {link: link.resolve() for link in links if link.is_symlink()}


def _data_of(link: Path) -> Path:
    return link.parents[1]


def _folders(link: Path, directory: Path) -> list[Path]:
    """Return PostgreSQL's folders in `directory` that have the major version of the link's data."""
    return list(directory.glob(f"PG_{major_of(_data_of(link)) or ''}*"))


def _empty_subfolder(location: Path) -> Path:
    """Return an empty subfolder. An existing one comes first, so that data that shares a tablespace keeps doing so."""
    empty = (folder for folder in sorted(location.glob(f"{SUBFOLDER}*")) if not any(folder.iterdir()))
    subfolder = next(empty, None) or Path(mkdtemp(prefix=SUBFOLDER, dir=location))
    sync_folder(location)
    return subfolder
