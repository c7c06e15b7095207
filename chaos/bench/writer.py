"""The benchmark's client. Every run imports this module in a new process, so it must not import the targets."""

from __future__ import annotations

from dataclasses import replace

from kube_flask.chaos.clients.generator import Task
from kube_flask.chaos.clients.ledger import Ledger
from kube_flask.chaos.clients.postgres import Session, execute
from kube_flask.chaos.events import Attempt
from kube_flask.chaos.observers.recorder import DEADLINE, INSERT


class SteadyWriter(Ledger):
    """A writer that keeps its rate during an outage, and neither cancels nor retries.

    The load generator slows a workload down to one attempt a second after repeated timeouts. That would add up to a
    second to the downtime of the slower platform.

    A plain PostgreSQL, as Patroni runs it, reports a cancelled commit as stored before a standby has it. That would end
    a measured downtime early or fail the run, and retries would add load to the slower platform.
    """

    _execute = staticmethod(execute)

    def _statement(self, value: str) -> tuple[str, ...]:
        return INSERT, value

    async def _attempt(self, value: str, session: Session) -> Attempt:
        attempt = await super()._attempt(value, session)
        return replace(attempt, error="timed out") if attempt.error == DEADLINE else attempt

    def follow_up(self, task: Task, attempt: Attempt) -> None:
        """Never retry."""
