"""One tick of the agent's main loop: observe, decide, act."""

from __future__ import annotations

import logging

from ha.base.logs import FailureLog
from ha.base.timeouts import CANDIDACY_S, TICK_S
from ha.corruption.repair_decision import describe
from ha.decider.action import Action, Elect, Wait, kind_of
from ha.decider.conditions import (
    repair_step,
    unfit_standby_ahead,
    why_not_fetch_wal,
    why_not_switch_over_for_space,
    writes_wait,
)
from ha.decider.decide import decide
from ha.decider.executor import FAILURES, Executor
from ha.decider.observe import Observer, current_state
from ha.decider.requests import Requests
from ha.decider.snapshot import Snapshot
from ha.decider.state import State
from ha.failover.election_timing import PrimaryState
from ha.failover.instance import Instance
from ha.failover.scaling import why_not_one
from ha.postgres.monitoring.status import LogOnce, is_steady, primary_of
from ha.site.site import Site

__all__ = ["Decider"]

log = logging.getLogger("ha.node")


class Decider:
    """Decides and executes one action in each tick. None of its state has to survive a restart."""

    def __init__(self, instance: Instance, site: Site | None = None) -> None:
        self._instance = instance
        self._executor = Executor(instance, site)
        self._failures = FailureLog(log)
        self._observer = Observer(instance, self._executor, site)
        self._last: object = None
        self._shrunk, self._postponed = LogOnce(), LogOnce()
        self.requests = Requests(instance.wake.set)
        self.upgrade = self._executor.upgrade

    @property
    def state(self) -> State:
        """The instance's current state. Any thread may read it."""
        return self._executor.operation or current_state(self._instance)

    @property
    def operation(self) -> State | None:
        """The long operation that is running. Any thread may read it."""
        return self._executor.operation

    @property
    def replaces_data(self) -> bool:
        """Whether the long operation is writing the data directory, while PostgreSQL is down."""
        return self.state.replaces_data or self.upgrade.holds_data

    @property
    def lasting_error(self) -> str:
        """The error of an action that keeps failing; otherwise empty."""
        return self._executor.lasting_error

    @property
    def is_finished(self) -> bool:
        """Whether a terminating agent may stop PostgreSQL and exit."""
        return self._executor.is_finished

    def tick(self) -> float:
        """Take one action, and return the seconds until the next tick. An error is only logged."""
        try:
            action = self._decide_and_act()
        except FAILURES as error:
            self._failures.report("will retry in the next tick", error)
            action = Wait()
        else:
            self._failures.reset()
        if not self._instance.pace.is_calm:
            self._instance.feed.publish()
        last, self._last = self._last, (kind_of(action), self.state)
        if isinstance(action, Wait):
            return self._instance.pace.pause_s(action.within_s if 0 < action.within_s < TICK_S else TICK_S)
        # The next action is often due at once. The same one again has probably had no effect, and must not spin.
        return TICK_S if self._last == last and not self.requests.first() else 0.0

    def _decide_and_act(self) -> Action:
        instance = self._instance
        instance.peers.extend(
            len(instance.wanted().members), instance.voter.record, instance.control.status().lsn
        )
        evidence = self._observer.gather()
        # The vote lock keeps the vote handler and the long operation from changing what the snapshot describes.
        with instance.voter.locked():
            now = self._observer.snapshot(evidence, self.requests.first())
            self._publish(now)
            action = decide(now.state, now)
            reply = self.requests.take() if now.request else None
            if now.request and not reply:
                return Wait()
            if not isinstance(action, Elect):
                self._executor.execute(action, now, reply)
                return action
        # A candidate must be able to vote for another one.
        self._executor.execute(action, now, reply)
        return action

    def _publish(self, now: Snapshot) -> None:
        """Pass on what follows from the snapshot, for the instance's status and for its other threads."""
        instance, control, me = self._instance, self._instance.control, now.me
        if not now.operation:
            instance.cancelled = None
        if now.is_terminating or now.evidence.is_postmaster_paused or not is_steady(me):
            instance.pace.alert()
        instance.pace.failover_until = (
            now.at - now.held_s(writes_wait) + CANDIDACY_S if writes_wait(now) else 0.0
        )
        if now.postgres is State.STOPPED and not (now.state.replaces_data or now.is_held_for_upgrade):
            control.sampler.idle("stopped" if now.local_data.present else "empty", instance.once.last)
        if primary := primary_of({**now.known, me.name: me}):
            control.next_members = primary.resizing_to or primary.started_with
        if now.observation.state is PrimaryState.HEALTHY:
            instance.phases.forget()
        if me.primary_in_epoch is not None and me.confirming >= now.quorum.sync_standbys:
            instance.phases.complete(me.primary_in_epoch)
        if now.scaling.why and now.scaling != instance.scaling:
            log.info("%d voting instances are configured: %s", len(now.wanted.members), now.scaling.why)
        if now.record and len(now.wanted.members) == 1 < now.quorum.members:
            # The scaling plan says this only on a primary, and the last instance of a cluster is none.
            self._shrunk.say(why_not_one(now.quorum.members))
        if postponed := _postponed_remedy(now):
            self._postponed.say(postponed)
        elif now.operation:
            self._postponed.last = ""
        note = describe(step) if (step := repair_step(now)) else ""
        if note and note != control.repair_note:
            log.warning("this instance has corrupt pages; %s", note)
        instance.scaling, control.repair_note = now.scaling, note


def _postponed_remedy(now: Snapshot) -> str:
    """Say why the agent does not take a remedy that an operator would expect; empty if there is none."""
    is_short = now.me.disk_space is not None and now.me.disk_space.is_short
    if now.state is State.PRIMARY and is_short and (why := why_not_switch_over_for_space(now)):
        return f"no switchover, although the volume is short of space: {why}"
    if (
        now.state is State.DETACHED
        and (ahead := unfit_standby_ahead(now))
        and (why := why_not_fetch_wal(now))
    ):
        return f"no WAL is fetched from {ahead}, although it has more: {why}"
    return ""
