"""End a site's term: shut its primary down, archive the last WAL, and turn the data into a standby site's copy."""

from __future__ import annotations

import shutil
import time
from pathlib import Path

from ha.backup.wal_archiving.archive_position import histories, segment_at
from ha.base.timeouts import SWITCHOVER_S
from ha.postgres.data_directory import read_control
from ha.postgres.data_removal import (
    InRepository,
    NeverAcknowledged,
    NoKnownCopy,
    Reason,
    move_data,
    remove_data,
)
from ha.postgres.wal.timeline_files import ancestors_of, drop_unreached
from ha.postgres.wal.wal_end import end_at, end_of_wal
from ha.postgres.wal.wal_names import segment_named, segment_of
from ha.quorum.record import Record
from ha.quorum.sizes import sizes_that_count
from ha.site.decide import Do, SiteAction, is_final
from ha.site.marker import Kind, Marker
from ha.site.record import Retirement, Role
from ha.site.report import not_owner
from ha.site.repository import Repository
from ha.site.state import SiteState

__all__ = ["archive_last_segments", "give_up_data", "retire"]

BROKEN = "WAL is missing in the archive until the next backup is complete"
POLL_S = 0.1
BACKLOG_S = 60.0
"""How long a switch waits for the WAL archive to catch up. Clients are served meanwhile."""


def retire(site: SiteState, to: str) -> str | None:
    """Shut the primary down, and propose a retirement to its standbys. Return why that is not possible, or None.

    to: the site that takes over, or "" if another site has done so already.
    """
    instance, voter = site.instance, site.instance.voter
    if to and (why := _why_not_switch(site, to) or _prepare(site) or _why_not_switch(site, to)):
        return why
    try:
        with instance.switchover.pools.paused(hurry=not to), voter.locked():
            if isinstance(proposal := _shut_down(site, to), str):
                return proposal
            site.update(retirement=proposal)
            site.step("the primary has shut down")
        # The standbys start no election during a switchover, so keep reporting one until they have read the proposal.
        deadline = time.monotonic() + SWITCHOVER_S
        while not is_final([site.record, *site.peers().values()], proposal) and time.monotonic() < deadline:
            time.sleep(POLL_S)
    finally:
        voter.handing_over = False
    # PgBouncer would keep its clients waiting for a primary, and so from the other site.
    instance.switchover.pools.notify()
    return None


def _why_not_switch(site: SiteState, to: str) -> str | None:
    instance, record = site.instance, site.record
    archiving, me = instance.backups.archiving, instance.status()
    if not record.is_active or to == record.site:
        return f"the site {record.site} cannot switch to {to}: it is not active, or it is that site"
    if not site.heard().is_owner:
        return not_owner(record.site)
    if record.marker != Marker(record.term, Kind.ACTIVE, archiving.lineage, record.site):
        return "the present lineage has no complete backup yet"
    if why := archiving.error or site.error:
        return f"the backup repository does not work: {why}"
    if archiving.broken:
        return BROKEN
    streaming = {replica.name for replica in me.replicas if replica.state == "streaming"}
    if absent := [peer.name for peer in instance.voter.peers if peer.name not in streaming]:
        return f"{', '.join(absent)} does not stream from the primary"
    return f"scaling is unfinished: {instance.scaling.why}" if instance.scaling.why else None


def _prepare(site: SiteState) -> str | None:
    """Leave little to do once clients wait: write a checkpoint, and let the archive catch up."""
    instance = site.instance
    instance.switchover.prepare()
    deadline = time.monotonic() + BACKLOG_S
    while instance.backups.archiving.backlog > 1:
        if time.monotonic() > deadline:
            return f"{instance.backups.archiving.backlog} WAL segments are still waiting to be archived"
        time.sleep(POLL_S)
    return None


def _shut_down(site: SiteState, to: str) -> Retirement | str:
    """Stop the primary, and return where its WAL ends, or an error message. The caller holds the vote lock."""
    instance, voter, pgdata = site.instance, site.instance.voter, site.instance.volume.pgdata
    archiving, memory, members = instance.backups.archiving, voter.record, voter.quorum.members
    position, is_broken = archiving.position, archiving.broken
    if position is None or position.term.epoch != voter.primary_in_epoch or not archiving.is_open:
        return "this instance is no longer primary, or has not begun to archive"
    if to and is_broken:
        return BROKEN
    # Only then does a majority of these instances prevent every election.
    if not isinstance(memory, Record) or memory.holds or set(sizes_that_count(memory)) - {members}:
        return "an election or a change of postgres.nodes is under way"
    voter.handing_over = True
    instance.control.stop("the site retires")
    if read_control(pgdata)["Database cluster state"] != "shut down":
        return "PostgreSQL did not shut down cleanly"
    _, end = end_of_wal(pgdata, instance.volume.checkpoint())
    term, archived = position.term, "" if is_broken else position.archived.name
    return Retirement(
        site.record.term, term.epoch, members, position.lineage, archived, term.timeline, end, to
    )


