"""Repair this instance's corrupt pages with a switchover and a reclone (ha/corruption/repair_decision.py)."""

from __future__ import annotations

import logging
import time

from ha.corruption.repair_attempts import RepairAttempts
from ha.corruption.repair_decision import Reclone, RepairStep, SwitchOver, Verify, Wait, decide_repair
from ha.failover.instance import Instance
from ha.failover.peers import FRESH_S, TIMEOUT_S
from ha.postgres.monitoring.status import Answers, ConditionTimer, NodeStatus, primary_of
from ha.quorum.timeline import RejoinMethod

__all__ = ["Repair"]

log = logging.getLogger("ha.repair")
SETTLE_S = 2 * FRESH_S + 0.5
"""How long a reclone must have been due before it starts. Another standby may have begun its own before it saw this
one's damage, and each of the two statuses can be FRESH_S old."""
VERIFY_EVERY_S = 10.0
SWITCHOVER_EVERY_S = 60.0
"""The delay between switchover attempts, because each may briefly stop PostgreSQL."""


class Repair:
    """Carries out the repair decisions. It runs as a periodic task, because a switchover blocks its thread."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._attempts = RepairAttempts(instance.settings.volume)
        self._found_at: float | None = None
        self._reclone_due = ConditionTimer()
        self._verify_at, self._switch_at = 0.0, 0.0

    def run_once(self) -> None:
        """Take the next step, if there are corrupt pages. Raises CommandFailed, psycopg2.Error and OSError."""
        instance = self._instance
        if not instance.checksum_scan.corrupt or instance.ending.is_set():
            self._found_at, instance.actions.repair_note = None, ""
            self._reclone_due.update(False)
            return
        if self._found_at is None:
            self._found_at = time.monotonic()
        me, answers = instance.status(), instance.peers.all_statuses()
        voters = [peer.name for peer in instance.voter.peers]
        attempts = self._attempts.count(me.role, time.time())
        step = decide_repair(me, answers, voters, time.monotonic() - self._found_at, attempts)
        self._report(step if me.role in ("primary", "standby") else Wait(""))
        is_settled = self._reclone_due.update(isinstance(step, Reclone)) >= SETTLE_S
        match step:
            case Verify(names):
                self._request_verification(names)
            case SwitchOver(to):
                self._switch_over(me, to)
            case Reclone() if is_settled:
                self._reclone(me, answers)

    def _report(self, step: RepairStep) -> None:
        match step:
            case Wait(why):
                note = why
            case Verify(names):
                note = f"the repair waits for the checksum scan of {' or '.join(names)}"
            case SwitchOver(to):
                note = f"the repair begins with a switchover to {to}"
            case Reclone():
                note = "it will be recloned"
        if note and note != self._instance.actions.repair_note:
            log.warning("this instance has corrupt pages; %s", note)
        self._instance.actions.repair_note = note

    def _request_verification(self, names: tuple[str, ...]) -> None:
        if time.monotonic() >= self._verify_at:
            self._verify_at = time.monotonic() + VERIFY_EVERY_S
            for name in names:
                self._instance.peers.post(self._instance.settings.member(name), "verify", {}, TIMEOUT_S)

    def _switch_over(self, me: NodeStatus, to: str) -> None:
        if time.monotonic() < self._switch_at:
            return
        self._switch_at = time.monotonic() + SWITCHOVER_EVERY_S
        self._attempts.add(me.role, time.time())
        log.warning("decision hand over to %s: corrupt pages in %s", to, ", ".join(me.corrupt))
        try:
            outcome = self._instance.switchover.run(to)
        finally:
            self._instance.wake.set()
        log.info("switchover because of corrupt pages: %s", outcome.why)
        if outcome.epoch is not None:
            self._switch_at = 0.0

    def _reclone(self, me: NodeStatus, answers: Answers) -> None:
        instance, primary = self._instance, primary_of(answers)
        with instance.voter.locked():
            if primary is None or primary.leads != instance.voter.following:
                return
            if not instance.actions.standby or not instance.rejoin.is_due(primary):
                return
            self._attempts.add(me.role, time.time())
            log.warning("decision clone: corrupt pages in %s", ", ".join(me.corrupt))
            instance.rejoin.plan(primary, RejoinMethod.CLONE)
        self._reclone_due.update(False)
        instance.wake.set()
