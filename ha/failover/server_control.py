"""Start, stop and promote PostgreSQL as the vote record allows, and stop it from receiving WAL.

The epoch's row is the row that a new primary first writes to `kube_flask.epochs`.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from dataclasses import replace

import psycopg2
import psycopg2.extensions

from ha.backup.restore.restore_from_backup import Restoring
from ha.base.poll_interval import Pace
from ha.base.settings import MAX_VOTERS, Settings
from ha.base.terminations import Reason
from ha.base.timeouts import REFUSE_VOTES_S
from ha.databases.platform_roles import ensure_roles
from ha.failover.election_timing import is_settling
from ha.failover.failed_promotions import FailedPromotions
from ha.failover.failure_detector import Watcher
from ha.failover.phases import Phases
from ha.failover.start_decision import Bootstrap, Resume, StartStandby
from ha.net.promotion_feed import PromotionFeed
from ha.postgres import repmgr
from ha.postgres.cloning.clone import initialise
from ha.postgres.config.alter_system import AlterSystem, Values, read_table, standby_floor
from ha.postgres.config.files import Admission
from ha.postgres.config.settings_parameters import Parameters
from ha.postgres.config.trial_start import TrialStart
from ha.postgres.data_directory import Volume, logical_slots
from ha.postgres.limits.terminate_sessions import terminate_clients
from ha.postgres.monitoring.disk_activity import WriteRate
from ha.postgres.monitoring.health import Sampler
from ha.postgres.monitoring.login_check import LoginCheck
from ha.postgres.monitoring.progress import Prober
from ha.postgres.monitoring.status import NodeStatus
from ha.postgres.monitoring.status_from_files import StatusFromFiles
from ha.postgres.replication import Upstream, ensure_slots, write_epoch
from ha.postgres.server import Server
from ha.postgres.slots.logical_slots import LogicalSlots, keep_wal_level
from ha.postgres.version import activate, major_of, wanted_major
from ha.postgres.wal.timeline_files import drop_unreached, find_unreached
from ha.postgres.wal.wal_end import end_at, partial_record
from ha.quorum.record import GENESIS, Epoch, Record
from ha.quorum.sizes import MIN_CLUSTER_SIZE
from ha.quorum.timeline import noted_timeline, opens_at_once
from ha.quorum.vote import Facts
from ha.quorum.vote_record import Voter

__all__ = ["ServerControl"]

log = logging.getLogger("ha.actions")
REFUSED_S = 3.0
"""If PostgreSQL exits this soon after its start, it has rejected its settings or its data."""


def _is_lasting(error: psycopg2.Error, session: psycopg2.extensions.connection) -> bool:
    """Return whether a statement would fail again. A timeout shows only that the disk is slow."""
    return not session.closed and not isinstance(error, psycopg2.extensions.QueryCanceledError)


class ServerControl:
    """Starts, stops and promotes PostgreSQL. The caller holds the vote lock."""

    def __init__(
        self,
        settings: Settings,
        voter: Voter,
        phases: Phases,
        volume: Volume,
        server: Server,
        watcher: Watcher,
        beat: Callable[[], None],
        declared: Callable[[], Values] = dict,
    ) -> None:
        self._settings = settings
        self._voter = voter
        self._phases = phases
        self._volume = volume
        self._server = server
        self.beat = beat
        self.pace = Pace()
        self.sampler = Sampler(server, settings.me)
        self.sampler.without_session = StatusFromFiles(settings.me, volume.pgdata).read
        self.prober = Prober(
            server,
            lambda: [m.name for m in voter.started_with.members],
            lambda: self.primary and voter.primary_in_epoch is not None,
            WriteRate(volume.root),
            settings.failpoints,
        )
        self.login_check = LoginCheck(server)
        self.admission = Admission(settings, server)
        self.upstream = Upstream(
            settings, voter, volume, server, self.sampler, self.admission, watcher.forget
        )
        trial_start = TrialStart(settings, volume.pgdata, self.admission.reset, beat)
        self.altered = AlterSystem(volume.pgdata, server.connect, trial_start)
        self.logical_slots = LogicalSlots(settings, voter, server, self.sampler)
        self._watcher = watcher
        self.parameters = Parameters(declared, volume.root, settings.run)
        self.began = threading.Event()
        """Set when PostgreSQL has been started for the first time."""
        self.restoring: Restoring | None = None
        """Restores the initial data from a backup instead of running initdb, if a restore was requested."""
        self.use_site_copy: Callable[[], bool] = lambda: False
        """Makes a standby site's promoted copy the initial data, and returns whether there was one."""
        self.is_barred: Callable[[], bool] = lambda: False
        """Returns whether another site has taken over, so that clients must stay out."""
        self.promotions = PromotionFeed()
        """Reports a promotion to the pooler agents."""
        self.announce: Callable[[], None] = lambda: None
        """Sends this instance's status to the other agents, if it has changed."""
        self.next_members = 0
        """The number of voting instances that the next epoch will probably have. A standby starts with the matching
        synchronous_standby_names. 0 means the number in the vote record."""
        self.major = 0
        """The major version of the data, as of the last start."""
        self.repair_note = ""
        """What the repair of corrupt pages does or waits for. The instance's status shows it."""
        self._started_at, self._refused = float("-inf"), False
        self._as_primary = False
        self._resuming = False
        self._led_at = float("-inf")
        self._failures = FailedPromotions()

    @property
    def primary(self) -> bool:
        """Whether PostgreSQL runs here as a primary, whether or not the other instances accept it as one."""
        return self._as_primary and self._server.running

    @property
    def standby(self) -> bool:
        """Whether PostgreSQL runs here and was not started or promoted as a primary."""
        return self._server.running and not self._as_primary

    @property
    def resuming(self) -> bool:
        """Whether PostgreSQL was started to resume as primary and awaits promotion.

        This becomes false once the instance votes for a newer epoch.
        """
        memory = self._voter.record
        may_lead = isinstance(memory, Record) and memory.promise == memory.leading
        return self._resuming and self._server.running and may_lead

    @property
    def damage(self) -> str:
        """Why this instance cannot open its databases; empty if it can."""
        return self.login_check.damage or self.sampler.status.damage

    @property
    def promotion_error(self) -> str:
        """Why the last promotion failed, for as long as this instance leaves the elections to the others."""
        return self._failures.why(self._voter.record) if self._voter.primary_in_epoch is None else ""

    def last_facts(self) -> Facts:
        """Return the cached state, without a query. It suffices to decide on a vote, not to report a position."""
        if not self._server.running:
            return Facts(has_complete_data=self._volume.has_complete_data, replayed=False)
        return Facts(
            primary=self._as_primary,
            has_complete_data=self._volume.has_complete_data,
            following=self._voter.following,
            lsn=self.sampler.status.lsn,
            confirming=self.prober.advancing(REFUSE_VOTES_S),
            progressing_epoch=self._watcher.progressing_epoch,
            settling=is_settling(time.monotonic() - self._led_at),
        )

    def facts(self) -> Facts:
        """Query PostgreSQL, and return the state of this instance that an election depends on."""
        last = self.last_facts()
        if not self._server.running:
            return last
        receiving, now = self.upstream.receiving, self.upstream.query_status()
        return replace(
            last,
            has_complete_data=last.has_complete_data and not self._is_unauthorised(now),
            receiving=receiving,
            replayed=now is not None and now.has_replayed_all_wal,
            lsn=now.lsn if now else 0,
            flushed=self.upstream.backlog.flushed(now, receiving=receiving),
        )

    def _is_unauthorised(self, seen: NodeStatus | None) -> bool:
        """Return whether PostgreSQL was promoted manually: it accepts writes although it has won no election."""
        return seen is not None and seen.role == "primary" and not self._as_primary

    def stop_unauthorised(self) -> bool:
        """Stop a PostgreSQL that was promoted manually, and mark it for cloning: its data may have diverged."""
        if not self._server.running or not self._is_unauthorised(self.sampler.query_status()):
            return False
        why = "PostgreSQL was promoted manually, without an election"
        log.warning("decision stop: %s; immediate stop", why)
        self._volume.note(rewinding=True)
        self.stop(why, immediate=True)
        return True

    def has_lower_limits_than_primary(self) -> bool:
        """Return whether the primary runs with more connections, locks or workers than this standby was started with.

        PostgreSQL then pauses replay indefinitely (RecoveryRequiresIntParameter, xlogrecovery.c): the standby
        acknowledges commits, serves stale reads and cannot be promoted. A restart applies the higher limits.
        """
        return self.standby and self.admission.lacks(standby_floor(self._volume.pgdata))

    def start(self, decision: Bootstrap | Resume | StartStandby) -> None:
        """Write the decision's vote record, and start PostgreSQL accordingly."""
        match decision:
            case Bootstrap():
                self._start(as_primary=True)
            case Resume(record, promoted):
                self._voter.persist(record)
                self._resuming = not promoted
                self._start(as_primary=promoted)
            case StartStandby(record):
                self._voter.persist(record)
                self._resuming = False
                self._start(as_primary=False)

    def create_data(self) -> None:
        """Create the cluster's initial data, with initdb, from a backup or from a standby site's copy.

        This can take hours, so the caller does not hold the vote lock.
        """
        if self.use_site_copy():
            return None
        if self.restoring is not None and (target := self.restoring.target):
            self.sampler.idle("starting", f"restoring {target.lineage} to {target.at}")
            return self.restoring.run(target)
        self.sampler.idle("starting", "initdb")
        initialise(self._settings, self._volume, self.beat)
        return self.altered.begin()

    def stop(self, note: str, *, immediate: bool = False) -> None:
        """Stop PostgreSQL. After its next start, clients stay locked out until its data is known to be current."""
        if self.primary and not immediate:
            self._publish_settings()
        self.sampler.idle("stopped", note)
        self.pace.alert()
        self._server.stop(immediate=immediate)
        self.ended()
        self._refused = False

    def ended(self) -> None:
        """Reset the state after PostgreSQL has exited, by itself or through `stop`."""
        self._refused = time.monotonic() - self._started_at < REFUSED_S
        self._as_primary = False
        self._voter.stopped()
        self._watcher.forget()
        # Stop the agent's own WAL receiver: a rewind or clone may come next, and nothing else may write to pg_wal then.
        # If the disk hangs forever, the liveness probe ends this wait.
        while not self.upstream.stop_in_agent():
            log.warning("waiting for the disk to finish a write to pg_wal")

    def drop_partial_record(self, lsn: int, why: str) -> None:
        """Stop a standby with a partial WAL record after `lsn`, and remove that record if it is still partial."""
        log.warning("decision restart: %s", why)
        self.stop(why)
        for file in partial_record(self._volume.pgdata, lsn):
            end_at(file, lsn)

    def stop_if_timeline_unreached(self) -> str | None:
        """Stop a standby that has the history file of a timeline that its data never reached. Return why, or None.

        The next start removes that file.
        """
        if not self.standby or not find_unreached(self._volume.pgdata):
            return None
        why = "it has the history file of a timeline from which it received no WAL"
        log.warning("decision restart: %s", why)
        self.stop(why)
        return why

    def detach(self) -> None:
        """Stop receiving WAL. `facts().receiving` shows whether the walreceiver has exited yet."""
        self.pace.alert()
        self.upstream.detach(standby=self.standby)

    def shut_out_clients(self, epoch: Epoch) -> None:
        """Reject this standby's new clients, and terminate its clients' sessions. Raises psycopg2.Error."""
        self.admission.publish(epoch, is_open=False)
        terminate_clients(self._server, Reason.FETCHED_WAL, "it could read rows that an election removes")

    def promote(self, epoch: Epoch) -> None:
        """Promote PostgreSQL. The vote record must already name this instance as the primary of `epoch`.

        Clients are admitted at once, or after standbys have acknowledged its data. Raises CommandFailed and
        psycopg2.Error.
        """
        memory = self._voter.record
        assert isinstance(memory, Record)
        if len(self._voter.started_with.members) != self._voter.quorum.members:
            why = f"epoch {epoch} has {self._voter.quorum.members} voting instances, unlike synchronous_standby_names"
            log.warning("decision restart: %s", why)
            self.stop(why)
            self.start(Resume(memory, promoted=False))
            return
        is_open = (
            opens_at_once(memory, self._voter.quorum, was_open=self.admission.is_open)
            and not self.is_barred()
        )
        self._as_primary = True
        self._resuming = False
        with ExitStack() as stack:
            try:
                session = self._prepare(epoch, stack)
                # Publish the epoch in PostgreSQL, where the agents of the pooler pods read it. From now on they may
                # treat every older primary as outdated.
                self.admission.publish(epoch, is_open=is_open)
                repmgr.promote(self._settings, self._server, self._is_promoted, self.beat)
            except (psycopg2.Error, RuntimeError, OSError) as error:
                self._as_primary = False
                if self._server.running:
                    self._failures.add(epoch, error)
                raise
            self._phases.stamp("promoted")
            self.sampler.renew()
            self.finish_promotion(session)

    def _is_promoted(self) -> bool:
        """Return whether PostgreSQL accepts writes. The query uses a session that is already open."""
        status = self.sampler.query_status()
        return status is not None and status.role == "primary"

    def _prepare(self, epoch: Epoch, stack: ExitStack) -> psycopg2.extensions.connection | None:
        """Apply the old primary's ALTER SYSTEM settings and create the slots. Return the session, if there is one.

        Raises psycopg2.Error if the slots cannot be created. A promotion would then give this instance the newest WAL,
        so that no other could win, although no standby can stream from it.
        """
        session = None
        try:
            session = stack.enter_context(closing(self._server.connect("repmgr")))
            if self.altered.follow(read_table(session)):
                self._server.reload()
        except psycopg2.Error as error:
            # Some standbys refuse sessions until they are promoted.
            log.warning("could not apply the settings before the promotion: %s", str(error).strip())
        if session is None or session.closed:
            return None
        try:
            ensure_slots(session, self._voter.started_with, epoch)
        except psycopg2.Error as error:
            if _is_lasting(error, session):
                raise
        return None if session.closed else session

    def _publish_settings(self) -> None:
        """Publish the latest ALTER SYSTEM settings, so that they apply on the next primary, too."""
        try:
            self.altered.publish()
        except psycopg2.Error as error:
            log.warning("could not publish the latest ALTER SYSTEM settings: %s", str(error).strip())

    def finish_promotion(self, prepared: psycopg2.extensions.connection | None = None) -> None:
        """Create the slots, write the epoch's row, and only then announce the new primary. Raises psycopg2.Error.

        prepared: a session that saves a login.
        """
        memory = self._voter.record
        assert isinstance(memory, Record)
        epoch = memory.leading
        if epoch == GENESIS.leading:
            ensure_roles(self._server, self._settings)
        with closing(prepared or self._server.connect("repmgr")) as session:
            self._record_epoch(session, epoch)
        now = self.sampler.query_status()
        if now is None or now.role != "primary":
            raise RuntimeError("PostgreSQL is not primary yet")
        self._voter.persist(noted_timeline(memory, now.timeline))
        self._voter.primary_in_epoch, self._led_at = epoch, time.monotonic()
        self._phases.stamp("led")
        self.announce()
        self.admission.publish(epoch)
        self.promotions.publish(epoch)
        log.info("decision lead %s on timeline %d", epoch, now.timeline)

    def _record_epoch(self, session: psycopg2.extensions.connection, epoch: Epoch) -> None:
        try:
            ensure_slots(session, self._voter.started_with, epoch)
        except psycopg2.Error as error:
            if _is_lasting(error, session):
                self._failures.add(epoch, error)
            raise
        try:
            write_epoch(session, self._settings, epoch)
        except psycopg2.Error as error:
            if session.closed:
                raise
            # Only SQL clients read the row, and a table that is missing or locked here is so on every instance.
            log.warning("kube_flask.epochs lacks epoch %s: %s", epoch, str(error).strip())

    def status(self) -> NodeStatus:
        """Return the most recently polled status of PostgreSQL."""
        seen, note = self.sampler.status, self.repair_note
        return replace(seen, note="; ".join(filter(None, (seen.note, note)))) if note else seen

    def _apply_parameters(self) -> None:
        """Before a start, give the platform's `postgres.parameters` precedence over ALTER SYSTEM."""
        before = self.parameters.now
        declared = self.parameters.settle(refused=self._refused)
        if declared != before:
            # After a failed start, revert one thing at a time: ALTER SYSTEM only if the parameters were not the cause.
            self._refused = False
        self.altered.apply_overrides(declared)
        self.admission.prefer(declared)

    def _set_synchronous_standbys(self, *, leads: bool) -> None:
        """Choose synchronous_standby_names. A primary must use the list of its own epoch (failover.md, rule 17)."""
        quorum = self._voter.quorum
        members = quorum.members if leads else self.next_members or quorum.members
        if quorum.ordinal >= members:
            members = MIN_CLUSTER_SIZE if quorum.ordinal < MIN_CLUSTER_SIZE else MAX_VOTERS
        self._voter.started_with = self._settings.resized(members)
        self.admission.resize(members)

    def choose_programs(self) -> None:
        """Use the programs of the data's major version, which an upgrade, a clone or a restore may have changed."""
        major = major_of(self._volume.pgdata) or wanted_major(self._settings)
        activate(major)
        if major != self.major:
            self.major = major
            self.parameters.forget()

    def _start(self, *, as_primary: bool) -> None:
        volume, sampler = self._volume, self.sampler
        self.choose_programs()
        if as_primary:
            volume.make_primary()
        else:
            volume.make_standby()
        drop_unreached(volume.pgdata)
        self._apply_parameters()
        # Limits such as max_connections never drop below the data's previous ones (`standby_floor`), not even on a
        # primary: a later primary with higher limits would pause replay on its standbys.
        wanted = keep_wal_level(self.altered.settle(refused=self._refused), logical_slots(volume.pgdata))
        self._voter.stopped()
        self._set_synchronous_standbys(leads=as_primary or self._resuming)
        self.admission.reset(standby_floor(volume.pgdata), wanted)
        sampler.idle("starting", "starting as primary" if as_primary else "replaying local WAL")
        self.upstream.reset()
        self.logical_slots.begin()
        self._server.start()
        self._as_primary, self._started_at = as_primary, time.monotonic()
        sampler.renew()
        self.login_check.is_due.set()
        self.began.set()
