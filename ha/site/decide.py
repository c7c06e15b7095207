"""What the sites require of this instance next: a pure function that the decider asks before its other rules."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from enum import Enum

from ha.postgres.monitoring.status import NodeStatus
from ha.quorum.record import NEVER, Record
from ha.site.marker import Kind
from ha.site.record import Retirement, Role, SiteRecord

__all__ = ["Do", "SiteAction", "View", "is_final", "next_action"]

COPIED = "this is a copy of a standby site's volume: delete it, or set restore.purpose to replacement"


class Do(Enum):
    """The kinds of action."""

    HOLD = "keep PostgreSQL down"
    SAVE = "write the record"
    STOP = "stop PostgreSQL, which then starts without clients"
    RETIRE = "shut the primary down, and propose that its term ends there"
    JOIN = "stop a standby, and promise to keep to a retirement"
    ARCHIVE = "archive a final retirement's last WAL, and write its marker"
    KEEP = "make the data this instance's copy"
    DELETE = "delete data that the repository has"
    SET_ASIDE = "move data that the repository may lack to pgdata.before"
    FOLLOW = "restore a copy and replay the archive, until an activation needs the copy"
    PROMOTE = "promote the copy, as the site's first primary"


@dataclass(frozen=True)
class SiteAction:
    """One action. record: the one to write. to: for RETIRE, the site that takes over."""

    do: Do
    why: str = ""
    record: SiteRecord | None = None
    to: str = ""


@dataclass(frozen=True)
class View:
    """The input of one decision.

    heard: the record with the newest marker and claim from the repository or from a peer. peers: the records of the
    other voting instances; None if one does not respond. newest_epoch: that of the newest primary among them, or -1.
    is_checked: since its start, the agent has read the markers, or has met a peer that runs on without them.
    """

    name: str
    first: str
    record: SiteRecord
    heard: SiteRecord
    is_inert: bool
    is_checked: bool
    me: NodeStatus
    peers: Mapping[str, SiteRecord | None]
    newest_epoch: int
    ordinal: int
    members: int
    has_data: bool
    is_running: bool
    admits_clients: bool
    can_retire: bool
    """This primary knows where the archive ends, and its standbys have acknowledged its epoch."""

    @property
    def others(self) -> list[SiteRecord]:
        """The records of the peers that respond."""
        return [record for record in self.peers.values() if record]

    @property
    def is_voting(self) -> bool:
        """Whether this instance votes, or would vote on an active site."""
        return self.ordinal < self.members

    @property
    def retirement(self) -> tuple[bool, Retirement | None]:
        """Whether some instance has archived a retirement of the data's term; and that one, or else the newest."""
        known = [
            (one.is_archived, one.retirement)
            for one in (self.record, *self.others)
            if one.retirement and one.retirement.term == self.record.term
        ]
        return max(known) if known else (False, None)


def next_action(view: View) -> SiteAction | None:
    """Return the next action, or None if the ordinary rules apply."""
    record = view.record
    if view.is_inert:
        # The ordinary rules would create an empty cluster beside a standby site's copy.
        return SiteAction(Do.HOLD, COPIED) if record.role is Role.STANDBY else None
    if record.role is not Role.NEW and record.site != view.name:
        return SiteAction(Do.HOLD, f"this volume belongs to the site {record.site}: set site.name back")
    if view.heard != record:
        return SiteAction(Do.SAVE, record=view.heard)
    if record.role is Role.ACTIVE:
        return _with_data(view)
    if not view.is_checked and record.role is Role.NEW:
        return _await_repository()
    return _first_start(view) if record.role is Role.NEW else _without_data(view)


def _await_repository() -> SiteAction:
    return SiteAction(Do.HOLD, "waiting for the backup repository, which says whether this site is active")


def _first_start(view: View) -> SiteAction:
    record, marker = view.record, view.record.marker
    if active := _activated(view):
        return active
    if marker is None and view.name == view.first:
        return SiteAction(Do.SAVE, "this is the first site", record.begin(view.name, Role.ACTIVE))
    if view.has_data:
        site = marker.site if marker else view.first
        why = f"this instance has data of its own, so it cannot follow the site {site}: correct `site` or `backup`"
        return SiteAction(Do.STOP if view.is_running else Do.HOLD, why)
    return SiteAction(Do.SAVE, "this is a standby site", record.begin(view.name, Role.STANDBY))


