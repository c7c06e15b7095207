"""Create and connect the components of one instance's agent. The decider and the HTTP endpoints share them."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any

from ha.backup.base_backups.backups import Backups
from ha.backup.identity.installation_state import InstallationState
from ha.backup.restore.restore_from_backup import Restoring
from ha.backup.restore.restore_in_place import InPlaceRestore
from ha.backup.wal_archiving.wal_retention import WalRetention
from ha.base.names import named
from ha.base.process import Heartbeat
from ha.base.settings import Member, Settings
from ha.corruption.repair_attempts import RepairAttempts
from ha.corruption.scan import ChecksumScan
from ha.databases.create_and_alter import Databases
from ha.databases.declared import CONFIG_MAP, DeclaredSource
from ha.databases.role_secrets import RoleSecrets
from ha.failover.decision_log import Decisions
from ha.failover.election import Campaign, VoteHandler
from ha.failover.election_timing import ElectionBackOff
from ha.failover.failover_log import Failovers
from ha.failover.failure_detector import Watcher
from ha.failover.peers import Peers
from ha.failover.phases import Phases
from ha.failover.rejoin import Rejoin
from ha.failover.resync import Resync
from ha.failover.scaling import Plan, plan
from ha.failover.server_control import ServerControl
from ha.failover.status_feed import StatusFeed
from ha.failover.switchover import Switchover
from ha.net.kubernetes import KubernetesApi
from ha.net.reachability import Reachability
from ha.postgres.config.additions import Additions
from ha.postgres.config.derived_parameters import DerivedParameters
from ha.postgres.data_directory import Volume
from ha.postgres.growth.data_size import data_size
from ha.postgres.growth.grower import Grower
from ha.postgres.index_rebuild import IndexRebuild
from ha.postgres.monitoring.disk_activity import WriteCheck
from ha.postgres.monitoring.early_warnings import EarlyWarnings
from ha.postgres.monitoring.status import Answers, LogOnce, NodeStatus
from ha.postgres.server import Server
from ha.postgres.set_aside_report import SetAsideReport
from ha.postgres.version import installed
from ha.quorum.record import Epoch
from ha.quorum.vote_record import Voter

__all__ = ["Instance"]


class Instance:
    """The components of one instance's agent. Tests pass fakes for the classes that reach outside the process."""

    def __init__(
        self,
        settings: Settings,
        server: type[Server] = Server,
        peers: type[Peers] = Peers,
        control: type[ServerControl] = ServerControl,
    ) -> None:
        self.settings = settings
        self.heartbeat = Heartbeat()
        self.wake, self.ending = threading.Event(), threading.Event()
        """`wake` starts the loop's next tick at once. `ending` is set after SIGTERM."""
        self.cancelled: str | None = None
        """Why the decider has cancelled the long operation that is running."""
        self.upgrading_until = 0.0
        """While this instance is down for a major upgrade: the monotonic time until which the others wait for it."""
        self.volume = Volume(settings.volume)
        self.declared = DeclaredSource(KubernetesApi(), config_map=named(settings, CONFIG_MAP))
        self.grower = Grower(
            f"data-{settings.me}",
            settings.volume,
            lambda: self.declared.now.growth,
            KubernetesApi(),
            data_size=lambda: data_size(self.volume),
            others=lambda: [f"data-{one.name}" for one in self.wanted().peers],
        )
        self.volume.expect_data = self.grower.expect_data
        self.volume.request_free_space = self.grower.request_free_space
        self.server = server(settings, self.volume, self.heartbeat.beat)
        secrets = RoleSecrets(self.declared.api, settings.secrets)
        self.databases = Databases(self.declared, secrets, self.server.connect)
        self.voter = Voter(settings)
        self.failovers = Failovers(settings)
        self.decisions = Decisions()
        self.phases = Phases(self.failovers.won)
        self.watcher = Watcher(self._followed, self._receives, self._on_primary_unhealthy)
        self.control = control(
            settings,
            self.voter,
            self.phases,
            self.volume,
            self.server,
            self.watcher,
            self.heartbeat.beat,
            lambda: self.declared.now.parameters,
        )
        derived = DerivedParameters(
            lambda: self.declared.now.sizing, self.volume.pgdata, is_reader=settings.self_member.is_reader
        )
        self.control.admission.additions = lambda: Additions(derived.now(), self.declared.now.pg_hba)
        self.feed = StatusFeed(self.status)
        self.control.announce = self.feed.publish
        self.pace = self.control.pace
        self.pace.wakes(self.wake)
        self.server.exited = self._on_postgres_exit
        # In a major upgrade, a read replica without the shutdown checkpoint would have to be cloned.
        self.server.lagging = lambda: () if self.upgrading_until else self.control.prober.lagging
        self.peers = peers(settings, self.watcher.observe, self.wake.set, self.pace)
        self.installation = InstallationState(settings, self.peers.all_statuses)
        self.installation.is_deposed = lambda: self.control.is_barred()
        self.server.overrides = self.installation.server_parameters
        self.databases.copies.owner = lambda: self.installation.active_id
        self.checksum_scan = ChecksumScan(self.volume, self.server, self._answers_queries)
        self.reachability = Reachability()
        self.write_check = WriteCheck(settings.volume)
        self.control.sampler.measure = self.volume.disk_space
        if settings.backup.has_repository:
            self.control.restoring = Restoring(
                settings,
                self.volume,
                self.heartbeat.beat,
                self.why_cancelled,
                installation=self.installation,
                say=lambda note: self.control.sampler.idle("starting", note),
            )
        self.backups = Backups(
            settings,
            self.voter,
            self.server,
            self.peers.voter_statuses,
            self.control.status,
            self.installation,
            WalRetention(settings.run, self.control.altered, lambda: self.declared.now.parameters),
            lambda: self.declared.now.backup,
        )
        self.in_place_restore = InPlaceRestore(
            self.voter, self.volume, self.control.stop, self.peers.forget, self.control.beat
        )
        self.set_aside = SetAsideReport(settings.me, settings.volume)
        self.index_rebuild = IndexRebuild(self.server, self.status)
        self.early_warnings = EarlyWarnings(self.server, lambda: self.control.status().role)
        self.back_off = ElectionBackOff()
        self.campaign = Campaign(settings, self.voter, self.control, self.peers, self.phases)
        self.vote_handler = VoteHandler(settings, self.voter, self.control, self.peers)
        self.switchover = Switchover(settings, self.voter, self.control, self.server, self.volume, self.peers)
        self.repair_attempts = RepairAttempts(settings.volume)
        self._wanted = settings
        self.scaling = Plan()
        """The scaling plan as of the last tick."""
        self.site_status: Callable[[], Mapping[str, Any]] = dict
        self.once = LogOnce()
        self.rejoin = Rejoin(settings, self.voter, self.control, self.volume, self.once)
        self.resync = Resync(
            settings,
            self.voter,
            self.control,
            self.volume,
            self.peers,
            self.why_cancelled,
            self.checksum_scan,
        )

    def wanted(self) -> Settings:
        """Return the settings with the most recently applied numbers of voting instances and read replicas."""
        if numbers := self.declared.now.instances:
            self._wanted = self._wanted.resized(*numbers)
        return self._wanted

    def scaling_plan(self, me: NodeStatus) -> Plan:
        """Return a primary's next step towards the configured number of voting instances."""
        if me.primary_in_epoch is None:
            return Plan()
        return plan(self.wanted().resized(me.started_with), self.wanted(), me, self.peers.all_statuses())

    @property
    def is_upgrading(self) -> bool:
        """Whether this instance is down for a major upgrade, and within its time limit."""
        return time.monotonic() < self.upgrading_until

    def of_voters(self, answers: Answers) -> Answers:
        """Return only the statuses of the instances that currently vote."""
        return {peer.name: answers.get(peer.name) for peer in self.voter.peers}

    def status(self) -> NodeStatus:
        """Return this instance's current status, as other agents see it."""
        voter, sampled = self.voter, self.control.status()
        leads = voter.primary_in_epoch if self.control.primary else None
        archived = self.backups.archiving.reported
        if leads is not None and sampled.role != "primary":
            # A slow status query is no failure: standbys judge the primary by its replication progress.
            sampled = replace(sampled, role="primary", note="PostgreSQL runs as primary but responds slowly")
        return replace(
            sampled,
            vote_record=voter.record,
            primary_in_epoch=leads,
            following=voter.following,
            has_complete_data=self.volume.has_complete_data,
            confirming=self.control.prober.confirming,
            advancing=self.control.prober.advancing(),
            handing_over=voter.handing_over,
            progressing_epoch=self.watcher.progressing_epoch,
            # Without the last 0, an agent of 0.16.0 takes this one for a release up to 0.13, and misreports its limits.
            limits=(*self.control.admission.limits, 0),
            archived=archived.name if archived else "",
            started_with=len(voter.started_with.members),
            resizing_to=self.scaling.announced,
            damage=self.control.damage,
            promotion_error=self.control.promotion_error,
            login_s=round(self.control.login_check.login_s, 3),
            corrupt=self.checksum_scan.corrupt,
            suspect=self.checksum_scan.suspect,
            verified_ago_s=self.checksum_scan.verified_ago_s,
            major=self.control.major,
            majors=installed(),
            upgrading=self.is_upgrading,
            reaches=self.reachability.results,
            site=self.site_status(),
            installation=self.installation.status(),
        )

    def why_cancelled(self) -> str | None:
        """Return why the long operation must end, or None. The operation calls this while it waits."""
        return self.cancelled

    def _answers_queries(self) -> bool:
        """Return whether PostgreSQL runs and has answered the last status query."""
        return self.control.status().role in ("primary", "standby") and not self.server.refusal

    def _receives(self) -> bool:
        """Return whether WAL arrives from the followed primary, by the walreceiver or by the agent's own receiver."""
        return self.control.status().streaming or self.control.upstream.in_agent

    def _on_postgres_exit(self) -> None:
        self.feed.publish()
        self.pace.alert()
        self.wake.set()

    def _on_primary_unhealthy(self) -> None:
        self.phases.notice()
        self.wake.set()

    def _followed(self) -> tuple[Member, Epoch] | None:
        """Return the primary that this standby is configured to stream from, and that primary's epoch."""
        epoch = self.voter.following
        if epoch is None:
            return None
        return self.voter.owner(epoch), epoch
