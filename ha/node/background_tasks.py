"""The periodic tasks that run next to the agent's main loop, each in its own thread."""

from __future__ import annotations

import threading
from collections.abc import Callable
from functools import partial

from ha.base.periodic import PeriodicTask
from ha.base.process import await_exit
from ha.base.terminations import Reason
from ha.corruption.scan import POLL_S as SCAN_POLL_S
from ha.databases.maintenance import Maintenance
from ha.failover.absent_instances import AbsenceAnnotation
from ha.failover.dead_walsenders import DeadWalsenders
from ha.failover.decision_log import History
from ha.failover.election_timing import DetectionTimes, PrimaryState
from ha.failover.failover_log import FETCH_EVERY_S
from ha.failover.fencing import Fencing
from ha.failover.instance import TICK_S, Instance
from ha.failover.non_voting import NonVotingInstances
from ha.failover.peers import PERIOD_S
from ha.failover.repair import Repair
from ha.failover.unreachable_pods import UnreachablePods
from ha.failover.watchdog import BEAT_S, NO_PID, Watchdog
from ha.net.certificate_reload import Certificate
from ha.net.dead_clients import DeadClients
from ha.net.kubernetes import KubernetesApi
from ha.postgres.config.derived_parameters import QueryLimits
from ha.postgres.config.settings_parameters import FollowSettings
from ha.postgres.config.upkeep import Upkeep
from ha.postgres.limits.backends import terminate
from ha.postgres.limits.query_memory import QueryMemory
from ha.postgres.limits.standby_queries import StandbyQueries
from ha.postgres.limits.temp_files import TempFiles
from ha.postgres.monitoring.progress import CALM_POLL_S
from ha.postgres.monitoring.status import Answers
from ha.postgres.replication import receivers, startup_process
from ha.postgres.statistics import Statistics
from ha.postgres.wal.wal_switch import WalSwitch

__all__ = ["BackgroundTasks"]

WATCH_S = 10.0
"""How long to wait for the startup process or the walreceiver to exit, before their pids are looked up again."""
CHORE_S = 5.0
"""The period of housekeeping in a healthy cluster. An event or a change of the settings makes it run at once."""


def _terminate_dead_client(pid: int) -> None:
    terminate(pid, Reason.DEAD_CLIENT, "its client is unreachable")