def _activated(view: View) -> SiteAction | None:
    """Join this site's cluster if it is the active one. Until its first instance has promoted, it is not."""
    record, marker, retirement = view.record, view.record.marker, view.record.retirement
    if marker is None or marker.site != view.name or (retirement and marker.term <= retirement.term):
        return None
    peer = next((one for one in view.others if one.role is Role.ACTIVE and one.term == marker.term), None)
    # Empty volumes may be about to be restored. A standby site only shares its name with the active one.
    is_standby = any(one.role is Role.STANDBY for one in (record, *view.others))
    if peer is None and (marker.kind is not Kind.ACTIVE or (is_standby and not record.is_named)):
        return None
    joined = replace(record.begin(view.name, Role.ACTIVE, marker.term), copy=record.copy, seal=record.seal)
    if peer:
        joined = replace(joined, seals=peer.seals, lineage=peer.lineage)
    return SiteAction(Do.SAVE, f"this site is active in term {marker.term}", joined)


def _without_data(view: View) -> SiteAction:
    record, marker = view.record, view.record.marker
    if active := _activated(view):
        return active
    if not view.is_voting:
        return SiteAction(Do.HOLD, "a standby site has no read replicas")
    if not (record.is_activating and record.is_sealed_for(marker)):
        return SiteAction(Do.FOLLOW)
    if view.ordinal == 0 and all(one and one.is_sealed_for(marker) for one in view.peers.values()):
        return SiteAction(Do.PROMOTE)
    return SiteAction(
        Do.HOLD, "waiting for the first instance to promote its copy, which needs all voting instances"
    )


def _with_data(view: View) -> SiteAction | None:
    record = view.record
    is_archived, found = view.retirement
    if found and is_archived:
        return _give_up_data(view, found)
    if record.retirement:
        return _retiring(view, record.retirement)
    if record.is_deposed and (not view.has_data or _is_outvoted(view)):
        return SiteAction(Do.SET_ASIDE, "another site is active")
    if found and _may_join(view, found):
        return SiteAction(Do.JOIN, "the site retires", replace(record, retirement=found))
    if record.is_deposed and view.is_running and view.admits_clients:
        return SiteAction(Do.STOP, "another site has taken over")
    if record.is_deposed and view.can_retire:
        return SiteAction(Do.RETIRE, "another site has taken over")
    return None if view.is_checked or view.is_running else _await_repository()


def _is_outvoted(view: View) -> bool:
    """Return whether so many instances have left the data's term that the rest can elect no primary."""
    gone = sum(one.role is Role.STANDBY or one.term > view.record.term for one in view.others)
    return 2 * gone > view.members


def _may_join(view: View, retirement: Retirement) -> bool:
    """Return whether this standby has the retiring primary's last WAL, and no vote of it can elect another primary."""
    me = view.me
    if not (isinstance(me.vote_record, Record) and me.in_recovery and _is_prefix(view, retirement)):
        return False
    is_bound = me.vote_record.floor != retirement.epoch or bool(me.vote_record.holds)
    return not is_bound and max(me.lsn, me.received) >= retirement.end


def is_final(records: Iterable[SiteRecord | None], retirement: Retirement) -> bool:
    """Return whether a majority has promised this retirement, so that the site can elect no further primary."""
    return 2 * sum(one.retirement == retirement for one in records if one) > retirement.members


def _retiring(view: View, retirement: Retirement) -> SiteAction:
    if is_final([view.record, *view.others], retirement):
        return SiteAction(Do.ARCHIVE)
    if view.newest_epoch > retirement.epoch:
        why = "the other instances have elected a primary, so the site does not retire"
        return SiteAction(Do.SAVE, why, replace(view.record, retirement=None))
    return SiteAction(Do.HOLD, "waiting for a majority of the instances to retire")


def _is_prefix(view: View, retirement: Retirement) -> bool:
    """Return whether this voting instance has only WAL that the retiring primary has, too."""
    memory = view.me.vote_record
    last = [term.epoch for term in memory.history[-1:]] if isinstance(memory, Record) else []
    return last == [retirement.epoch] and view.me.has_complete_data and view.ordinal < retirement.members


def _is_continued(me: NodeStatus, retirement: Retirement) -> bool:
    """Return whether the retiring primary had this data's acknowledged writes. After `ha unlock` it may not have."""
    if not isinstance(memory := me.vote_record, Record):
        return False
    last = memory.history[-1].epoch if memory.history else NEVER
    # `ha unlock` begins a lineage. An instance records both as soon as it returns, before a clone replaces its data.
    return last == retirement.epoch or (memory.lineage == retirement.lineage and last >= memory.unlocked)


def _give_up_data(view: View, retirement: Retirement) -> SiteAction:
    record = replace(view.record, retirement=retirement, is_archived=True)
    if not (retirement.archived and _is_continued(view.me, retirement)):
        return SiteAction(
            Do.SET_ASIDE, "the site has retired, and the repository may lack writes of this data", record
        )
    return SiteAction(Do.KEEP if _is_prefix(view, retirement) else Do.DELETE, "the site has retired", record)