def archive_last_segments(site: SiteState) -> None:
    """Archive a final retirement's WAL, and pass the active role on. Several instances may do this at once.

    Raises CommandFailed, SettingsError, OSError and ValueError.
    """
    instance, retirement = site.instance, site.record.retirement
    assert retirement is not None
    pgdata, repository = instance.volume.pgdata, Repository(instance.settings)
    site.step("a majority of the instances has retired")
    is_switch = bool(retirement.to) and not site.is_deposed
    if missing := _push_last_wal(repository, retirement, pgdata):
        if is_switch:
            # Another instance may have the segment. Without it, the other site must not continue this lineage.
            raise OSError(f"{missing} is not archived, and this instance no longer has it")
    else:
        site.step("the last WAL is archived")
    # A switch begins only with a complete backup and archive. After a takeover, the lineage may have neither.
    if not is_switch and not repository.can_restore(retirement.lineage, retirement.end):
        retirement = retirement._replace(archived="")
    if is_switch:
        repository.add(
            Marker(retirement.term + 1, Kind.SWITCH, retirement.lineage, retirement.to, retirement.end),
            pgdata,
        )
        site.read_markers()
        site.step(f"the marker names the site {retirement.to}")
    site.update(retirement=retirement, is_archived=True)


def _push_last_wal(repository: Repository, retirement: Retirement, pgdata: Path) -> str:
    """Archive the WAL up to the retirement's end. Stop at a segment that is gone, and return its name, or else ""."""
    if (archived := segment_named(retirement.archived)) is None:
        return "some WAL"
    wal, timeline, end = pgdata / "pg_wal", retirement.timeline, retirement.end
    before = ancestors_of(wal, timeline)
    repository.configure_reader()
    for name in histories(archived.timeline, before, timeline):
        # The other site derives a missing history file from the newest one, which lists all earlier timelines.
        if (wal / name).exists():
            repository.push(retirement.lineage, wal / name)
    for number in range(archived.number + 1, segment_of(end - 1) + 1):
        if not (file := wal / segment_at(number, before, timeline).name).exists():
            return file.name
        if number == segment_of(end):
            # The unused rest differs between instances, and the repository accepts only one content for a name.
            end_at(file, end)
        repository.push(retirement.lineage, file)
    return ""


def give_up_data(site: SiteState, action: SiteAction) -> None:
    """Remove PGDATA and the vote record, which makes this a standby site's instance. Safe to repeat. Raises OSError."""
    instance, volume, beat = site.instance, site.instance.volume, site.instance.heartbeat.beat
    with instance.voter.locked():
        instance.control.stop(action.why)
        if action.record:
            site.update(retirement=action.record.retirement, is_archived=action.record.is_archived)
        if action.do is Do.KEEP and site.record.retirement:
            _keep(site, site.record.retirement.lineage)
        volume.give_up(_reason(site, action), beat)
        instance.voter.load(empty=True)
        instance.rejoin.planned = None
        instance.failovers.restart_epochs()
        site.update(role=Role.STANDBY, seal="", seals=(), lineage="")
    site.step(f"this is a standby site now: {action.why}")


def _reason(site: SiteState, action: SiteAction) -> Reason:
    retirement = site.record.retirement
    return (
        InRepository(retirement.lineage)
        if retirement and action.do is not Do.SET_ASIDE
        else NoKnownCopy(action.why)
    )


def _keep(site: SiteState, lineage: str) -> None:
    volume = site.instance.volume
    remove_data(volume.site_copy, NeverAcknowledged("an unused copy"), site.instance.heartbeat.beat)
    drop_unreached(volume.pgdata)
    # Nothing advances a slot on a standby site, so it would keep WAL until the volume is full.
    for slot in (volume.pgdata / "pg_replslot").iterdir():
        shutil.rmtree(slot)
    site.update(copy=lineage)
    move_data(volume.pgdata, volume.site_copy)
