"""Everything that the decider knows at one tick, including how long conditions have held and how actions ended."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property

from ha.base.settings import Settings
from ha.decider.requests import Request
from ha.decider.state import State
from ha.failover.election_timing import PrimaryObservation
from ha.failover.scaling import Plan
from ha.postgres.data_directory import LocalData
from ha.postgres.monitoring.login_check import Logins
from ha.postgres.monitoring.status import Answers, NodeStatus, observed_seconds, peers_of, primary_of
from ha.quorum.record import Epoch, Quorum, Record
from ha.quorum.vote import Peer
from ha.site.decide import View

__all__ = ["Attempt", "Condition", "Evidence", "Exits", "Snapshot", "timed", "with_durations"]


@dataclass(frozen=True)
class Evidence:
    """The facts that need /proc, the disk or another server. Each is read only when a rule may need it."""

    has_walreceiver: bool = False
    awaits_wal: bool = False
    """PostgreSQL rejects connections, and its startup process sleeps."""
    replay_waits_for_disk: bool = False
    has_quick_disk: bool = False
    has_lower_limits: bool = False
    """The primary runs with more connections, locks or workers than this standby."""
    is_postmaster_paused: bool = False
    next_segment: int | None = None
    """The WAL segment that this standby waits for."""
    oldest_segment: int | None = None
    """The followed primary's oldest WAL segment."""
    primary_members: int = 0
    """The primary's number of voting instances, for an instance without a vote record."""
    repair_attempts: int = 0


@dataclass(frozen=True)
class Exits:
    """PostgreSQL's recent unexpected exits.

    failed_starts: consecutive exits right after a start. was_recloned: a clone has not cured them.
    """

    failed_starts: int = 0
    was_recloned: bool = False
    was_disk_full: bool = False
    start_at: float = -math.inf


@dataclass(frozen=True)
class Attempt:
    """When an action last ended, and how many times in a row it has failed, the first time at `failing_since`.

    jitter: a random number from 0 to 1, for a delay that must differ between instances.
    """

    at: float = -math.inf
    failures: int = 0
    failing_since: float = math.inf
    jitter: float = 0.0


NEVER_TRIED = Attempt()
Condition = Callable[["Snapshot"], object]
_TIMED: list[Condition] = []


@dataclass(frozen=True)
class Snapshot:
    """The input of one decision. Times are monotonic seconds."""

    at: float
    settings: Settings
    wanted: Settings
    """The settings with the most recently applied numbers of instances."""
    quorum: Quorum
    postgres: State
    operation: State | None
    """The long operation that is running."""
    request: Request | None
    me: NodeStatus
    voters: Answers
    """The other instances that vote now."""
    known: Answers
    """The other instances that vote, or may vote under some vote record (failover.md, rule 20)."""
    everyone: Answers
    """All other instances, read replicas included."""
    observation: PrimaryObservation
    evidence: Evidence
    logins: Logins
    scaling: Plan
    exits: Exits
    attempts: Mapping[object, Attempt]
    other_election_s: float
    """For how much longer another instance's open election delays this one's."""
    resync_blocked: Epoch | None
    """The epoch of a primary from which a rewind or clone has failed too recently to try again."""
    received: tuple[Epoch, int]
    """The highest epoch and LSN that this standby has received since it started."""
    streamed: Epoch | None
    """The last epoch in which this instance has streamed as a standby."""
    acknowledged: Epoch | None
    """The last epoch in which enough standbys have acknowledged to this instance as primary."""
    is_terminating: bool
    has_exited: bool
    local_data: LocalData
    is_resync_planned: bool
    is_held_for_restore: bool
    is_cancelled: bool
    """The long operation has been asked to end."""
    is_held_for_upgrade: bool
    """The upgrade has stopped PostgreSQL, and works on its data."""
    upgraded_in: Epoch | None
    """While upgraded data awaits its election: the epoch in which this instance was primary."""
    is_resuming: bool
    is_silent: bool
    """PostgreSQL runs, and neither answers queries nor reports that it is recovering."""
    admits_clients: bool
    has_outdated_login: bool
    receives_in_agent: bool
    is_held_for_reindex: bool = False
    """The upgrade wants clients to wait until it has rebuilt the indexes."""
    site: View | None = None
    """None without the setting `site`."""
    unreached: frozenset[str] = frozenset()
    """The instances that this primary's packets do not reach, although their statuses may still arrive."""
    durations: Mapping[Condition, tuple[object, float]] = field(default_factory=dict)

    @property
    def state(self) -> State:
        """The state that the instance reports."""
        return self.operation or self.postgres

    @property
    def is_primary(self) -> bool:
        """Whether PostgreSQL accepts writes, whether or not the other instances know of it yet."""
        return self.postgres in (State.PROMOTING, State.PRIMARY)

    @property
    def is_standby(self) -> bool:
        """Whether PostgreSQL was started as a standby and has not been promoted."""
        return self.postgres in (State.DETACHED, State.FOLLOWING, State.CANDIDATE)

    @property
    def may_admit(self) -> bool:
        """Whether clients are still shut out, and no other site has taken over."""
        return not self.admits_clients and not (self.site and self.site.record.is_deposed)

    @property
    def record(self) -> Record | None:
        """The vote record, or None if it is lost."""
        return self.me.vote_record if isinstance(self.me.vote_record, Record) else None

    @cached_property
    def followed(self) -> NodeStatus | None:
        """The newest primary, if this standby follows it."""
        primary = primary_of(self.known)
        return primary if primary and primary.primary_in_epoch == self.me.following else None

    def peers(self, answers: Answers) -> list[Peer]:
        """Return the instances that have answered, as input for the rules of the vote."""
        return peers_of(self.settings, answers)

    def held_s(self, condition: Condition) -> float:
        """Return for how long a `timed` condition has held without a change."""
        return self.durations[condition][1]

    def last(self, kind: object) -> Attempt:
        """Return how the last action of that kind ended. A switchover's kind is its cause."""
        return self.attempts.get(kind, NEVER_TRIED)

    def ago_s(self, kind: object) -> float:
        """Return how long ago the last action of that kind ended."""
        return self.at - self.last(kind).at


def timed[Timed: Condition](condition: Timed) -> Timed:
    """Have every snapshot measure for how long this function has returned the same true value.

    The function may use the duration of a condition that was defined before it.
    """
    _TIMED.append(condition)
    return condition


def with_durations(now: Snapshot, before: Snapshot | None) -> Snapshot:
    """Return the snapshot with the duration of each timed condition. A pause of this process does not count."""
    durations: dict[Condition, tuple[object, float]] = {}
    now = replace(now, durations=durations)
    passed_s = observed_seconds(before.at, now.at) if before else 0.0
    for condition in _TIMED:
        value = condition(now)
        former, held_s = before.durations[condition] if before else (None, 0.0)
        durations[condition] = (value, held_s + passed_s if value and value == former else 0.0)
    return now
