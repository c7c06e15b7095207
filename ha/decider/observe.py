"""Build the decider's snapshot from the agent's cached observations."""

from __future__ import annotations

import logging
import math
import time
from contextlib import closing

import psycopg2

from ha.base import timeouts
from ha.base.settings import Member, Settings
from ha.decider.conditions import last_wal_received
from ha.decider.executor import Executor
from ha.decider.requests import Request
from ha.decider.snapshot import Evidence, Snapshot, with_durations
from ha.decider.state import State, postgres_state
from ha.failover.election_timing import PrimaryState
from ha.failover.instance import Instance
from ha.postgres.data_directory import LocalData
from ha.postgres.monitoring.disk_activity import waits_for_disk
from ha.postgres.monitoring.status import primary_of
from ha.postgres.monitoring.status_from_files import awaited_segment
from ha.postgres.replication import awaits_wal, connect_to, receivers, startup_process
from ha.postgres.wal.wal_end import segment_of, segments
from ha.quorum.record import NEVER, Record
from ha.site.site import Site

__all__ = ["Observer", "current_state"]

log = logging.getLogger("ha.node")


def current_state(instance: Instance) -> State:
    """Return the state of the local PostgreSQL."""
    voter = instance.voter
    return postgres_state(
        voter.record,
        is_running=instance.server.running,
        as_primary=instance.control.primary,
        primary_in_epoch=voter.primary_in_epoch,
        following=voter.following,
    )


class Observer:
    """Builds one snapshot for each tick, and remembers the previous one."""

    def __init__(self, instance: Instance, executor: Executor, site: Site | None) -> None:
        self._instance, self._executor, self._site = instance, executor, site
        self._before: Snapshot | None = None

    def gather(self) -> Evidence:
        """Read the facts that can take long. Call this without the vote lock, so that they delay no vote."""
        instance, me = self._instance, self._instance.control.status()
        role = "primary" if instance.control.primary else "standby"
        attempts = instance.repair_attempts.count(role, time.time()) if instance.checksum_scan.corrupt else 0
        if role == "primary":
            return Evidence(is_postmaster_paused=instance.server.paused, repair_attempts=attempts)
        if not instance.server.running:
            return Evidence(primary_members=self._primary_members())
        state, is_behind = (
            instance.watcher.observation.state,
            not (me.has_replayed_all_wal or me.streaming or me.paused),
        )
        is_stalled = state is PrimaryState.NO_PROGRESS
        return Evidence(
            has_walreceiver=state in (PrimaryState.GONE, PrimaryState.SILENT) and bool(receivers()),
            awaits_wal=me.role == "starting" and not instance.control.sampler.is_silent and awaits_wal(),
            replay_waits_for_disk=is_behind and waits_for_disk(startup_process()),
            has_quick_disk=is_stalled
            and instance.write_check.is_quick
            and not any(map(waits_for_disk, receivers())),
            has_lower_limits=me.paused and instance.control.has_lower_limits_than_primary(),
            next_segment=segment_of(me.lsn) if me.has_replayed_all_wal else awaited_segment(),
            oldest_segment=None if me.streaming else self._oldest_segment(),
            repair_attempts=attempts,
        )

    def _primary_members(self) -> int:
        """Return the primary's number of voting instances, if this instance has no vote record; otherwise 0."""
        instance = self._instance
        primary = primary_of(instance.peers.voter_statuses())
        if primary is None or isinstance(instance.voter.record, Record):
            return 0
        return primary.started_with

    def _oldest_segment(self) -> int | None:
        """Return the primary's oldest WAL segment, once no WAL has arrived for a while and if the primary answers."""
        before = self._before
        if not before or not before.followed or before.held_s(last_wal_received) < timeouts.MISSING_WAL_S:
            return None
        if before.followed.primary_in_epoch == before.resync_blocked:
            return None
        try:
            return oldest_segment(before.settings, before.settings.member(before.followed.name))
        except psycopg2.Error as error:
            log.warning("could not query %s: %s", before.followed.name, str(error).strip())
            return None

    def snapshot(self, evidence: Evidence, request: Request | None) -> Snapshot:
        """Return the snapshot. The caller holds the vote lock, so that it stays valid until the action has begun."""
        instance, control, before = self._instance, self._instance.control, self._before
        # Read the operation first: once it has ended, everything that it has changed is visible.
        operation, postgres = self._executor.operation, current_state(instance)
        me, known, quorum = instance.status(), instance.peers.voter_statuses(), instance.voter.quorum
        received, streamed, acknowledged = (NEVER, 0), None, None
        if before:
            received, streamed, acknowledged = before.received, before.streamed, before.acknowledged
        now = Snapshot(
            at=time.monotonic(),
            settings=instance.settings,
            wanted=instance.wanted(),
            quorum=quorum,
            postgres=postgres,
            operation=operation,
            request=request,
            me=me,
            voters=instance.of_voters(known),
            known=known,
            everyone=instance.peers.all_statuses(),
            unreached=instance.peers.names_at(
                instance.feed.unreached() if me.primary_in_epoch is not None else ()
            ),
            observation=instance.watcher.observation,
            evidence=evidence,
            logins=control.login_check.logins,
            scaling=instance.scaling_plan(me),
            exits=self._executor.exits,
            attempts=dict(self._executor.attempts),
            other_election_s=instance.back_off.left_s(me.vote_record, known) if me.in_recovery else -math.inf,
            resync_blocked=instance.rejoin.blocked_epoch,
            received=(NEVER, 0) if me.following is None else max(received, (me.following, me.received)),
            streamed=me.following if me.streaming and me.receiving_from else streamed,
            acknowledged=me.primary_in_epoch if me.confirming >= quorum.sync_standbys else acknowledged,
            is_terminating=instance.ending.is_set(),
            has_exited=instance.server.has_exited,
            local_data=LocalData(present=not instance.volume.empty, damaged=not me.has_complete_data),
            is_resync_planned=instance.rejoin.planned is not None,
            is_held_for_restore=instance.in_place_restore.holds,
            is_cancelled=instance.cancelled is not None,
            is_held_for_upgrade=self._executor.upgrade.holds_data,
            is_held_for_reindex=self._executor.upgrade.holds_clients,
            upgraded_in=self._executor.upgrade.upgraded_in,
            is_resuming=control.resuming,
            is_silent=control.sampler.is_silent,
            admits_clients=control.admission.is_open,
            has_outdated_login=control.upstream.has_outdated_role,
            receives_in_agent=control.upstream.in_agent,
            site=self._site.view(me) if self._site else None,
        )
        self._before = now = with_durations(now, before)
        return now


def oldest_segment(settings: Settings, primary: Member) -> int | None:
    """Return the primary's oldest WAL segment. Raises psycopg2.Error."""
    with closing(connect_to(settings, primary)) as connection, connection.cursor() as cursor:
        cursor.execute("SELECT name FROM pg_ls_waldir()")
        return min(segments(name for (name,) in cursor.fetchall()), default=None)
