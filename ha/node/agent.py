"""The instance agent, PID 1 of the postgres image: its startup, its main loop around the decider, and its shutdown."""

from __future__ import annotations

import logging
import signal
import threading
import time

from ha.base.periodic import PeriodicTask
from ha.base.process import Reaper, on_termination
from ha.base.settings import MAX_VOTERS, Settings
from ha.base.timeouts import SCALE_DOWN_S, TICK_S
from ha.decider.loop import Decider
from ha.decider.state import State
from ha.failover.fencing import Fencing
from ha.failover.instance import Instance
from ha.failover.scaling import is_needed
from ha.net.hosts_file import Hosts, Names
from ha.net.http import Route, serve
from ha.node.api import routes
from ha.node.background_tasks import BackgroundTasks
from ha.node.site_api import site_route
from ha.postgres.config.files import render_config
from ha.postgres.data_directory import VolumeBusy
from ha.postgres.tablespace_locations import finish_tablespace_moves
from ha.postgres.version import major_of, why_unsupported
from ha.quorum.sizes import MIN_CLUSTER_SIZE
from ha.site.record import why_setting_is_needed
from ha.site.site import Site
from ha.upgrade.work_folder import WorkFolder

__all__ = ["Agent", "main"]

log = logging.getLogger("ha.node")
BUSY_RETRY_S = 1.0
LINGER_S = 5.0
"""How long an instance that a scale-down removed delays its exit once the primary no longer needs it.

Kubernetes' cleanup of the two removed pods would otherwise take CPU just when the pooler pods restart.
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
        self._site = Site(instance, settings.site) if settings.site else None
        self._decider = Decider(instance, self._site)
        self._reaper = Reaper()
        self._awaited_scale_down = False
        self._owns_volume = threading.Event()
        """Set when this agent holds the volume's lock and has read the vote record."""
        self._tasks = BackgroundTasks(instance, Fencing(instance), self._owns_volume)

    def run(self) -> int:
        """Serve until SIGTERM, and return the exit code."""
        settings, instance = self._settings, self._instance
        logging.getLogger("ha").addHandler(instance.decisions)
        for task in self._tasks.create():
            task.start()
        render_config(settings)
        own = routes(instance, self._decider, self._tasks.blocks, self._tasks.certificate.warnings)
        serve(
            settings.agent_port,
            [*own, *self._start_move(), *self._site_routes()],
            others=[p.host for p in settings.possible if p.name != settings.me],
            context=lambda: self._tasks.certificate.context,
            requires_tls=settings.tls.mode == "require",
        )
        if not self._take_lock():
            return 0
        WorkFolder(instance.volume, instance.heartbeat.beat).recover()
        instance.volume.restore_aside()
        finish_tablespace_moves(instance.volume)
        if not self._await_supported_data():
            return 0
        instance.control.choose_programs()
        instance.control.parameters.prepare()
        instance.voter.load(empty=instance.volume.empty)
        has_data = not instance.volume.empty or instance.volume.site_copy.exists()
        instance.installation.load(has_data=has_data, beat=instance.heartbeat.beat)
        instance.backups.archiving.keeper.prepare()
        if self._site:
            self._site.load()
            PeriodicTask("site", 1.0, self._site.poll).start()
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

    def _site_routes(self) -> list[Route]:
        return [site_route(self._site, self._decider)] if self._site else []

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
        instance.wake.clear()
        # A clone, restore or upgrade sends its own heartbeats, so that the liveness probe notices if it hangs. It also
        # reads its programs' exit codes too rarely for the reaper, which would take them for orphans.
        if not self._decider.replaces_data:
            instance.heartbeat.beat()
            self._reaper.scan(instance.server.pids | self._tasks.maintenance.pids | self._tasks.watchdog.pids)
        # A restore writes the installation's ID into the data, so the ID must not change meanwhile.
        if self._decider.operation is not State.INITIALIZING:
            instance.installation.follow_peers()
        instance.wake.wait(self._decider.tick())

    def _shut_down(self) -> None:
        """Stop PostgreSQL as the pod terminates. The decider first has a primary switch over."""
        self._tasks.maintenance.stop()
        while not self._decider.is_finished:
            self._run_once()
        with self._instance.voter.locked():
            self._instance.control.stop("the pod is terminating")
        if self._awaited_scale_down and not self._instance.voter.is_member:
            time.sleep(LINGER_S)

    def _take_lock(self) -> bool:
        """Wait for the volume's lock. Return False if the pod terminates first."""
        instance = self._instance
        while not instance.ending.is_set():
            instance.heartbeat.beat()
            try:
                instance.volume.lock()
            except VolumeBusy as error:
                instance.control.sampler.idle("stopped", str(error))
                log.warning("%s; waiting for it to exit", error)
                instance.ending.wait(BUSY_RETRY_S)
            else:
                return True
        return False

    def _await_supported_data(self) -> bool:
        """Wait while the data is of another major version or a standby site. Return False if the pod terminates."""
        instance = self._instance
        needs_site = None if self._site else why_setting_is_needed(instance.volume.root)
        while why := why_unsupported(major_of(instance.volume.pgdata)) or needs_site:
            instance.heartbeat.beat()
            instance.once.say(f"waiting: {why}")
            instance.control.sampler.idle("stopped", why)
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
