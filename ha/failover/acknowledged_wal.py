"""Decide whether a primary has the acknowledged writes of this instance's data, before a rewind or clone replaces it.

An elected primary has them (failover.md, rule 7). That does not hold after `ha unlock`, for another cluster's data, or
if the voters' volumes came back from older snapshots. To notice the last case, every instance records how much of its
WAL is certainly acknowledged, a few seconds late. No election depends on that record.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from ha.base.settings import Settings
from ha.postgres.data_directory import Acknowledged, Volume
from ha.postgres.data_removal import NoKnownCopy, OnInstance
from ha.postgres.monitoring.status import Answers, NodeStatus, primary_of, standbys_needed
from ha.postgres.version import major_of
from ha.postgres.wal.wal_names import show_lsn
from ha.quorum.record import NEVER, Memory, Record, Term

__all__ = ["is_other_lineage", "next_acknowledged", "other_copy", "why_not_on"]


def _history(memory: Memory) -> Sequence[Term]:
    return memory.history if isinstance(memory, Record) else ()


def next_acknowledged(
    settings: Settings, known: Acknowledged | None, me: NodeStatus, others: Answers
) -> Acknowledged | None:
    """Return what to record, given the last record and the current statuses."""
    everyone = {**others, me.name: me}
    primary = primary_of(everyone)
    if (
        primary is None
        or primary.primary_in_epoch not in (me.primary_in_epoch, me.following)
        or not me.has_complete_data
    ):
        return known
    history, needed = _history(primary.vote_record), standbys_needed(primary)
    if not history or not needed:
        return known
    term = history[-1]
    is_same_term = known is not None and (known.epoch, known.after) == (term.epoch, term.after)
    if known and is_same_term and (known.is_missing or not _contains(primary, known)):
        return replace(known, is_missing=True)
    # A replayed LSN is the end of a record. A received one, which a status with a note or damage has, may not be.
    replayed = {
        one.name: one.lsn
        for one in everyone.values()
        if one
        and one.following == primary.primary_in_epoch
        and one.streaming
        and not one.note
        and not one.damage
    }
    voting = [lsn for name, lsn in replayed.items() if settings.member(name).ordinal < primary.started_with]
    if len(voting) < needed or (me is not primary and me.name not in replayed):
        return known
    # The primary's status may be older than the standbys'. A record ahead of it would next look like a rollback.
    lsn = min(me.lsn, primary.lsn, sorted(voting)[-needed])
    is_newer = lsn > (known.lsn if known and is_same_term else term.after)
    return Acknowledged(term.epoch, term.after, lsn) if is_newer else known


def _contains(primary: NodeStatus, known: Acknowledged) -> bool:
    history = _history(primary.vote_record)
    # A primary that does not answer its agent's queries reports the LSN 0.
    ends = [*(term.after for term in history[1:]), primary.lsn or known.lsn]
    return any(
        (term.epoch, term.after) == (known.epoch, known.after) and end >= known.lsn
        for term, end in zip(history, ends, strict=False)
    )


def why_not_on(
    primary: NodeStatus, memory: Memory, known: Acknowledged | None, system_id: str | None, major: int | None
) -> str | None:
    """Return why `primary` may lack acknowledged writes of the local data, or None if it has them all."""
    # A major upgrade changes the system identifier.
    is_same_major = not major or not primary.major or major == primary.major
    if is_same_major and system_id and primary.system_id and system_id != primary.system_id:
        return f"it has another system identifier than {primary.name}"
    if known and (known.is_missing or not _contains(primary, known)):
        return f"its WAL was acknowledged up to {show_lsn(known.lsn)}, and {primary.name} lacks some of that"
    unlocked = primary.vote_record.unlocked if isinstance(primary.vote_record, Record) else NEVER
    shared = {term[:2] for term in _history(memory)} & {term[:2] for term in _history(primary.vote_record)}
    # With a lost vote record, only `known` shows that the data has followed a primary since then.
    followed = max([NEVER, *(epoch for epoch, _ in shared), known.epoch if known else NEVER])
    if followed < unlocked:
        return f"`kube-flask unlock` has promoted the primary of epoch {unlocked} without it"
    return None


def is_other_lineage(me: NodeStatus, primary: NodeStatus) -> bool:
    """Return whether a restore may lie between the two. It keeps the system identifier, and begins at epoch 0 again."""
    lineages = {one.vote_record.lineage for one in (me, primary) if isinstance(one.vote_record, Record)}
    return len(lineages - {""}) > 1 and not 0 < me.major < primary.major


def other_copy(primary: NodeStatus, memory: Memory, volume: Volume) -> OnInstance | NoKnownCopy:
    """Return the reason with which the data on `volume` may be given up for a copy of `primary`."""
    why = why_not_on(primary, memory, volume.acknowledged, volume.system_id(), major_of(volume.pgdata))
    return NoKnownCopy(why) if why else OnInstance(primary.name)
