"""The instance agent, PID 1 of the postgres image: its startup, main loop and shutdown.

Each tick of the loop runs the handler for PostgreSQL's current state: down, standby or primary.

The vote record is the file in which an instance stores its votes and the primaries that it has followed. The vote lock
serializes votes with every change to PostgreSQL and to the stored election state.
"""

from __future__ import annotations

import logging
import math
import signal
import threading
import time
from dataclasses import replace

import psycopg2

from ha.base.process import CommandFailed, Reaper, on_termination
from ha.base.settings import MAX_VOTERS, Settings
from ha.failover.fencing import Fencing
from ha.failover.instance import TICK_S, Instance
from ha.failover.non_voting import why_foreign
from ha.failover.primary import Primary
from ha.failover.resizing import is_needed
from ha.failover.standby import Standby
from ha.failover.startup import Startup
from ha.net.hosts_file import Hosts, Names
from ha.net.http import Route, serve
from ha.node.api import routes
from ha.node.background_tasks import BackgroundTasks
from ha.postgres.data_directory import VolumeBusy
from ha.postgres.monitoring.status import NodeStatus, is_confirmed, is_steady, primary_of
from ha.postgres.server import render_config
from ha.postgres.version import major_of, why_unsupported
from ha.quorum.record import Record
from ha.quorum.sizes import MIN_CLUSTER_SIZE
from ha.upgrade.work_folder import WorkFolder

__all__ = ["Agent", "main"]

log = logging.getLogger("ha.node")
BUSY_RETRY_S = 1.0
LEAVE_WITHIN_S = 20.0
"""How long a terminating primary whose switchover failed stays to vote. The pod's grace period is longer."""
STANDBY_WITHIN_S = 8.0
"""How long a terminating primary retries the switchover while no standby streams. Under full CPU load standbys are
disconnected after 2 s of silence and return seconds later. Without a switchover, clients wait for a failover."""
SCALE_DOWN_S = 45.0
"""During a scale-down, how long a removed voting instance keeps running until the primary no longer needs it. The
pod's grace period is longer."""
LINGER_S = 5.0
"""How long an instance that a scale-down removed delays its exit once the primary no longer needs it.

Kubernetes' cleanup of the two removed pods would otherwise take CPU just when the pooler pods restart.
"""
SWITCHOVER_RETRY_S = 0.25
SERVED_WITHIN_S = 2.0
"""How long a terminating former primary waits until the new primary has a synchronous standby.

Commits wait for that standby, and Kubernetes' cleanup of an exited pod would take CPU from it.
"""


