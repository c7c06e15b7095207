"""The pooler agent's loop: keep pgpool and PgBouncer running, query the instances, decide and act.

One pass of the loop is a round. It collects the facts: the state of each PostgreSQL instance, and pgpool's view (its
list of backends with their status and role). It then corrects pgpool if the two differ.
"""

from __future__ import annotations

import logging
import threading
import time
from collections import Counter
from dataclasses import replace
from pathlib import Path

from ha.base.names import named
from ha.base.periodic import PeriodicTask
from ha.base.pod_guard import POOLER_RUN
from ha.base.process import Reaper, on_termination
from ha.base.settings import Settings
from ha.base.terminations import Reason
from ha.databases.declared import CONFIG_MAP, DeclaredSource
from ha.net.certificate_reload import Certificate
from ha.net.dead_clients import DeadClients
from ha.net.http import Route, serve
from ha.net.kubernetes import KubernetesApi
from ha.pgpool import login_times
from ha.pgpool.api import routes
from ha.pgpool.config import write
from ha.pgpool.logins import Logins
from ha.pgpool.pcp import PcpError
from ha.pgpool.pooler_state import Pool
from ha.pgpool.reconcile import PERIOD_S, Action, History, decide, pause_s, remember, troubled
from ha.pgpool.recycling import Recycler
from ha.pgpool.status import PoolFacts

__all__ = ["Agent", "main"]

log = logging.getLogger("ha.pool")

RUN = POOLER_RUN
POLL_S = 0.1
"""The minimum pause between two rounds, and the interval at which pgpool is asked to fork missing children."""
REQUEST_CHILDREN_S = 3.0
"""For how long after a failover pgpool is asked to fork missing children. Its children exit one after the other."""
UNSETTLED_S = 5.0
"""After an event or an action, rounds are frequent for this long, and each reads pgpool's view and sockets."""
IDLE_S = 10.0
"""The fallback period of background tasks that an event normally wakes as soon as they have work."""
PASSWORDS_S = 2.0
"""The interval between checks of the Secrets, and of whether the instances accept a changed password."""
FIRST_PASSWORDS_S = 2.0
"""How long startup waits for the first password check. Without an API server it uses the last known passwords."""
DRAIN_S = 10.0
"""The time between reporting the pod unready and stopping pgpool.

The Service `pgpool-ro` is one address for all poolers, so a client that is routed here cannot try another pod. During a
node drain with all cores busy, kube-proxy learns up to 7 s late that a pod is terminating. The probe is stopped during
this time, which must stay below the 12 s after which a silent probe restarts pgpool (SILENT_S in reconcile.py).
"""
CLOSE_S = 5.0
"""After DRAIN_S, pgpool's sessions get this long to finish their transactions."""