class BackgroundTasks:
    """Lists the periodic tasks with their periods in seconds. The agent creates one more, which updates /etc/hosts.

    owns_volume: set when the agent holds the volume's lock and has read the vote record. Most tasks wait for that
    event, or for PostgreSQL's first start. A task's name is also the name of its logger, `ha.NAME`.
    """

    def __init__(self, instance: Instance, fencing: Fencing, owns_volume: threading.Event) -> None:
        settings = instance.settings
        self._instance, self._fencing = instance, fencing
        self._owns_volume, self._started = owns_volume, instance.actions.began
        self.maintenance = Maintenance(
            settings, instance.volume, instance.server, instance.databases, instance.status
        )
        self.watchdog = Watchdog(DetectionTimes.of(settings.timing.profile).silent_s, self._watched_pid)
        api = KubernetesApi()
        self._absence = AbsenceAnnotation(settings.me, self._other_voters, api)
        self._unreachable = UnreachablePods(settings, instance.reachability, self._other_voters, api)
        self.certificate = Certificate(settings, settings.self_member.host, instance.server.reload)
        self.history = History(settings.volume, instance.failovers, instance.decisions)
        self._dead_walsenders = DeadWalsenders(settings)

    def create(self) -> list[PeriodicTask]:
        """Return the tasks that this instance needs, not yet started."""
        settings = self._instance.settings
        return [
            *self._failure_detection(),
            *self._query_limits(),
            *self._housekeeping(),
            *self._database_maintenance(),
            *(() if settings.self_member.is_reader else self._for_voting_instances()),
            *(self._for_backups() if settings.backup.on else ()),
        ]

    def _failure_detection(self) -> list[PeriodicTask]:
        instance, owned, started = self._instance, self._owns_volume, self._started
        peers, pace = instance.peers, instance.pace
        sampler, login_check = instance.actions.sampler, instance.actions.login_check
        polls = [
            PeriodicTask(
                f"ask-{name}",
                PERIOD_S,
                partial(peers.poll, instance.settings.member(name)),
                after=owned,
                sooner=now,
            )
            for name, now in peers.poll_events.items()
        ]
        return [
            PeriodicTask("watchdog", BEAT_S, self.watchdog.beat, pace=pace, calm_s=CHORE_S),
            PeriodicTask("sampler", 0.25, sampler.sample, pace=pace),
            # Check free space and writes in separate threads, so that a hung disk does not look like a hung PostgreSQL.
            PeriodicTask("room", 1.0, sampler.measure_free_space),
            PeriodicTask("write_check", 0.5, self._check_disk, after=owned, pace=pace, calm_s=60.0),
            *polls,
            PeriodicTask("recovery", 1.0, self._watch_recovery, after=started, pace=pace, calm_s=60.0),
            PeriodicTask("prober", 0.25, self._probe, after=owned, pace=pace, calm_s=CALM_POLL_S),
            PeriodicTask("fence", 0.25, self._fencing.kill_if_deposed, after=started, pace=pace, calm_s=60.0),
            PeriodicTask("login", 1.0, login_check.check, after=owned, sooner=login_check.is_due),
        ]

    def _limits(self) -> QueryLimits:
        instance = self._instance
        return instance.declared.now.sizing.query_limits(is_reader=instance.settings.self_member.is_reader)

    def _query_limits(self) -> list[PeriodicTask]:
        instance, limits = self._instance, self._limits
        memory = QueryMemory(lambda: instance.server.pids, limits)
        temp_files = TempFiles(instance.volume.pgdata, lambda: instance.server.pids, limits)
        return [
            PeriodicTask("query_memory", 1.0, memory.run_once, after=self._started),
            PeriodicTask("temp_files", 1.0, temp_files.run_once, after=self._started),
        ]

    def _housekeeping(self) -> list[PeriodicTask]:
        instance, owned = self._instance, self._owns_volume
        dead_clients = DeadClients((instance.settings.port,), _terminate_dead_client)
        return [
            PeriodicTask(
                "failovers",
                FETCH_EVERY_S,
                lambda: instance.failovers.fetch(instance.voter.peers),
                after=owned,
                pace=instance.pace,
                calm_s=60.0,
            ),
            PeriodicTask("repair", 1.0, Repair(instance).run_once, after=self._started),
            PeriodicTask("certificate", 5.0, self.certificate.check),
            self._chore("history", self.history.save, after=owned, again_s=30.0),
            PeriodicTask("vanished", 10.0, dead_clients.check, after=owned),
        ]

    def _database_maintenance(self) -> list[PeriodicTask]:
        instance, owned, started = self._instance, self._owns_volume, self._started
        voter, server, actions, pace = instance.voter, instance.server, instance.actions, instance.pace
        sampler, slots, databases = actions.sampler, actions.logical_slots, instance.databases
        follow = FollowSettings(
            actions.parameters, voter, server, sampler, actions.admission, actions.altered
        )
        queries = StandbyQueries(
            instance.settings, voter, server, sampler, lambda: self._limits().locks_tables
        )
        scan = instance.checksum_scan
        return [
            self._chore("databases", self.maintenance.keep_databases, after=owned, again_s=5.0),
            PeriodicTask("declared", 5.0, self._read_settings, after=owned, sooner=databases.begins),
            PeriodicTask("repmgr", 5.0, self.maintenance.keep_repmgr, after=owned),
            PeriodicTask("statistics", 5.0, Statistics(server, instance.status).run_once, after=owned),
            PeriodicTask(
                "upkeep", 1.0, Upkeep(voter, server, sampler, actions.altered).run_once, after=started
            ),
            PeriodicTask(
                "checksums", SCAN_POLL_S, scan.run_once, after=owned, sooner=scan.is_due, again_s=10.0
            ),
            self._chore("parameters", follow.run_once, after=started),
            PeriodicTask("queries", 0.25, queries.poll, after=started, pace=pace),
            # Keep this period short: after a failed standby's connection has closed, logical replication consumers
            # stall until the next run.
            PeriodicTask("slots", 0.5, slots.run_once, after=started, pace=pace),
            PeriodicTask("slots", 10.0, slots.keep, after=started),
        ]

    def _for_voting_instances(self) -> list[PeriodicTask]:
        instance, owned, started = self._instance, self._owns_volume, self._started
        non_voting = NonVotingInstances(instance.wanted, instance.status, instance.server)
        return [
            PeriodicTask("presence", 1.0, self._report_to_kubernetes, after=owned),
            self._chore("resizing", instance.resizing.run_once, after=started),
            self._chore("non_members", non_voting.sync, after=started),
        ]

    def _for_backups(self) -> list[PeriodicTask]:
        instance, owned, started = self._instance, self._owns_volume, self._started
        wal_switch = WalSwitch(instance.settings, instance.voter, instance.server, instance.actions.sampler)
        return [
            PeriodicTask("archive", 0.5, instance.backups.archiving.tick, after=owned, pace=instance.pace),
            PeriodicTask("backup", 2.0, instance.backups.tick, after=owned),
            PeriodicTask("wal_switch", 1.0, wal_switch.run_once, after=started),
        ]

    def _chore(
        self, name: str, task: Callable[[], None], *, after: threading.Event, again_s: float | None = None
    ) -> PeriodicTask:
        """Return a task that runs every second after an event, and every CHORE_S seconds in a healthy cluster."""
        pace = self._instance.pace
        return PeriodicTask(name, 1.0, task, after=after, again_s=again_s, pace=pace, calm_s=CHORE_S)

    def _report_to_kubernetes(self) -> float:
        """Mark the instances that are down and the pods that are unreachable. Return the next pause."""
        self._absence.update()
        return self._unreachable.run_once()

    def _read_settings(self) -> None:
        """Read the settings and the roles' Secrets, and wake the tasks that apply them if they have changed."""
        if self._instance.databases.refresh():
            self._instance.pace.alert()

    def _probe(self) -> None:
        """Poll the primary's replication progress, and terminate the walsenders of standbys that are down."""
        prober = self._instance.actions.prober
        prober.probe()
        self._dead_walsenders.terminate(prober.walsenders, self._instance.peers.all_statuses())

    def _watch_recovery(self) -> float | None:
        """Wake a standby's loop when its walreceiver or its startup process exits, as after a manual promotion."""
        instance = self._instance
        me = instance.actions.status()
        replayer = startup_process() if me.in_recovery else None
        if replayer is None:
            return None
        if await_exit(
            [replayer, *(receivers() if me.streaming else ())], WATCH_S if me.streaming else TICK_S
        ):
            instance.pace.alert()
            instance.actions.sampler.query_status()
            instance.wake.set()
        return 0.0

    def _check_disk(self) -> None:
        """Test this standby's own disk while the primary reports no progress, to learn which of them is stalled."""
        if self._instance.watcher.observation.state is PrimaryState.NO_PROGRESS:
            self._instance.write_check.run()

    def _other_voters(self) -> Answers:
        """Return the statuses of the other voting instances, or none if this instance does not vote.

        Only a voting instance must be protected from a rollout while another voting instance is down.
        """
        instance = self._instance
        return instance.of_voters(instance.peers.voter_statuses()) if instance.voter.is_member else {}

    def _watched_pid(self) -> int:
        """Return the pid of the postmaster that the watchdog must stop if this agent hangs; NO_PID on a standby."""
        instance = self._instance
        return next(iter(instance.server.pids), NO_PID) if instance.actions.primary else NO_PID
