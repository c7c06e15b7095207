"""Rejoin a new primary: record its epoch, then stream from it, or plan the pg_rewind, upgrade or clone that this needs.

See failover.md, rules 11 and 12. resync.py runs the plan.
"""

from __future__ import annotations

import logging
import time
from dataclasses import dataclass, replace

from ha.base.logs import failure_level, one_line
from ha.base.process import back_off_s
from ha.base.settings import Settings
from ha.failover.acknowledged_wal import other_copy
from ha.failover.non_voting import lineage_when_following
from ha.failover.server_control import ServerControl
from ha.postgres.cloning.clone import (
    Abandoned,
)
from ha.postgres.data_directory import Volume
from ha.postgres.data_removal import NoKnownCopy
from ha.postgres.monitoring.status import Answers, LogOnce, NodeStatus
from ha.postgres.wal.wal_end import ends_in_later_segment, partial_record
from ha.quorum.follow_or_elect import follow
from ha.quorum.record import Epoch, Memory, Record, Term
from ha.quorum.timeline import RejoinMethod, extends_history, rejoin_method
from ha.quorum.vote import Bound, Facts
from ha.quorum.vote_record import Voter

__all__ = ["Plan", "Rejoin", "Retries", "choose_rejoin_method"]

log = logging.getLogger("ha.node")
PAUSE_S, PAUSE_MAX_S = 1.0, 600.0
RETRY_FACTOR, SHORT_RETRY_S = 10.0, 30.0
"""A retry delay is at most RETRY_FACTOR times the failed attempt's duration, because only long copies burden the
primary. Delays up to SHORT_RETRY_S are always allowed."""


@dataclass(frozen=True)
class Plan:
    """A pending rewind or clone: from which primary, and how. The vote record already follows that primary's epoch."""

    primary: str
    epoch: Epoch
    history: tuple[Term, ...]
    way: RejoinMethod
    system_id: str | None = None
    no_copy: NoKnownCopy | None = None
    """Set if that primary may lack acknowledged writes of the local data, which is then set aside."""


class Retries:
    """Exponential back-off for failed rewinds and clones. A new primary resets it."""

    def __init__(self) -> None:
        self._epoch: Epoch | None = None
        self.failures, self._next = 0, 0.0

    def blocked(self, now: float) -> Epoch | None:
        """Return the epoch with whose primary no attempt is due yet, if any."""
        return self._epoch if now < self._next else None

    def failed(self, epoch: Epoch, now: float, took_s: float) -> float:
        """Count a failure that took `took_s`, and return the seconds until the next attempt."""
        self.failures = self.failures + 1 if epoch == self._epoch else 1
        pause = min(
            back_off_s(self.failures, PAUSE_S, PAUSE_MAX_S), max(SHORT_RETRY_S, RETRY_FACTOR * took_s)
        )
        self._epoch, self._next = epoch, now + pause
        return pause

    def succeeded(self) -> None:
        """Reset the back-off."""
        self._epoch, self.failures, self._next = None, 0, 0.0


def choose_rejoin_method(
    memory: Memory, facts: Facts, primary: NodeStatus, *, lacks_wal: bool = False, major: int = 0
) -> RejoinMethod | None:
    """Return how the local data, of the major version `major`, can follow `primary`; None if that is not yet known.

    Data with the same epoch history streams however little it has replayed: it may need the primary's WAL to become
    consistent, as after a rewind. lacks_wal: PostgreSQL waits for WAL and accepts no queries, so its position is
    unknown and it will never become consistent.
    """
    if not isinstance(primary.vote_record, Record) or not isinstance(memory, Record):
        return None
    if not facts.has_complete_data:
        return RejoinMethod.CLONE
    if major and primary.major and major != primary.major:
        # Data of another major version can neither stream nor be rewound.
        if (
            major > primary.major
            or lacks_wal
            or not extends_history(memory.history, primary.vote_record.history)
        ):
            return RejoinMethod.CLONE
        return None if facts.wal_end is None else RejoinMethod.LINK
    if memory.history == primary.vote_record.history:
        return RejoinMethod.STREAM
    if facts.wal_end is not None:
        return rejoin_method(memory.history, facts.wal_end, primary.vote_record.history)
    return RejoinMethod.CLONE if lacks_wal else None


