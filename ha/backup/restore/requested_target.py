"""The recovery target that an operator has requested, and its files on the instance's volume."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass

from ha.postgres.data_directory import Volume

__all__ = ["REPLACED", "TARGET", "RecoveryTarget", "keep_target"]

TARGET, REPLACED = "restore.json", "restore.replaced"
"""The files on the volume with the recovery target, and with the lineage of the data that the restore replaces."""


@dataclass(frozen=True)
class RecoveryTarget:
    """The lineage to restore, and the time or restore point to restore it to.

    The lineage may be CURRENT. It is empty if the cluster has backups, but nobody has said what to do with them.
    """

    lineage: str
    at: str


def keep_target(volume: Volume, target: RecoveryTarget, replaced: str = "") -> None:
    """Store the recovery target that an operator chose. It survives a restart of the agent, and overrides the settings.

    replaced: the lineage of the present data, if there is any. Raises OSError.
    """
    if replaced:
        (volume.root / REPLACED).write_text(replaced)
    (volume.root / TARGET).write_text(json.dumps(asdict(target)))
