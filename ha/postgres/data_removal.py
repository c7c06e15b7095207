"""The only code that deletes or renames a data directory. It does neither while a server runs in the directory.

Without a reason that makes a deletion safe, it sets the data aside.
Data is set aside as `pgdata.before`, `pgdata.before.2` and so on, and stays until an operator runs `ha restore --done`.
The `beat` callbacks keep the liveness probe passing during a long deletion.
"""

from __future__ import annotations

import itertools
import logging
import os
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from ha.base.atomic_file import sync_folder
from ha.postgres.running_server import require_no_server
from ha.postgres.tablespaces import is_inside, relink, tablespaces_of

__all__ = [
    "SET_ASIDE",
    "ByOperator",
    "InRepository",
    "NeverAcknowledged",
    "NoKnownCopy",
    "OnInstance",
    "Reason",
    "move_data",
    "remove_data",
    "remove_unused_tablespaces",
    "set_aside_data",
]

log = logging.getLogger("ha.volume")
SET_ASIDE = "pgdata.before"
TABLESPACE_FOLDER = "PG_*"
"""PostgreSQL's own folder in a tablespace's location; the location itself belongs to the user."""


@dataclass(frozen=True)
class OnInstance:
    """The instance with this name is known to have every acknowledged write of the data."""

    name: str

    def __str__(self) -> str:
        return f"{self.name} has its acknowledged writes"


@dataclass(frozen=True)
class InRepository:
    """The lineage is known to have a complete backup, and the WAL from there to the data's last acknowledged write."""

    lineage: str

    def __str__(self) -> str:
        return f"the backups of {self.lineage} have its acknowledged writes"


@dataclass(frozen=True)
class NeverAcknowledged:
    """The data is an unfinished or private copy. what: a noun phrase, such as "an unfinished clone"."""

    what: str

    def __str__(self) -> str:
        return f"it is {self.what}, which never acknowledged a write"


@dataclass(frozen=True)
class ByOperator:
    """An operator has run this command, whose purpose is to delete the data."""

    command: str

    def __str__(self) -> str:
        return f"an operator has run `{self.command}`"


@dataclass(frozen=True)
class NoKnownCopy:
    """The data may have acknowledged writes that exist nowhere else. why: a clause for the log."""

    why: str

    def __str__(self) -> str:
        return self.why


Reason = OnInstance | InRepository | NeverAcknowledged | ByOperator | NoKnownCopy


def remove_data(data: Path, reason: Reason, beat: Callable[[], None] = lambda: None) -> None:
    """Delete a data directory in the volume's root with its tablespaces, or with NoKnownCopy set it aside.

    Does nothing if there is no such directory. Tablespaces that other data on the volume uses stay. A crash may leave a
    part of deleted data, so first record that it must not start. Raises OSError.
    """
    if not data.exists():
        return
    require_no_server(data, beat)
    if isinstance(reason, NoKnownCopy):
        names = itertools.chain([SET_ASIDE], (f"{SET_ASIDE}.{number}" for number in itertools.count(2)))
        kept = next(data.with_name(name) for name in names if not data.with_name(name).exists())
        log.warning("decision set %s aside as %s: %s", data.name, kept.name, reason)
        _make_inner_links_relative(data)
        data.rename(kept)
    else:
        log.info("decision delete %s: %s", data.name, reason)
        used = _tablespaces_in_use(data.parent, without=data)
        for space in {space.resolve() for space in tablespaces_of(data)} - used:
            for own in space.glob(TABLESPACE_FOLDER):
                _remove_folder(own, beat)
        _remove_folder(data, beat)
    sync_folder(data.parent)


def move_data(data: Path, to: Path) -> None:
    """Rename a data directory. rename(2) replaces `to` only if that is an empty directory. Raises OSError."""
    require_no_server(data)
    data.rename(to)


def set_aside_data(root: Path) -> list[Path]:
    """Return the data directories that are set aside on the volume at `root`."""
    return sorted(root.glob(f"{SET_ASIDE}*"))


def remove_unused_tablespaces(spaces: Path, beat: Callable[[], None] = lambda: None) -> None:
    """Remove the clones' tablespace directories in `spaces` that no data on the volume uses. Raises OSError."""
    used = _tablespaces_in_use(spaces.parent)
    for home in [folder for folder in spaces.glob("*") if folder.name.isdigit()]:
        for space in home.iterdir():
            if space.resolve() not in used:
                _remove_folder(space, beat)
        if not any(home.iterdir()):
            home.rmdir()


def _make_inner_links_relative(data: Path) -> None:
    """Keep the tablespaces that were created inside PGDATA with this data, whatever its name and place become.

    Their links name PGDATA by its absolute path, where other data will be.
    """
    pgdata = data.with_name("pgdata")
    for link in (data / "pg_tblspc").glob("*"):
        if link.is_symlink() and is_inside(link, pgdata):
            inner = link.resolve().relative_to(pgdata.resolve())
            if (data / inner).is_dir():
                relink(link, Path("..") / inner)


def _tablespaces_in_use(root: Path, without: Path | None = None) -> set[Path]:
    others = (data for data in root.glob("pgdata*") if data != without)
    return {space.resolve() for data in others for space in tablespaces_of(data)}


def _remove_folder(folder: Path, beat: Callable[[], None]) -> None:
    for at, folders, names in os.walk(folder, topdown=False):
        beat()
        for name in names:
            os.unlink(os.path.join(at, name))
        for name in folders:
            path = os.path.join(at, name)
            (os.unlink if os.path.islink(path) else os.rmdir)(path)
    if folder.exists():
        folder.rmdir()
