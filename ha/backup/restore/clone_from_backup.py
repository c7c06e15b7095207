"""Copy the newest intact backup as the base of a clone, for when no instance has an intact copy to offer.

A lineage is one continuous history of a cluster, and names its backups.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterator

from ha.backup.catalog import Backup, Stanza
from ha.backup.recovery_target import RecoveryPoint
from ha.backup.restore.archive_reader import ArchiveReader
from ha.backup.restore.backup_choice import Choice, after_failure, for_a_clone, with_older
from ha.backup.restore.damage import describe_damage
from ha.backup.restore.failures import Unreachable
from ha.base.process import CommandFailed
from ha.postgres.cloning.clone import run_copy
from ha.postgres.data_directory import Volume, new_tablespace_home

__all__ = ["copy_backup"]

log = logging.getLogger("ha.restore")


def _candidates(tool: ArchiveReader, stanza: Stanza) -> Iterator[Backup]:
    """Yield the next backup each time that the one before has failed."""
    latest = RecoveryPoint()
    choice = Choice(for_a_clone(tool.spans(stanza, latest)))
    while choice.left or choice.needs_older:
        if choice.needs_older:
            choice = with_older(choice, for_a_clone(tool.older_spans(stanza, latest)))
        else:
            yield choice.left[0]
            choice = after_failure(choice)


def copy_backup(
    tool: ArchiveReader,
    volume: Volume,
    lineage: str,
    beat: Callable[[], None],
    unwanted: Callable[[], str | None],
    may_fall_back: Callable[[Backup], bool] = lambda backup: True,
) -> str:
    """Copy a backup into the directory beside PGDATA, and return the restore_command for its WAL.

    If a backup has a missing or damaged file, the next older one that `may_fall_back` accepts is copied.
    Raises Unreachable, CommandFailed, Abandoned, SettingsError and OSError.
    """
    tool.configure_reader()
    stanza = tool.stanza(lineage)
    damage = ""
    for backup in _candidates(tool, stanza):
        if damage and not may_fall_back(backup):
            continue
        if damage:
            log.warning("falling back to the backup %s, because %s", backup.label, damage)
        log.info("copying the backup %s of %s", backup.label, lineage)
        volume.clear_incoming(beat)
        volume.incoming.mkdir(mode=0o700)
        # The old data may still use the tablespace locations that the backup names.
        spaces = f"--tablespace-map-all={new_tablespace_home(volume.spaces)}"
        try:
            run_copy(
                [*tool.restore(lineage, backup.label, volume.incoming), spaces],
                beat=beat,
                unwanted=unwanted,
                step=f"copying the backup {backup.label}",
            )
        except CommandFailed as error:
            if not tool.is_damage(error, lineage):
                raise
            damage = describe_damage(backup.label, error)
        else:
            tool.drop_recovery_settings(volume.incoming)
            return tool.fetch(lineage, volume.incoming)
    why = "no backup is intact and has all WAL since"
    raise Unreachable(stanza.why or (f"{why}: {damage}" if damage else why))