class Agent:
    """Runs the main loop of one instance, and starts its background tasks."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._instance = instance = Instance(settings)
        self._names = Names(
            [one for one in settings.possible if one.name != settings.me],
            lambda: None,
            Hosts(settings.hosts_file),
            is_expected=lambda one: instance.peers.is_expected(one) or one in instance.wanted().instances,
            settings=settings,
        )
        fencing = Fencing(instance)
        self._startup, self._primary = Startup(instance), Primary(instance, fencing)
        self._standby = Standby(instance)
        self._reaper = Reaper()
        self._awaited_scale_down = False
        self._owns_volume = threading.Event()
        """Set when this agent holds the volume's lock and has read the vote record."""
        self._tasks = BackgroundTasks(instance, fencing, self._owns_volume)

    def run(self) -> int:
        """Serve until SIGTERM, and return the exit code."""
        settings, instance = self._settings, self._instance
        logging.getLogger("ha").addHandler(instance.decisions)
        for task in self._tasks.create():
            task.start()
        render_config(settings)
        serve(
            settings.agent_port,
            [*routes(instance), *self._start_move()],
            others=[p.host for p in settings.possible if p.name != settings.me],
            context=lambda: self._tasks.certificate.context,
            requires_tls=settings.tls.mode == "require",
        )
        if not self._take_lock():
            return 0
        WorkFolder(instance.volume, instance.heartbeat.beat).recover()
        instance.volume.restore_aside()
        if not self._await_supported_data():
            return 0
        instance.actions.choose_programs()
        instance.actions.parameters.prepare()
        instance.voter.load(empty=instance.volume.empty)
        instance.backups.archiving.prepare()
        self._names.start()
        self._owns_volume.set()
        while not instance.ending.is_set():
            self._run_once()
        self._shut_down()
        self._tasks.history.close()
        return 0

    def _start_move(self) -> list[Route]:
        """Start the mover if the settings have `move`, and return its routes."""
        if self._settings.move is None:
            return []
        from ha.move.api import start

        return start(self._instance)

    def end(self, received: signal.Signals) -> None:
        """Handle SIGTERM by ending the main loop. A primary then runs a switchover before it exits."""
        log.info("signal %s: stopping", received.name)
        self._instance.pace.alert()
        try:
            if MIN_CLUSTER_SIZE <= self._settings.self_member.ordinal < MAX_VOTERS:
                self._await_scale_down()
        finally:
            self._instance.ending.set()
            self._instance.wake.set()

    def _await_scale_down(self) -> None:
        """Keep running until a scale-down from five to three voting instances is complete (failover.md, rule 21).

        Kubernetes terminates both removed pods at once, while the quorum of five still needs them.
        """
        instance, deadline = self._instance, time.monotonic() + SCALE_DOWN_S
        instance.declared.refresh()
        ordinal = self._settings.self_member.ordinal
        while is_needed(
            ordinal, len(instance.wanted().members), instance.status(), instance.peers.voter_statuses()
        ):
            if time.monotonic() > deadline:
                return log.warning(
                    "exiting, although the scale-down is not complete and this instance is still needed"
                )
            self._awaited_scale_down = True
            time.sleep(TICK_S)
        return None

    def _run_once(self) -> None:
        instance = self._instance
        instance.heartbeat.beat()
        instance.wake.clear()
        instance.sleep_s = TICK_S
        try:
            self._tick()
        except (CommandFailed, psycopg2.Error, RuntimeError, OSError) as error:
            log.error("tick failed, will retry: %s", str(error).strip())
        self._reaper.scan(instance.server.pids | self._tasks.maintenance.pids | self._tasks.watchdog.pids)
        if instance.ending.is_set() or not is_steady(instance.status()):
            instance.pace.alert()
        instance.wake.wait(instance.pace.pause_s(instance.sleep_s))

    def _tick(self) -> None:
        instance = self._instance
        self._update_cluster_size()
        if not instance.server.running:
            return self._startup.tick()
        self._startup.runs()
        instance.campaign.close_unclaimed()
        # Read the statuses again: the call above may have waited for the vote lock, so earlier ones are stale.
        answers = instance.peers.voter_statuses()
        return self._primary.tick(answers) if instance.actions.primary else self._standby.tick(answers)

    def _update_cluster_size(self) -> None:
        """Update which instances to poll, and the number of voting instances that PostgreSQL starts with next."""
        instance, me = self._instance, self._instance.status()
        instance.peers.extend(len(instance.wanted().members), me.memory, me.lsn)
        answers = instance.peers.voter_statuses()
        if primary := primary_of({**answers, me.name: me}):
            instance.actions.next_members = primary.resizing_to or primary.started_with
        if instance.voter.quorum.ordinal >= MIN_CLUSTER_SIZE:
            for one in answers.values():
                if one and one.leads is not None:
                    self._compare_with(one)

    def _compare_with(self, primary: NodeStatus) -> None:
        """Discard the local vote record and data if they are from another cluster than this primary's.

        Otherwise copy the primary's lineage, the name of the cluster's history in the backup repository.
        """
        instance, voter = self._instance, self._instance.voter
        with voter.locked():
            me = instance.status()
            if why := why_foreign(self._settings.self_member, me, primary):
                log.warning("decision clone: %s", why)
                instance.actions.stop(why, immediate=True)
                instance.rejoin.planned = None
                instance.volume.disown()
                instance.failovers.forget()
                voter.load(empty=False)
            elif (
                me.following == primary.leads
                and me.streaming
                and isinstance(me.memory, Record)
                and isinstance(primary.memory, Record)
            ):
                voter.persist(replace(me.memory, lineage=primary.memory.lineage or me.memory.lineage))

    def _shut_down(self) -> None:
        """Stop PostgreSQL as the pod terminates. A primary first switches over, and votes for its successor."""
        actions = self._instance.actions
        self._tasks.maintenance.stop()
        if actions.primary:
            switching = threading.Thread(target=self._switch_over, name="handoff", daemon=True)
            switching.start()
            deadline = time.monotonic() + LEAVE_WITHIN_S
            while switching.is_alive() or (time.monotonic() < deadline and not self._has_successor()):
                self._run_once()
            deadline = time.monotonic() + SERVED_WITHIN_S
            while time.monotonic() < deadline and not self._has_successor(confirmed=True):
                self._run_once()
        with self._instance.voter.locked():
            actions.stop("the pod is terminating")
        if self._awaited_scale_down and not self._instance.voter.is_member:
            time.sleep(LINGER_S)

    def _switch_over(self) -> None:
        """Run a switchover, and retry it for a few seconds while this instance is still primary."""
        deadline, logged = math.inf, ""
        while self._instance.actions.primary:
            try:
                why = self._instance.switchover.run().why
            except (CommandFailed, OSError) as error:
                return log.error("the switchover failed: %s", error)
            if why != logged:
                log.info("switchover before shutdown: %s", why)
            logged = why
            # Count from the first refusal, which may come only after a long checkpoint.
            deadline = min(deadline, time.monotonic() + STANDBY_WITHIN_S)
            if time.monotonic() > deadline:
                return None
            time.sleep(SWITCHOVER_RETRY_S)
        return None

    def _has_successor(self, *, confirmed: bool = False) -> bool:
        """Return whether another instance is primary; with `confirmed`, also whether its standbys acknowledge."""
        primary = primary_of(self._instance.peers.voter_statuses())
        return primary is not None and (not confirmed or is_confirmed(primary, self._settings.sync_standbys))

    def _take_lock(self) -> bool:
        """Wait for the volume's lock. Return False if the pod terminates first."""
        instance = self._instance
        while not instance.ending.is_set():
            instance.heartbeat.beat()
            try:
                instance.volume.lock()
            except VolumeBusy as error:
                instance.actions.sampler.idle("stopped", str(error))
                log.warning("%s; waiting for it to exit", error)
                instance.ending.wait(BUSY_RETRY_S)
            else:
                return True
        return False

    def _await_supported_data(self) -> bool:
        """Wait while the data is from another major version. Return False if the pod terminates first."""
        instance = self._instance
        while why := why_unsupported(major_of(instance.volume.pgdata)):
            instance.heartbeat.beat()
            instance.once.say(f"waiting: {why}")
            instance.actions.sampler.idle("stopped", why)
            if instance.ending.wait(BUSY_RETRY_S):
                return False
        return True


def main(settings: Settings) -> int:
    """Run the agent as PID 1 until SIGTERM. Raises SettingsError when a secret is missing."""
    names = (
        "postgres_password",
        "repmgr_password",
        "monitor_password",
        "read_token",
        "peer_token",
    )
    settings.secrets.require(*names)
    settings.failpoints.announce()
    agent = Agent(settings)
    on_termination(agent.end)
    return agent.run()
