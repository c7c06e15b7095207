"""The periodic tasks that run next to the agent's main loop, and which of them share a thread.

Housekeeping is grouped by what can block it. A task that detects a failure, fences, archives or guards a resource never
shares a thread with housekeeping.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from functools import partial

from ha.base.periodic import PeriodicTask, TaskThread
from ha.base.process import await_exit
from ha.base.terminations import Reason
from ha.base.timeouts import TICK_S, DetectionTimes
from ha.corruption.scan import POLL_S as SCAN_POLL_S
from ha.databases.maintenance import Maintenance
from ha.failover.acknowledged_wal import next_acknowledged
from ha.failover.dead_walsenders import DeadWalsenders
from ha.failover.decision_log import History
from ha.failover.election_timing import PrimaryState
from ha.failover.failover_log import FETCH_EVERY_S
from ha.failover.fencing import Fencing
from ha.failover.instance import Instance
from ha.failover.non_voting import NonVotingInstances
from ha.failover.peers import PERIOD_S
from ha.failover.watchdog import BEAT_S, NO_PID, Watchdog
from ha.net.certificate_reload import Certificate
from ha.net.dead_clients import DeadClients
from ha.node.data_annotations import DataAnnotations
from ha.pods.absent_instances import AWAY, AbsenceAnnotation, absent_names
from ha.pods.blocks import Block, Marks, find_blocks
from ha.pods.rollout_order import LAST, Pods, RolloutOrder
from ha.pods.unreachable_pods import UnreachablePods
from ha.postgres.config.derived_parameters import QueryLimits
from ha.postgres.config.settings_parameters import FollowSettings
from ha.postgres.config.upkeep import Upkeep
from ha.postgres.growth.grower import POLL_S as GROWTH_POLL_S
from ha.postgres.limits.backends import terminate
from ha.postgres.limits.cpu_priority import ClientPriorities
from ha.postgres.limits.query_memory import QueryMemory
from ha.postgres.limits.standby_queries import StandbyQueries
from ha.postgres.limits.temp_files import TempFiles
from ha.postgres.monitoring.early_warnings import POLL_S as WARNINGS_POLL_S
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
    """Lists the periodic tasks with their periods in seconds. The agent also tracks each instance's address.

    owns_volume: set when the agent holds the volume's lock and has read the vote record. Most tasks wait for that
    event, or for PostgreSQL's first start. A task's name is also the name of its logger, `ha.NAME`.
    """

    def __init__(self, instance: Instance, fencing: Fencing, owns_volume: threading.Event) -> None:
        settings = instance.settings
        self._instance, self._fencing = instance, fencing
        self._owns_volume, self._started = owns_volume, instance.control.began
        self.maintenance = Maintenance(
            settings, instance.volume, instance.server, instance.databases, instance.status
        )
        self.watchdog = Watchdog(DetectionTimes.of(settings.timing.profile).silent_s, self._watched_pid)
        self._api = api = Pods()
        self._absence, self._rollout = AbsenceAnnotation(settings.me, api), RolloutOrder(settings.me, api)
        self._unreachable = UnreachablePods(settings, instance.reachability, self._other_voters, api)
        self._data = DataAnnotations(instance.status, settings.volume, api)
        self.certificate = Certificate(settings, instance.server.reload)
        self.history = History(settings.volume, instance.failovers, instance.decisions)
        self._dead_walsenders = DeadWalsenders(settings)

    def create(self) -> list[TaskThread]:
        """Return the threads that this instance needs, not yet started."""
        return [*self._failure_detection(), *self._guards(), *self._backups(), *self._housekeeping()]

    def blocks(self) -> list[Block]:
        """Return what this agent's annotations hold up. Any thread may call this."""
        settings = self._instance.settings
        writers: dict[str, AbsenceAnnotation | RolloutOrder] = {AWAY: self._absence, LAST: self._rollout}
        down, down_s = self._absence.down
        marks = Marks(
            silent_s=self._api.silent_s,
            possible=tuple(name for name, writer in writers.items() if writer.may_hold),
            refused=tuple(name for name, writer in writers.items() if writer.is_stuck),
            down=down,
            down_s=down_s,
            removed=self._unreachable.removed,
        )
        return list(find_blocks(settings.me, settings.namespace, marks))

    def _failure_detection(self) -> list[TaskThread]:
        instance, owned, started = self._instance, self._owns_volume, self._started
        control, pace, logins = instance.control, instance.pace, instance.control.login_check
        on_demand = self._on_demand()

        def start_on_demand() -> None:
            for thread in on_demand:
                thread.start()

        fence = PeriodicTask(
            "fence", 0.25, self._fencing.kill_if_deposed, after=started, pace=pace, calm_s=CHORE_S
        )
        return [
            # These three wait for neither the volume, PostgreSQL nor the network.
            TaskThread(
                PeriodicTask("watchdog", BEAT_S, self.watchdog.beat, pace=pace, calm_s=CHORE_S),
                PeriodicTask("on_demand", 0.25, start_on_demand, pace=pace, calm_s=CHORE_S),
                fence,
            ),
            TaskThread(
                PeriodicTask("heartbeat", PERIOD_S, partial(instance.feed.publish, always=True), pace=pace)
            ),
            TaskThread(PeriodicTask("sampler", 0.25, control.sampler.sample, pace=pace)),
            TaskThread(PeriodicTask("prober", 0.25, self._probe, after=owned, pace=pace, calm_s=CALM_POLL_S)),
            TaskThread(PeriodicTask("login", 1.0, logins.check, after=owned, sooner=logins.is_due)),
            # The first task waits only during recovery, and the second has work only after it. Its period is short,
            # because logical replication consumers stall from a standby's failure until its next run.
            TaskThread(
                PeriodicTask("recovery", 1.0, self._watch_recovery, after=started, pace=pace, calm_s=60.0),
                PeriodicTask("slots", 0.5, control.logical_slots.run_once, pace=pace),
            ),
            *on_demand,
        ]

    def _on_demand(self) -> list[TaskThread]:
        """Return the failure detectors and guards whose threads exist only while they have work."""
        instance, owned = self._instance, self._owns_volume
        peers = instance.peers
        polls = [
            TaskThread(
                PeriodicTask(f"ask-{name}", PERIOD_S, partial(peers.poll, peer), after=owned, sooner=now),
                needed=partial(peers.is_expected, peer),
            )
            for name, now in peers.poll_events.items()
            for peer in [instance.settings.member(name)]
        ]
        return [
            *polls,
            # While the primary reports no progress, a standby tests its own disk to learn which of them is stalled.
            TaskThread(
                PeriodicTask("write_check", 0.5, instance.write_check.run),
                needed=lambda: instance.watcher.observation.state is PrimaryState.NO_PROGRESS,
            ),
            TaskThread(
                PeriodicTask("growth", GROWTH_POLL_S, instance.grower.run_once), needed=instance.grower.is_on
            ),
        ]

    def _limits(self) -> QueryLimits:
        instance = self._instance
        return instance.declared.now.sizing.query_limits(is_reader=instance.settings.self_member.is_reader)

    def _guards(self) -> list[TaskThread]:
        instance, limits, started = self._instance, self._limits, self._started
        settings, voter, server, sampler = (
            instance.settings,
            instance.voter,
            instance.server,
            instance.control.sampler,
        )
        memory = QueryMemory(lambda: server.pids, limits)
        temp_files = TempFiles(instance.volume.pgdata, lambda: server.pids, limits)
        priorities = ClientPriorities(lambda: server.pids, settings.me)
        queries = StandbyQueries(settings, voter, server, sampler, lambda: limits().locks_tables)
        wal_switch = PeriodicTask("wal_switch", 1.0, WalSwitch(settings, voter, server, sampler).run_once)
        reachability = PeriodicTask("presence", 1.0, self._unreachable.probe, after=self._owns_volume)
        return [
            TaskThread(PeriodicTask("query_memory", 1.0, memory.run_once, after=started)),
            # The sampler does not measure free space, so that a hung disk does not look like a hung PostgreSQL.
            TaskThread(
                PeriodicTask("room", 1.0, sampler.measure_free_space),
                PeriodicTask("temp_files", 1.0, temp_files.run_once, after=started),
                PeriodicTask("priority", 1.0, priorities.run_once),
            ),
            # The first task has work only on a standby, and the second only on a primary.
            TaskThread(
                PeriodicTask("queries", 0.25, queries.poll, after=started, pace=instance.pace),
                *([wal_switch] if settings.backup.on else []),
            ),
            *([] if settings.self_member.is_reader else [TaskThread(reachability)]),
        ]

    def _backups(self) -> list[TaskThread]:
        instance, owned, backups = self._instance, self._owns_volume, self._instance.backups
        if not instance.settings.backup.on:
            return []
        return [
            TaskThread(PeriodicTask("archive", 0.5, backups.archiving.tick, after=owned, pace=instance.pace)),
            TaskThread(PeriodicTask("backup", 2.0, backups.tick, after=owned)),
        ]

    def _housekeeping(self) -> list[TaskThread]:
        def is_failing_over() -> bool:
            return time.monotonic() < self._instance.pace.failover_until

        return [
            TaskThread(*self._api_calls()),
            TaskThread(*self._short_chores(), unless=is_failing_over),
            TaskThread(*self._long_chores(), unless=is_failing_over),
        ]

    def _api_calls(self) -> list[PeriodicTask]:
        """Return the tasks that a slow API server delays, but neither PostgreSQL nor its volume."""
        instance, owned = self._instance, self._owns_volume
        presence = PeriodicTask("presence", 1.0, self._report_to_kubernetes, after=owned)
        data = PeriodicTask("annotations", CHORE_S, self._data.update, after=owned)
        return [
            PeriodicTask("certificate", 5.0, self.certificate.check),
            *([] if instance.settings.self_member.is_reader else [presence, data]),
            PeriodicTask("declared", 5.0, self._read_settings, after=owned, sooner=instance.databases.begins),
        ]

    def _short_chores(self) -> list[PeriodicTask]:
        """Return the tasks that wait only for the vote lock, a small file or a short local statement."""
        instance, started = self._instance, self._started
        voter, server, control = instance.voter, instance.server, instance.control
        upkeep = Upkeep(voter, server, control.sampler, control.altered)
        follow = FollowSettings(
            control.parameters, voter, server, control.sampler, control.admission, control.altered
        )
        dead_clients = DeadClients((instance.settings.port,), _terminate_dead_client)
        non_voting = NonVotingInstances(instance.wanted, instance.status, server)
        statistics = Statistics(server, instance.status)
        # ANALYZE may take hours, so it gets a thread for as long as a new primary needs one.
        analyze = TaskThread(PeriodicTask("statistics", 5.0, statistics.run_once), needed=statistics.has_work)
        slots = self._chore("non_members", non_voting.sync, after=started)
        return [
            PeriodicTask("slot_limit", 5.0, instance.control.logical_slots.limit_wal, after=self._started),
            self._chore("history", self.history.save, after=self._owns_volume, again_s=30.0),
            self._chore("acknowledged", self._note_acknowledged, after=started, again_s=30.0),
            PeriodicTask("upkeep", 1.0, upkeep.run_once, after=started),
            self._chore("parameters", follow.run_once, after=started),
            PeriodicTask("analyze", 5.0, analyze.start),
            PeriodicTask("reindex", 5.0, instance.index_rebuild.start),
            PeriodicTask("vanished", 10.0, dead_clients.check),
            PeriodicTask(
                "warnings", WARNINGS_POLL_S, instance.early_warnings.poll_shared_catalogs, after=started
            ),
            *([] if instance.settings.self_member.is_reader else [slots]),
        ]

    def _long_chores(self) -> list[PeriodicTask]:
        """Return the tasks that may wait for long statements, bulk I/O or another instance."""
        instance, owned, scan = self._instance, self._owns_volume, self._instance.checksum_scan

        def fetch_failovers() -> None:
            instance.failovers.fetch(instance.voter.peers)

        return [
            PeriodicTask("repmgr", 5.0, self.maintenance.keep_repmgr, after=owned),
            self._chore("databases", self.maintenance.keep_databases, after=owned, again_s=5.0),
            PeriodicTask("slots", 10.0, instance.control.logical_slots.keep, after=self._started),
            PeriodicTask(
                "catalogs", WARNINGS_POLL_S, instance.early_warnings.poll_databases, after=self._started
            ),
            PeriodicTask("set_aside", CHORE_S, instance.set_aside.refresh, after=owned),
            PeriodicTask("checksums", SCAN_POLL_S, scan.run_once, sooner=scan.is_due, again_s=10.0),
            PeriodicTask("failovers", FETCH_EVERY_S, fetch_failovers, pace=instance.pace, calm_s=60.0),
        ]

    def _chore(
        self, name: str, task: Callable[[], None], *, after: threading.Event, again_s: float | None = None
    ) -> PeriodicTask:
        """Return a task that runs every second after an event, and every CHORE_S seconds in a healthy cluster."""
        pace = self._instance.pace
        return PeriodicTask(name, 1.0, task, after=after, again_s=again_s, pace=pace, calm_s=CHORE_S)

    def _note_acknowledged(self) -> None:
        """Record how much of the local WAL is certainly acknowledged."""
        instance, volume = self._instance, self._instance.volume
        known = volume.acknowledged
        now = next_acknowledged(instance.settings, known, instance.status(), instance.peers.all_statuses())
        if now is not None and now != known:
            volume.note_acknowledged(now)

    def _report_to_kubernetes(self) -> float:
        """Mark the pods that are unreachable and the instances that are down, and order a rollout."""
        pause_s, answers = self._unreachable.run_once(), self._other_voters()
        absent = absent_names(answers)
        if self._api.silent_s:
            self._absence.doubt()
        self._absence.update(absent)
        self._rollout.update(answers, all_in_service=not absent)
        return pause_s

    def _read_settings(self) -> None:
        """Read the settings and the roles' Secrets, and wake the tasks that apply them if they have changed."""
        if self._instance.databases.refresh():
            self._instance.pace.alert()

    def _probe(self) -> None:
        """Poll the primary's replication progress, and terminate the walsenders of standbys that are down."""
        prober = self._instance.control.prober
        prober.probe()
        self._dead_walsenders.terminate(prober.walsenders, self._instance.peers.all_statuses())

    def _watch_recovery(self) -> float | None:
        """Wake a standby's loop when its walreceiver or its startup process exits, as after a manual promotion."""
        instance = self._instance
        me = instance.control.status()
        replayer = startup_process() if me.in_recovery else None
        if replayer is None:
            return None
        if await_exit(
            [replayer, *(receivers() if me.streaming else ())], WATCH_S if me.streaming else TICK_S
        ):
            instance.pace.alert()
            seen = instance.control.sampler.query_status()
            instance.feed.publish()
            instance.wake.set()
            # An election waits for the last records' replay, which the sampler would see only at its next poll.
            if (
                seen
                and not seen.has_replayed_all_wal
                and instance.control.sampler.replays(0, lambda: None, TICK_S)
            ):
                instance.wake.set()
        return 0.0

    def _other_voters(self) -> Answers:
        """Return the statuses of the other voting instances, or none if this instance does not vote.

        Only a voting instance must be protected from a rollout while another voting instance is down.
        """
        instance = self._instance
        return instance.of_voters(instance.peers.voter_statuses()) if instance.voter.is_member else {}

    def _watched_pid(self) -> int:
        """Return the pid of the postmaster that the watchdog must stop if this agent hangs, or NO_PID.

        Only a primary that other instances can replace must be stopped.
        """
        instance = self._instance
        is_replaceable = instance.control.primary and instance.voter.quorum.members > 1
        return next(iter(instance.server.pids), NO_PID) if is_replaceable else NO_PID
