"""Turn a standby site's sealed copies into a cluster: the first becomes the primary, and the others its standbys."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime

from ha.backup.catalog import newest_history, target_timeline
from ha.backup.identity.copy_or_replacement import Installation, Standing
from ha.backup.lineage import mint
from ha.backup.restore.detach import detach
from ha.backup.restore.failures import Unreachable
from ha.backup.restore.recovered_server import recovered_server
from ha.backup.succession import NONE
from ha.base.atomic_file import sync_folder
from ha.postgres.data_removal import NoKnownCopy, OnInstance, move_data, remove_data
from ha.postgres.wal.timeline_files import ancestors_of, drop_unreached
from ha.postgres.wal.wal_names import show_lsn
from ha.quorum.record import Record
from ha.site.marker import Kind, Marker
from ha.site.record import Role, SiteRecord
from ha.site.replay import prepare_start
from ha.site.state import SiteState

__all__ = ["is_ancestor", "is_vouched_for", "promote", "use_as_clone", "use_as_first_data", "why_copy_may_go"]


def promote(site: SiteState) -> None:
    """Replay the WAL in the sealed copy, begin a new timeline, and record that the site is active. Safe to repeat.

    Raises Unreachable, CommandFailed, Abandoned, psycopg2.Error and OSError.
    """
    instance, marker, data = site.instance, site.record.marker, site.instance.volume.site_copy
    assert marker is not None
    sealed = [one for one in site.peers().values() if one and one.is_sealed_for(marker)]
    seals = site.record.seal, *(one.seal for one in sealed if is_ancestor(one, site.record))
    instance.control.sampler.idle("empty", "promoting the copy")
    # From here on the copy leaves the archive's history, so it must never follow that again.
    site.update(copy="")
    drop_unreached(data)
    prepare_start(instance.settings, data, "recovery.signal")
    # The archive is not read, because the former site may still add WAL or a timeline of its own to it.
    recovery = {"restore_command": "false", "recovery_target_timeline": target_timeline(_wal_files(site))}
    beat = instance.heartbeat.beat
    with recovered_server(instance.settings, data, recovery, beat, instance.why_cancelled) as (_, connect):
        _require_all_writes(site, marker)
        is_continued = marker.kind is Kind.SWITCH
        lineage = marker.lineage if is_continued else mint(datetime.now(UTC), [marker.lineage])
        detach(
            data,
            connect,
            lineage,
            f"{marker.lineage} at the takeover by {marker.site}",
            instance.installation.now.id,
        )
    site.step("the copy is promoted")
    instance.installation.change(_settled)
    with instance.voter.locked():
        now = site.record
        active = now.begin(now.site, Role.ACTIVE, marker.term)
        site.save(replace(active, seal=now.seal, seals=seals, lineage=lineage))
    site.step(f"this site is active in term {marker.term}")


def _settled(me: Installation) -> Installation:
    """Return the identity after an activation. An operator has chosen this site, so moved volumes are no copy."""
    return replace(me, standing=Standing.REPLACEMENT, revision=me.revision + 1) if me.is_moved else me


def is_ancestor(peer: SiteRecord, first: SiteRecord) -> bool:
    """Return whether a peer's sealed copy has no WAL that the first instance's lacks."""
    # A switch ends all copies at the same LSN. Agents that record no end seal only at the archive's end, and in order.
    if (first.marker and first.marker.kind is Kind.SWITCH) or not first.seal_branch:
        return True
    return peer.seal_branch == first.seal_branch and peer.seal_end <= first.seal_end


def _wal_files(site: SiteState) -> list[str]:
    return [file.name for file in (site.instance.volume.site_copy / "pg_wal").iterdir()]


def _require_all_writes(site: SiteState, marker: Marker) -> None:
    """Give the copy up unless a switch's new timeline begins exactly where the former site's WAL ends."""
    before = ancestors_of(site.instance.volume.site_copy / "pg_wal", newest_history(_wal_files(site)))
    if marker.kind is Kind.SWITCH and marker.end not in [one.until for one in before]:
        site.update(seal="")
        raise Unreachable(f"the replay did not end at {show_lsn(marker.end)}, so the copy is restored again")


def is_vouched_for(record: SiteRecord, lineage: str) -> bool:
    """Return whether the copy is an ancestor of the primary that writes `lineage`.

    A copy that was sealed later may have replayed WAL that the primary never had. It may also belong to an instance
    that lost its volume, and with it writes that it had acknowledged.
    """
    return record.seal in record.seals and record.lineage == lineage


def why_copy_may_go(record: SiteRecord, first: str) -> OnInstance | NoKnownCopy:
    """Return where the writes of an unused copy are. In a takeover, it may have been ahead of the promoted one."""
    is_switch = bool(record.copy) and record.copy == record.lineage
    if is_switch or record.seal in record.seals:
        return OnInstance(first)
    return NoKnownCopy(f"it may have replayed writes of the former site that {first} has not")


def use_as_first_data(site: SiteState) -> bool:
    """Make the promoted copy PGDATA, and return whether there was one. Raises Unreachable and OSError."""
    instance, record, volume = site.instance, site.record, site.instance.volume
    if site.is_inert:
        return False
    if volume.site_copy.exists() and record.seals[:1] == (record.seal,):
        with instance.voter.locked():
            assert isinstance(instance.voter.record, Record)
            instance.voter.persist(replace(instance.voter.record, lineage=record.lineage))
        move_data(volume.site_copy, volume.pgdata)
        sync_folder(volume.root)
        site.step("the copy becomes the primary")
        return True
    restoring = instance.control.restoring
    if record.marker and instance.settings.backup.lineage != NONE and not (restoring and restoring.target):
        # The standby site would replace its copies with the empty cluster.
        raise Unreachable(
            "the volumes of the active site are empty: take over at the standby site, "
            f"or run `kube-flask restore --in-place --at latest --lineage {record.marker.lineage}`"
        )
    return False


def use_as_clone(site: SiteState) -> bool:
    """Offer the copy in place of a clone of the primary, and return whether it is fit for that. Raises OSError."""
    instance, volume, memory = site.instance, site.instance.volume, site.instance.voter.record
    if not volume.site_copy.exists():
        return False
    is_fit = isinstance(memory, Record) and is_vouched_for(site.record, memory.lineage)
    reason = why_copy_may_go(site.record, instance.settings.members[0].name)
    site.update(copy="", seal="")
    if not is_fit:
        remove_data(volume.site_copy, reason, instance.heartbeat.beat)
        return False
    volume.clear_incoming(instance.heartbeat.beat)
    move_data(volume.site_copy, volume.incoming)
    site.step("the copy becomes a standby")
    return True
