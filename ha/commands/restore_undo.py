"""Decide which instance has the last acknowledged writes, and say what an undo of `ha restore` would lack.

A restore is undone by a restore of the lineage that it has replaced, so that lineage must have all WAL up to the stop.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from ha.backup.recovery_target import shown
from ha.backup.report import backup_status
from ha.commands.status import primary_among
from ha.quorum.record import NEVER, Record, memory_from_json

__all__ = ["Undo", "last_primary", "why_not_archivable"]

KEPT = "only in the data that the instances set aside, until `kube-flask restore --done`"


@dataclass(frozen=True)
class Undo:
    """The lineage of the present data, and a time up to which it is archived; None if it has no complete backup.

    is_restored: the recovery target is this lineage's `latest`, so the restore lacks what an undo lacks.
    options: those with which `kube-flask` selects this installation.
    """

    lineage: str
    archived_to: datetime | None
    is_restored: bool = False
    options: str = ""

    @property
    def command(self) -> str:
        """The command that undoes the restore."""
        return f"kube-flask restore --in-place --at latest --lineage {self.lineage}{self.options}"

    def warning(self, why: str, *, is_certain: bool = True) -> str:
        """Return what an undo lacks if the rest of the WAL is not archived for this reason."""
        if self.archived_to is None:
            return (
                f"WARNING: this restore cannot be undone, because the present data has no complete backup. "
                f"That data then remains {KEPT}."
            )
        what = "this restore, and an undo of it," if self.is_restored else "an undo of this restore"
        return (
            f"WARNING: {what} {'will' if is_certain else 'may'} lack the writes after {shown(self.archived_to)}, "
            f"because {why}. They then remain {KEPT}."
        )


def last_primary(nodes: Sequence[Mapping[str, Any]]) -> tuple[str, int] | None:
    """Return the name and epoch of the last primary, which has every acknowledged write; None if its data is gone."""
    memories = [(node, memory_from_json(node["memory"])) for node in nodes if node.get("memory")]
    records = [(node, record) for node, record in memories if isinstance(record, Record)]
    epoch = max((max(record.floor, record.leading) for _, record in records), default=NEVER)
    names = [node["name"] for node, record in records if record.leading == epoch and node.get("whole")]
    return (names[0], epoch) if names and epoch != NEVER else None


def why_not_archivable(nodes: Sequence[Mapping[str, Any]]) -> str:
    """Return why the WAL up to the stop will probably not be archived, or an empty string."""
    primary, status = primary_among([dict(node) for node in nodes]), backup_status(nodes)
    if primary is None or status is None:
        return "no instance is primary"
    if status.get("broken"):
        return "WAL was lost before it was archived"
    return f"the backups fail ({status['error']})" if status.get("error") else ""