class Rejoin:
    """Follows a primary, or plans the rewind or clone that this needs. The caller holds the vote lock."""

    def __init__(
        self, settings: Settings, voter: Voter, control: ServerControl, volume: Volume, once: LogOnce
    ) -> None:
        self._settings = settings
        self._voter = voter
        self._control = control
        self._volume = volume
        self._once = once
        self._retries = Retries()
        self.planned: Plan | None = None
        """The rewind or clone to run once PostgreSQL is down and the vote lock is free."""
        self._planned_at = 0.0

    def follow(self, ordinal: int, answers: Answers, facts: Facts, *, lacks_wal: bool = False) -> bool:
        """Follow that instance, or plan a rewind or clone from it. Return False if neither is possible yet."""
        member = self._settings.member_at(ordinal)
        primary = answers[member.name]
        if primary is None or primary.primary_in_epoch is None or not isinstance(primary.vote_record, Record):
            return False
        if self._control.upstream.in_agent:
            # The end of the local WAL is known only when nothing more can arrive from the former primary.
            self._control.detach()
            return False
        way = choose_rejoin_method(
            self._voter.record, facts, primary, lacks_wal=lacks_wal, major=self._control.major
        )
        if way is None and facts.receiving and self._control.upstream.backlog.is_lasting:
            self._control.detach()
        if way is None or (way is not RejoinMethod.STREAM and primary.primary_in_epoch == self.blocked_epoch):
            return False
        history = primary.vote_record.history
        if way is RejoinMethod.STREAM and self._needs_missing_segment(history[-1].after):
            why = f"its WAL ends in a partial record that {member.name} never had"
            self._control.drop_partial_record(history[-1].after, why)
            return False
        if (
            way is RejoinMethod.STREAM
            and not self._contains_own_history(history)
            and self._control.stop_if_timeline_unreached()
        ):
            return False
        bound = follow(
            self._voter.record,
            primary.primary_in_epoch,
            history if way is RejoinMethod.STREAM else None,
            primary.vote_record.sizes,
        )
        if not isinstance(bound, Bound):
            self._once.say(bound)
            return False
        log.info(
            "decision follow %s, primary of epoch %s: %s", member.name, primary.primary_in_epoch, way.name
        )
        self._settings.failpoints.hold("hold-before-follow", self._control.beat)
        lineage = lineage_when_following(self._settings.self_member, bound.record, primary.vote_record, way)
        self._voter.persist(replace(bound.record, lineage=lineage, unlocked=primary.vote_record.unlocked))
        if way is RejoinMethod.STREAM:
            self._control.sampler.remark = ""
            self._control.upstream.connect(member, primary.primary_in_epoch)
        else:
            self.plan(primary, way)
        return True

    def _contains_own_history(self, history: tuple[Term, ...]) -> bool:
        """Return whether `history` contains every epoch that this instance has followed, and so their timelines."""
        memory = self._voter.record
        return isinstance(memory, Record) and extends_history(memory.history, history)

    def _needs_missing_segment(self, fork: int) -> bool:
        """Return whether a partial record at `fork` would make PostgreSQL request a segment that no primary has yet."""
        pgdata = self._settings.volume / "pgdata"
        return any(ends_in_later_segment(pgdata, file, fork) for file in partial_record(pgdata, fork))

    @property
    def blocked_epoch(self) -> Epoch | None:
        """The epoch of a primary from which a rewind or clone has failed too recently to try again."""
        return self._retries.blocked(time.monotonic())

    def plan(self, primary: NodeStatus, way: RejoinMethod) -> None:
        """Stop PostgreSQL, and plan a rewind or clone from `primary`, whose epoch the vote record already follows."""
        assert primary.primary_in_epoch is not None
        assert isinstance(primary.vote_record, Record)
        self._control.stop(f"{way.name.lower()} from {primary.name}")
        copy = other_copy(primary, self._voter.record, self._volume)
        no_copy = copy if isinstance(copy, NoKnownCopy) else None
        # A rewind overwrites the diverged data, and an upgrade shares the files.
        way = RejoinMethod.CLONE if no_copy else way
        self.planned = Plan(
            primary.name,
            primary.primary_in_epoch,
            primary.vote_record.history,
            way,
            primary.system_id,
            no_copy,
        )
        self._planned_at = time.monotonic()

    def done(self, plan: Plan, error: Exception | None = None) -> None:
        """Record that the plan succeeded, or failed with `error`.

        The instance's status shows a failure until a later attempt finishes.
        """
        self.planned = None
        self._control.sampler.remark = ""
        if error is None:
            self._retries.succeeded()
        elif isinstance(error, Abandoned):
            log.info("abandoned the %s from %s: %s", plan.way.name.lower(), plan.primary, error)
        else:
            now, why = time.monotonic(), one_line(error)
            pause = self._retries.failed(plan.epoch, now, now - self._planned_at)
            level = failure_level(self._retries.failures)
            log.log(level, "the clone from %s failed, retrying in %.0f s: %s", plan.primary, pause, why)
            self._control.sampler.remark = f"its last clone failed: {why}"
