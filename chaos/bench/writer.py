"""The benchmark's client. Every run imports this module in a new process, so it must not import the targets."""

from __future__ import annotations

from dataclasses import replace

from chaos.clients.ledger import Ledger
from chaos.clients.postgres import Session
from chaos.events import Attempt
from chaos.observers.recorder import DEADLINE


class SteadyWriter(Ledger):
    """A writer that keeps its rate during an outage.

    The load generator slows a workload down to one attempt a second after repeated timeouts. That would add up to a
    second to the downtime of the slower platform.
    """

    async def _attempt(self, value: str, session: Session) -> Attempt:
        attempt = await super()._attempt(value, session)
        return replace(attempt, error="timed out") if attempt.error == DEADLINE else attempt
