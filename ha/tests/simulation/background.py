"""The agent's background tasks that bear on failover, and a decider that reports its changes of state."""

from __future__ import annotations

from typing import Any

from ha.base.periodic import PeriodicTask
from ha.decider.loop import Decider
from ha.decider.state import TRANSITIONS, State
from ha.failover.instance import Instance
from ha.node.background_tasks import BackgroundTasks
from ha.tests.simulation.fakes import Inert
from ha.tests.simulation.network import here
from ha.tests.simulation.scheduler import Scheduler


class Idle(Inert):
    """Replaces a part that has a periodic task, which then sleeps for an hour."""

    def run_once(self) -> float:
        """Return the pause."""
        return 3600.0

    beat = run_once


class FailoverTasks(BackgroundTasks):
    """Runs the real failure detection and rollout order, without the housekeeping."""

    def create(self) -> list[Any]:
        """Return the tasks."""
        instance, owned = self._instance, self._owns_volume
        return [
            *self._failure_detection(),
            PeriodicTask("room", 1.0, instance.control.sampler.measure_free_space),
            PeriodicTask("presence", 1.0, lambda: min(1.0, self._report_to_kubernetes()), after=owned),
            self._chore("acknowledged", self._note_acknowledged, after=owned),
            PeriodicTask("declared", 5.0, instance.declared.refresh, after=owned),
        ]


class WatchedDecider(Decider):
    """Traces every state that another thread could see, and counts the transitions."""

    def __init__(self, instance: Instance, site: None) -> None:
        super().__init__(instance, site)
        self._node, self._seen = here(), State.STOPPED
        self._node.agent.watch = self._watch

    def _watch(self) -> None:
        before, state = self._seen, self.state
        if state is not before:
            self._seen, change = state, f"{before.value} -> {state.value}"
            self._node.state = state
            Scheduler.active.note(self._node.name, f"state: {change}")
            self._node.cluster.counts[change] += 1
            if state is not State.STOPPED and state not in TRANSITIONS[before]:
                self._node.cluster.unknown_transitions.append(change)
