"""Measure the part of a data volume for which it may grow: tables and indexes, and nothing that goes away again."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path

from ha.postgres.data_directory import Volume
from ha.postgres.tablespaces import is_inside, tablespaces_of

__all__ = ["data_size"]

TRANSIENT = re.compile(r"pg_wal|pg_replslot|pgsql_tmp|t[0-9]+_[0-9]+([._].*)?")
"""WAL, the spill files of logical decoding, temporary files, and the files of temporary tables."""


def data_size(volume: Volume) -> int:
    """Return the bytes of the data. A clone or a restore replaces the data, so only the larger copy counts."""
    copies = (volume.pgdata, volume.incoming, volume.site_copy)
    return max(sum(map(_bytes_below, _folders(data))) for data in copies)


def _folders(data: Path) -> list[Path]:
    return [data, *(one for one in tablespaces_of(data) if not is_inside(one, data))]


def _bytes_below(folder: Path | str) -> int:
    total = 0
    with suppress(FileNotFoundError), os.scandir(folder) as entries:
        for entry in entries:
            if TRANSIENT.fullmatch(entry.name):
                continue
            if entry.is_dir(follow_symlinks=False):
                total += _bytes_below(entry.path)
                continue
            with suppress(FileNotFoundError):
                total += entry.stat(follow_symlinks=False).st_blocks * 512
    return total