class Agent:
    """Runs the rounds and holds the state between them. Only one thread calls `tick`."""

    def __init__(self, settings: Settings, run: Path = RUN) -> None:
        settings = replace(settings, run=run)
        self.certificate = Certificate(settings, self._certificate_renewed)
        self.pool = Pool(settings, run)
        self.logins = Logins(
            settings, run, DeclaredSource(KubernetesApi(), config_map=named(settings, CONFIG_MAP))
        )
        self.pool.pgpool.failed = self.logins.report_refusal
        pooled = self.pool.pooled
        self.recycler = Recycler(settings, pooled, lambda: self.logins.passwords) if pooled else None
        self._settings = settings
        self._run = run
        self._passwords_checked, self._renewed = threading.Event(), threading.Event()
        self._new_facts, self._new_passwords = threading.Event(), threading.Event()
        self._latest: tuple[PoolFacts, float] | None = None
        """The last round's facts, and when that round began."""
        self._writing = threading.Lock()
        self._reaper = Reaper()
        self._history = History()
        self._avoided: tuple[str, ...] = ()
        self._calm_at = time.monotonic()
        self._request_children_until = self._unsettled_until = 0.0

    def run(self, stop: threading.Event) -> None:
        """Run rounds until `stop` is set, and for DRAIN_S more while clients move away. Then stop the poolers."""
        pool = self.pool
        ports = (self._settings.port, self._settings.read_port)
        vanished = DeadClients(
            ports, lambda pid: pool.pgpool.terminate([pid], Reason.DEAD_CLIENT, "its client is unreachable")
        )
        logins = PeriodicTask("logins", PASSWORDS_S, self._refresh_passwords)
        logins.start()
        PeriodicTask("certificate", 5.0, self.certificate.check).start()
        PeriodicTask("vanished", 10.0, vanished.check).start()
        PeriodicTask(
            "login_times", login_times.PERIOD_S, lambda: pool.observer.login_times.poll(pool.facts.nodes)
        ).start()
        if pooled := pool.pooled:
            PeriodicTask(
                "watch", 0.0, lambda: pool.woken.set() if pooled.watch() else None, again_s=1.0
            ).start()
            PeriodicTask("peers", 5.0, pooled.find_peers).start()
            PeriodicTask("budget", 1.0, pooled.share_connections).start()
            PeriodicTask(
                "cached_errors", 1.0, lambda: pooled.clear_cached_errors(self.logins.passwords)
            ).start()
            PeriodicTask(
                "pooled_logins",
                IDLE_S,
                lambda: pooled.refresh_scram_keys(self.logins.passwords),
                sooner=self._new_passwords,
                again_s=0.5,
            ).start()
            # Update PgBouncer in its own thread, so that a busy PgBouncer and a busy pgpool do not delay each other's
            # switch to a new primary.
            PeriodicTask("pooled", IDLE_S, self._update_pgbouncer, sooner=self._new_facts).start()
        if self.recycler:
            PeriodicTask("recycling", 1.0, self.recycler.check).start()
        self._passwords_checked.wait(FIRST_PASSWORDS_S)
        self._write()
        self._renewed.clear()
        pool.facts = pool.observer.start()
        self._resize()
        pool.gate.name_primary(pool.facts)
        pool.gate.follow(pool.facts, time.monotonic())
        pool.pgpool.ensure_running(time.monotonic(), self._states())
        pool.observer.probe.start()
        self._rounds(stop)
        log.info("stopping: unready now, pgpool stops in %.0f s", DRAIN_S)
        logins.stop()
        pool.observer.probe.stop()
        drained = threading.Event()
        end = threading.Timer(DRAIN_S, drained.set)
        end.daemon = True
        end.start()
        # Keep running rounds: a node drain may also move the primary while clients are still connected here.
        self._rounds(drained)
        pool.observer.stop()
        self._stop_poolers()

    def _stop_poolers(self) -> None:
        """Stop PgBouncer and pgpool, each once its clients are between transactions or the time is up."""
        pool, deadline = self.pool, time.monotonic() + CLOSE_S
        pool.gate.close_sessions()
        if pool.pooled:
            pool.pooled.stop()
        if not pool.gate.is_quiet_by(deadline, standbys=True):
            log.warning("stopping pgpool, although some of its sessions are in a transaction")
        pool.pgpool.stop()

    def start_move(self) -> list[Route]:
        """Start following the route of a move if the settings have one, and return its HTTP route."""
        pool = self.pool
        if self._settings.move is None or pool.pooled is None:
            return []
        from ha.pgpool.move_route import MoveRoute, RelayProcess

        def primary() -> str | None:
            return truth.address if (truth := pool.facts.truth) else None

        route = MoveRoute(self._settings, pool.pooled, primary, lambda: self.logins.passwords, RelayProcess())
        PeriodicTask("move", 0.5, route.poll).start()
        return [Route("POST", "/move", route.update, self.logins.reads)]

    def _rounds(self, stop: threading.Event) -> None:
        def wake_at_stop() -> None:
            stop.wait()
            self.pool.woken.set()

        threading.Thread(target=wake_at_stop, name="stop", daemon=True).start()
        while True:
            self.pool.woken.clear()
            if stop.is_set():
                return
            began = time.monotonic()
            self.tick(began)
            ended = time.monotonic()
            pause = pause_s(self.pool.facts, ended - self._calm_at)
            self.sleep_until(began + (min(pause, PERIOD_S) if ended < self._unsettled_until else pause))
            # Clients wait for the round after a promotion, so that round skips the minimum pause.
            self.pool.observer.await_promotion(ended + POLL_S - time.monotonic())

    def sleep_until(self, until: float) -> None:
        """Sleep until `until` (monotonic), or until a child process exits, a session closes or the loop is woken."""
        pool = self.pool
        pids = pool.pgpool.pids
        if pool.pooled and pool.pooled.pgbouncer.running:
            pids |= pool.pooled.pgbouncer.pids
        while (left_s := until - time.monotonic()) > 0 and pool.pgpool.running:
            # Request child processes only once pgpool has the right primary. Until then each new one would just wait.
            if pool.facts.agrees and time.monotonic() < self._request_children_until:
                pool.pgpool.request_children()
                left_s = min(left_s, POLL_S)
            if pool.woken.wait(left_s, pool.observer.descriptors, pids):
                self._unsettled_until = time.monotonic() + UNSETTLED_S
                return

    def tick(self, now: float) -> None:
        """Run one round."""
        pool = self.pool
        pool.heart.beat()
        self._reaper.scan(pool.pgpool.pids | (pool.pooled.pgbouncer.pids if pool.pooled else set()))
        if pool.pgpool.ensure_running(now, self._states()):
            pool.observer.reset()
        if self._renewed.is_set():
            self._renewed.clear()
            pool.pgpool.reload()
            pool.observer.probe.reconnect()
        calm = now >= self._unsettled_until
        facts = pool.observer.facts(self._avoided, lambda: pool.pgpool.children, calm=calm)
        self._log_change(facts)
        pool.facts = facts
        pool.gate.name_primary(facts)
        self._latest = facts, now
        self._new_facts.set()
        now = time.monotonic()
        pool.agreed_at = now if facts.agrees else pool.agreed_at
        self._calm_at = self._calm_at if troubled(facts) else now
        self._request_children_until = (
            now + REQUEST_CHILDREN_S if troubled(facts) else self._request_children_until
        )
        pool.since = remember(pool.since, facts, now)
        action = decide(facts, pool.since, self._history, now, self._settings.failpoints)
        if action.do != "nothing":
            self._act(action, facts, now)
        # After the action, so that the logins that wake up do not compete with it for the CPU.
        pool.gate.follow(facts, now)
        if action.do != "nothing" or troubled(facts):
            self._unsettled_until = time.monotonic() + UNSETTLED_S

    def _update_pgbouncer(self) -> None:
        if self.pool.pooled and self._latest:
            self.pool.pooled.follow(*self._latest)

    def _refresh_passwords(self) -> None:
        """Pick up changed passwords. This has its own thread, because it queries instances that may not answer."""
        try:
            if self.logins.refresh(self._write):
                self._new_passwords.set()
                self._renewed.set()
                self.pool.woken.set()
        finally:
            self._passwords_checked.set()

    def _certificate_renewed(self) -> None:
        self._renewed.set()
        self.pool.woken.set()

    def _write(self) -> None:
        with self._writing:
            write(self._settings, self._run, self.logins.passwords, self._avoided, self.logins.verifiers)

    def _resize(self) -> None:
        """Configure the next pgpool with the voting instances that exist, whatever number the settings ask for."""
        self._settings = self._settings.resized(self.pool.facts.present_members)
        self.pool.observer.resize(self._settings)
        self._write()

    def _states(self) -> list[str]:
        return ["up" if self.pool.facts.starts_as_up(m.name) else "down" for m in self._settings.instances]

    def _act(self, action: Action, facts: PoolFacts, now: float) -> None:
        self.pool.last = {
            "at": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()),
            "action": action.do,
            "node": action.node,
            "rule": action.rule,
            "why": action.why,
            "facts": facts.to_json(),
        }
        aim = f"{action.do} {action.node}".strip()
        log.warning("decision %s: %s (rule %d)", aim, action.why, action.rule)
        log.debug("decided on %s", facts)
        self._history = self._history.after(action, now)
        # Create a new Counter, because HTTP threads may be reading the old one.
        self.pool.taken = self.pool.taken + Counter([(action.rule, action.do)])
        try:
            self._do(action, now)
        except PcpError as error:
            log.warning("%s of %s failed: %s", action.do, action.node, error)

    def _do(self, action: Action, now: float) -> None:
        pool = self.pool
        match action.do:
            case "restart" | "resize":
                if action.do == "resize":
                    self._resize()
                pool.since = {}
                pool.observer.reset()
                pool.pgpool.restart(now, self._states())
            case "avoid":
                self._avoided = action.names
                self._write()
                pool.pgpool.reload()
            case "end-pcp":
                pool.pgpool.kill_pcp()
                # Restart the timer for an unanswered control port, so that the new PCP process gets the full timeout.
                pool.since.pop("no view", None)
            case "end-children":
                pool.pgpool.terminate(
                    action.pids, Reason.LOST_INSTANCE, "it waits for an instance that is gone"
                )
            case "detach":
                pool.observer.pcp.detach(action.index)
            case "attach":
                pool.observer.pcp.attach(action.index)

    def _log_change(self, facts: PoolFacts) -> None:
        if (summary := facts.describe()) != self.pool.facts.describe():
            log.info("%s", summary)
            log.debug("seen %s", facts)


def main(settings: Settings, run: Path = RUN) -> int:
    """Run until SIGTERM and return the exit status. Raises SettingsError for a missing secret."""
    agent = Agent(settings, run)
    write(settings, run, agent.logins.passwords)
    settings.failpoints.announce()
    stop = threading.Event()
    on_termination(lambda _signal: stop.set())
    # After a node restart this pod may get an instance's former IP address, so refuse requests meant for instances.
    serve(
        settings.agent_port,
        [*routes(agent.pool, agent.logins.reads, agent.recycler), *agent.start_move()],
        others=[m.host for m in settings.possible],
        context=lambda: agent.certificate.context,
        requires_tls=settings.tls.mode == "require",
    )
    agent.run(stop)
    return 0
