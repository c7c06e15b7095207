"""With a lost quorum: say whether the WAL archive has more than the surviving instance, and how to restore it then."""

from __future__ import annotations

from collections.abc import Sequence

from ha.backup.catalog import Commit, stanza_of
from ha.backup.lineage import newest
from ha.backup.pgbackrest import failed
from ha.backup.recovery_target import shown
from ha.base.process import CommandFailed
from ha.base.settings import Settings, SettingsError
from ha.commands.backup import reader
from ha.postgres.monitoring.status import Answers, NodeStatus, Position
from ha.quorum.record import Record

__all__ = ["compare_with_archive", "without_instances"]

ADVICE_S = 10.0
"""How long `ha unlock` waits for the backup repository, whose pod may be on one of the failed nodes."""


def without_instances(settings: Settings, absent: Sequence[str]) -> str:
    """Return how to get a restore although these voting instances do not respond."""
    claims = " ".join(f"data-{name}" for name in absent)
    return (
        f"A restore in place needs all voting instances, so first let {' and '.join(absent)} run again. Empty volumes "
        f"will do: if theirs are lost for good, run `kubectl -n {settings.namespace} delete pvc {claims} --wait=false` "
        'and delete the pods. A restore into another namespace needs no instance ("Restore beside the cluster" in '
        "docs/how-to/backups.md)."
    )


def compare_with_archive(settings: Settings, statuses: Answers) -> str:
    """Return whether a restore would lose less than the promotion of this instance, whose status must be known."""
    me = statuses[settings.me]
    assert me is not None
    records = [one.vote_record for one in statuses.values() if one and isinstance(one.vote_record, Record)]
    lineage = newest(record.lineage for record in records)
    try:
        tool = reader(settings)
        commit = tool.last_commit(stanza_of(lineage, tool.stanzas(ADVICE_S)))
    except (CommandFailed, SettingsError, OSError, ValueError) as error:
        return f"The WAL archive cannot be read, so it is unknown whether it is ahead of {me.name}: {failed(error)}"
    absent = [name for name, one in statuses.items() if not (one or settings.member(name).is_reader)]
    return _verdict(settings, me, lineage, commit, absent)


def _verdict(
    settings: Settings, me: NodeStatus, lineage: str, commit: Commit | None, absent: Sequence[str]
) -> str:
    if commit is None:
        return "The backup repository has no complete backup of this data to compare with."
    last = f"at {Position(commit.timeline, commit.lsn)} ({shown(commit.at)})"
    if not commit.is_after(me.timeline, me.lsn):
        return (
            f"{me.name} has every commit of the WAL archive, the last {last}. A restore would not lose less."
        )
    command = f"`kube-flask restore --in-place --at latest --lineage {lineage}`"
    how = f"{without_instances(settings, absent)} With all instances back, run" if absent else "Instead, run"
    return (
        f"The WAL archive is AHEAD of {me.name}, which ends at {me.position}: its last commit is {last}. "
        f"A restore loses less than this promotion.\n{how} {command}."
    )
