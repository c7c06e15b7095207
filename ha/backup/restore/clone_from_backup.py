"""Copy the newest intact backup as the base of a clone, for when no instance has an intact copy to offer.

A lineage is one continuous history of a cluster, and names its backups.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence

from ha.backup.catalog import Backup, Span
from ha.backup.recovery_target import parse_point
from ha.backup.restore.archive_reader import ArchiveReader
from ha.backup.restore.restore_from_backup import Unreachable
from ha.postgres.cloning.clone import run_copy
from ha.postgres.data_directory import Volume, new_tablespace_home

__all__ = ["copy_backup", "newest_intact"]

log = logging.getLogger("ha.restore")


def newest_intact(spans: Sequence[Span]) -> Backup | None:
    """Return the newest backup without checksum errors after which the WAL archive has no gap."""
    return next((each for each in reversed(spans[-1].backups) if not each.damaged), None) if spans else None


def copy_backup(
    tool: ArchiveReader,
    volume: Volume,
    lineage: str,
    beat: Callable[[], None],
    unwanted: Callable[[], str | None],
) -> str:
    """Copy a backup into the directory beside PGDATA, and return the restore_command for its WAL.

    Raises Unreachable, CommandFailed, Abandoned, SettingsError and OSError.
    """
    tool.configure_reader()
    stanza = tool.stanza(lineage)
    backup = newest_intact(tool.spans(stanza, parse_point("latest")))
    if backup is None:
        raise Unreachable(stanza.why or "no backup is intact and has all WAL since")
    log.info("copying the backup %s of %s", backup.label, lineage)
    volume.clear_incoming(beat)
    volume.incoming.mkdir(mode=0o700)
    # The old data may still use the tablespace locations that the backup names.
    spaces = f"--tablespace-map-all={new_tablespace_home(volume.spaces)}"
    run_copy([*tool.restore(lineage, backup.label, volume.incoming), spaces], beat=beat, unwanted=unwanted)
    return tool.fetch(lineage, volume.incoming)
