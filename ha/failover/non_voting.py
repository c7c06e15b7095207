"""Support non-voting instances (failover.md, rule 20): read replicas, and instances being added or removed.

The primary keeps replication slots for those that the settings list. A non-voting instance that starts on the volume of
an earlier cluster is cloned.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing

from ha.base.settings import Member, Settings
from ha.postgres import repmgr
from ha.postgres.conninfo import slot_name
from ha.postgres.monitoring.status import CLOSED, NodeStatus, is_confirmed
from ha.postgres.replication import drop_slots, ensure_slot
from ha.postgres.server import Server
from ha.postgres.wal.wal_names import SEGMENT_BYTES
from ha.quorum.follow_or_elect import why_not_follow
from ha.quorum.record import Epoch, Record
from ha.quorum.timeline import RejoinMethod

__all__ = ["NonVotingInstances", "lineage_when_following", "may_have_unacknowledged_rows", "why_foreign"]


def why_foreign(member: Member, me: NodeStatus, primary: NodeStatus) -> str | None:
    """Return why a non-voting instance's vote record and data are not from this primary's cluster, or None.

    Every cluster begins with epoch 0, a restored one too, so the epochs alone cannot distinguish two clusters.
    """
    mine, theirs = me.vote_record, primary.vote_record
    if not isinstance(mine, Record) or not isinstance(theirs, Record) or primary.primary_in_epoch is None:
        return None
    if member.ordinal < primary.started_with or not is_confirmed(primary):
        return None
    # A major upgrade changes the system identifier. The instance then links its files or is cloned.
    is_outdated = 0 < me.major < primary.major
    if me.system_id and primary.system_id and me.system_id != primary.system_id and not is_outdated:
        return "its data has another system identifier"
    if mine.history and mine.history[:1] != theirs.history[:1]:
        return "its data is from before a restore"
    # The lineage names the cluster's history in the backup repository. It may be empty on an instance that follows the
    # current primary: the primary assigns it seconds after backups begin, and a streaming instance copies it later.
    # A major upgrade begins a new lineage too. A read replica then links only data that is exactly the primary's.
    is_streaming = me.streaming and me.following == primary.primary_in_epoch
    is_unassigned = not mine.lineage and mine.floor == primary.primary_in_epoch
    will_link = member.is_reader and is_outdated
    if mine.lineage != theirs.lineage and not (is_unassigned or is_streaming or will_link):
        return "its data is from another lineage"
    # A read replica that cannot follow may simply be cloned: no election relies on its vote record.
    return why_not_follow(mine, primary.primary_in_epoch) if member.is_reader else None


def lineage_when_following(member: Member, mine: Record, theirs: Record, way: RejoinMethod) -> str:
    """Return the lineage that an instance records when it follows a primary with the record `theirs`.

    An upgraded primary reports the old version's lineage for some seconds. A read replica that recorded that one would
    seem foreign if it started slowly, so it has none from its link until it streams.
    """
    is_linked = way is RejoinMethod.LINK or (way is RejoinMethod.STREAM and not mine.lineage)
    return "" if member.is_reader and is_linked else theirs.lineage


def may_have_unacknowledged_rows(me: NodeStatus) -> bool:
    """Return whether this is a read replica that may have replayed WAL which the synchronous standbys lack.

    A clone or rewind copies such WAL. The primary streams only acknowledged WAL to a read replica
    (ha/module/read_replicas.c), so the copy is safe once the stream has reached the replay position.
    """
    if not Member(me.name).is_reader:
        return False
    # A walreceiver reports the beginning of its segment before anything has arrived, and that is where a clone ends.
    has_received = me.received % SEGMENT_BYTES != 0
    # The replay position of a standby that refuses sessions is unknown.
    return not has_received or me.received < me.lsn or CLOSED in me.note


class NonVotingInstances:
    """Keeps the primary's replication slots and repmgr's node records in sync with the non-voting instances."""

    def __init__(
        self, wanted: Callable[[], Settings], status: Callable[[], NodeStatus], server: Server
    ) -> None:
        self._wanted, self._status, self._server = wanted, status, server
        self._done: tuple[Epoch, list[Member]] | None = None

    def sync(self) -> None:
        """Update slots and node records, once for each epoch and each change of the settings. Raises psycopg2.Error."""
        me, wanted = self._status(), self._wanted()
        if me.primary_in_epoch is None or not is_confirmed(me):
            self._done = None
            return
        outside = [one for one in wanted.possible if one.ordinal >= me.started_with]
        served = [one for one in outside if one in wanted.instances]
        if self._done == (me.primary_in_epoch, served):
            return
        with closing(self._server.connect("repmgr")) as session:
            for one in served:
                ensure_slot(session, slot_name(one, me.primary_in_epoch))
            repmgr.unregister(session, wanted.self_member, outside)
            # The slot of a removed instance would retain WAL.
            if drop_slots(
                session, [slot_name(one, me.primary_in_epoch) for one in outside if one not in served]
            ):
                self._done = me.primary_in_epoch, served
