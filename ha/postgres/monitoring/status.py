"""Define the status that instances report to each other, and measure for how long a condition has held."""

from __future__ import annotations

import logging
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from ha.base.settings import Settings
from ha.postgres.limits.disk_space import DiskSpace
from ha.postgres.wal.wal_names import parse_lsn, show_lsn
from ha.quorum.record import (
    GENESIS,
    NEVER,
    UNREAD,
    Epoch,
    Lost,
    Memory,
    Record,
    memory_from_json,
    memory_to_json,
)
from ha.quorum.record import Position as VotePosition
from ha.quorum.timeline import lacks_initial_data, position
from ha.quorum.vote import Peer
from ha.status.model import CLOSED

__all__ = [
    "CLOSED",
    "HUNG_LOGIN_S",
    "QUICK_LOGIN_S",
    "ROLES",
    "Answers",
    "ConditionTimer",
    "Gone",
    "LogOnce",
    "NodeStatus",
    "Position",
    "Replica",
    "as_peer",
    "brief",
    "epochs_seen",
    "is_confirmed",
    "is_steady",
    "observed_seconds",
    "peers_of",
    "primary_of",
    "standbys_needed",
    "witnesses",
]

log = logging.getLogger("ha.node")
QUICK_LOGIN_S = 2.0
"""A standby whose logins take longer is the last choice for a promotion, and for new readers."""
HUNG_LOGIN_S = 10.0
"""A login that takes this long hangs. A lock that blocks all instances has shown on the primary by then."""
ROLES = ("empty", "starting", "stopped", "standby", "primary")
JSON_KEYS = {
    "has_replayed_all_wal": "settled",
    "vote_record": "memory",
    "primary_in_epoch": "leads",
    "has_complete_data": "whole",
    "progressing_epoch": "assured",
}
"""The fields of NodeStatus that have another key in GET /status. Other releases read and write these keys."""


class Position(NamedTuple):
    """An instance's timeline and LSN, for display and logs. Elections compare epochs instead."""

    timeline: int
    lsn: int

    def __str__(self) -> str:
        return f"{self.timeline}@{show_lsn(self.lsn)}"


@dataclass(frozen=True)
class Replica:
    """A standby as its primary sees it; lag in bytes of WAL not yet replayed there."""

    name: str
    state: str
    sync_state: str
    lag_bytes: int


@dataclass(frozen=True)
class NodeStatus:
    """The status that one instance reports about itself.

    Attributes:
        role: `empty` (no data), `starting` (PostgreSQL does not answer yet), `stopped`, `standby` or `primary`.
        has_replayed_all_wal: `lsn` may be compared. False while a clone or rewind is unfinished.
        received: the LSN up to which a standby has received WAL since it was started.
        paused: WAL replay is paused.
        streaming: a walreceiver is connected, so this instance may acknowledge commits of its upstream.
        following: the epoch for which its upstream is configured.
        has_complete_data: no clone or rewind is unfinished.
        confirming: the number of standbys that acknowledge this primary's commits.
        handing_over: a switchover away from this instance is under way.
        progressing_epoch: the followed primary's epoch, if that primary has just reported replication progress.
        free_bytes: the volume's free space; None, like `size_bytes`, if it is unknown.
        limits: the parameter values that a standby must not have lower than its primary, always in the same order.
        archived: the segment up to which the archive is complete.
        started_with: the number of voting instances in synchronous_standby_names.
        resizing_to: the number of voting instances after the next switchover.
        advancing: the number of standbys whose replication makes progress, however slowly.
        damage: why this instance cannot open its databases; empty if it can.
        promotion_error: why its last promotion failed, while it leaves the elections to the others for that reason.
        login_s: how long a new login takes.
        corrupt: the display names of the first few relations that have a page with a confirmed checksum failure.
        suspect: the databases with a checksum failure whose relation the scan is still searching for.
        verified_ago_s: how long ago the last complete checksum scan began, if it found no damage and none has been
            found since. None without such a scan of the present data directory.
        major: the major version of the data.
        majors: the major versions that the image can run.
        upgrading: this instance was primary, and is down for a major upgrade.
        reaches: whether each pooler and demo application pod answers this instance, by address.
        site: what ha/site reports; empty without the setting `site`.
        installation: the installation's identity (ha/backup/identity/).

    """

    name: str
    role: str
    timeline: int = 0
    lsn: int = 0
    has_replayed_all_wal: bool = False
    received: int = 0
    paused: bool = False
    streaming: bool = False
    receiving_from: str | None = None
    sync_state: str | None = None
    lag_bytes: int | None = None
    system_id: str | None = None
    note: str = ""
    vote_record: Memory = UNREAD
    primary_in_epoch: Epoch | None = None
    following: Epoch | None = None
    has_complete_data: bool = True
    confirming: int = 0
    handing_over: bool = False
    progressing_epoch: Epoch | None = None
    free_bytes: int | None = None
    size_bytes: int | None = None
    limits: tuple[int, ...] = ()
    archived: str = ""
    started_with: int = 0
    resizing_to: int = 0
    advancing: int = 0
    damage: str = ""
    promotion_error: str = ""
    login_s: float = 0.0
    corrupt: tuple[str, ...] = ()
    suspect: tuple[str, ...] = ()
    verified_ago_s: float | None = None
    major: int = 0
    majors: tuple[int, ...] = ()
    upgrading: bool = False
    reaches: Mapping[str, bool] = field(default_factory=dict, hash=False)
    site: Mapping[str, Any] = field(default_factory=dict, hash=False)
    installation: Mapping[str, Any] = field(default_factory=dict, hash=False)
    replicas: tuple[Replica, ...] = field(default=())

    @property
    def position(self) -> Position:
        """The timeline and LSN. Compare them only between instances that have replayed all their WAL."""
        return Position(self.timeline, self.lsn)

    @property
    def disk_space(self) -> DiskSpace | None:
        """The free space and size of the instance's volume; None if it does not report them."""
        return (
            None
            if self.free_bytes is None or not self.size_bytes
            else DiskSpace(self.free_bytes, self.size_bytes)
        )

    @property
    def has_lost_record(self) -> bool:
        """Whether the agent has looked for its vote record, and found none that it can use."""
        return isinstance(self.vote_record, Lost) and self.vote_record != UNREAD

    @property
    def can_vote(self) -> bool:
        """Whether this instance has complete data and a vote record, as far as its agent knows."""
        return self.has_complete_data and not self.has_lost_record

    @property
    def lacks_initial_data(self) -> bool:
        """Whether this standby has yet to reach the WAL of the first primary."""
        return isinstance(self.vote_record, Record) and lacks_initial_data(
            self.vote_record, self.lsn, self.timeline
        )

    @property
    def why_unfit(self) -> str:
        """Why this instance starts no election, however much WAL it has; empty if it may."""
        if self.damage:
            return "it cannot open its databases"
        if self.disk_space and not self.disk_space.can_lead:
            return "its volume is too full for a promotion"
        if self.lacks_initial_data:
            return "its copy may lack writes of the former site, which the first primary has"
        return self.promotion_error and f"its promotion failed: {self.promotion_error}"

    @property
    def has_slow_logins(self) -> bool:
        """Whether new logins are slow or hang. A promotion needs several, and so do the clients after it."""
        return self.login_s >= QUICK_LOGIN_S

    @property
    def login_rank(self) -> int:
        """0 if new logins are quick, 1 if they are slow, and 2 if they hang."""
        return self.has_slow_logins + (self.login_s >= HUNG_LOGIN_S)

    @property
    def follows_archive(self) -> bool:
        """Whether this instance belongs to a standby site, and works as it should."""
        return bool(self.site.get("is_idle"))

    @property
    def in_recovery(self) -> bool:
        """Whether PostgreSQL runs as a standby."""
        return self.role == "standby"

    def to_json(self) -> dict[str, Any]:
        """Return the body of GET /status."""
        # This runs for every poll, and asdict would copy each value deeply first.
        raw = {JSON_KEYS.get(name, name): getattr(self, name) for name in self.__dataclass_fields__}
        raw["replicas"] = [vars(replica) for replica in self.replicas]
        raw |= {"memory": memory_to_json(self.vote_record), "lsn": show_lsn(self.lsn)}
        return {**raw, "in_recovery": self.in_recovery}

    @classmethod
    def from_json(cls, raw: Any) -> NodeStatus:
        """Parse a peer's response to GET /status. Raises ValueError if it is malformed."""
        try:
            if raw["role"] not in ROLES:
                raise ValueError(f"unknown role {raw['role']!r}")
            keys = {name: JSON_KEYS.get(name, name) for name in cls.__dataclass_fields__}
            known = {name: raw[key] for name, key in keys.items() if key in raw}
            known["lsn"] = parse_lsn(raw["lsn"])
            known["vote_record"] = memory_from_json(raw["memory"])
            for name in ("primary_in_epoch", "following", "progressing_epoch"):
                known[name] = None if (epoch := raw[keys[name]]) is None else Epoch(epoch)
            for name in ("limits", "corrupt", "suspect", "majors"):
                known[name] = tuple(raw.get(name, ()))
            known["reaches"] = dict(raw.get("reaches", {}))
            known["replicas"] = tuple(Replica(**replica) for replica in raw.get("replicas", ()))
            return cls(**known)
        except (KeyError, TypeError, AttributeError) as error:
            raise ValueError(f"not a node status: {error}") from error


def as_peer(status: NodeStatus, ordinal: int) -> Peer:
    """Convert another instance's status into the input of the election logic."""
    memory, where = status.vote_record, VotePosition(NEVER, 0)
    replayed = status.role == "standby" and status.has_replayed_all_wal
    if replayed and isinstance(memory, Record):
        where = position(memory, status.lsn)
    return Peer(
        ordinal,
        status.vote_record,
        primary_in_epoch=status.primary_in_epoch if status.role == "primary" else None,
        position=where,
        has_complete_data=status.has_complete_data,
        replayed=replayed,
        receiving=status.streaming,
        confirming=status.confirming,
        lsn=status.lsn,
        why_unfit=status.why_unfit,
    )


@dataclass(frozen=True)
class Gone:
    """Means that an instance's agent refused the connection: its address is reachable, but no agent runs there."""


Answers = Mapping[str, NodeStatus | None]
"""The latest status of every other instance by name; None if it did not answer."""
MAX_POLL_GAP_S = 1.5
"""The most time that ConditionTimer counts between two polls. It exceeds a request's timeout plus the poll interval."""


class ConditionTimer:
    """Measures for how many seconds a condition has held without interruption, as observed by this process.

    At most MAX_POLL_GAP_S counts between two polls, so that a pause of this process is not mistaken for an outage of
    the other instances.
    """

    def __init__(self) -> None:
        self._polled_at: float | None = None
        self._held = 0.0

    def update(self, holds: bool) -> float:
        """Note whether the condition holds now, and return the seconds since it began."""
        now = time.monotonic()
        self._held = (
            self._held + observed_seconds(self._polled_at, now)
            if holds and self._polled_at is not None
            else 0.0
        )
        self._polled_at = now if holds else None
        return self._held


def observed_seconds(since: float, now: float) -> float:
    """Return how much of the time between two polls counts as observed."""
    return min(now - since, MAX_POLL_GAP_S)


class LogOnce:
    """Logs a message once, as long as it stays the same."""

    def __init__(self, logger: logging.Logger = log) -> None:
        self.last, self._log = "", logger

    def say(self, what: str) -> None:
        """Log the message, unless it equals the previous one."""
        if what != self.last:
            self._log.info("%s", what)
            self.last = what


def peers_of(settings: Settings, answers: Answers) -> list[Peer]:
    """Return the instances that answered, as input for the election logic."""
    return [as_peer(answer, settings.member(name).ordinal) for name, answer in answers.items() if answer]


def primary_of(answers: Answers) -> NodeStatus | None:
    """Return the status of the primary with the highest epoch, or None."""
    leaders = [answer for answer in answers.values() if answer and answer.primary_in_epoch is not None]
    return max(leaders, key=lambda answer: answer.primary_in_epoch or 0, default=None)


def witnesses(record: Record, answers: Answers) -> int:
    """Return how many of the instances that answered would know of a newer primary than that of `record`.

    One without a vote record would not. Before the first election it counts all the same, because it is new. So it does
    after `ha unlock`, with which the operator has given up what the others knew.
    """
    is_exempt = record.promise == GENESIS.leading or record.is_forced
    return sum(one is not None and (is_exempt or not one.has_lost_record) for one in answers.values())


def standbys_needed(primary: NodeStatus) -> int:
    """Return how many standbys must acknowledge a primary's commits."""
    return primary.started_with // 2


def is_confirmed(primary: NodeStatus) -> bool:
    """Return whether enough standbys acknowledge a primary's commits."""
    return primary.confirming >= standbys_needed(primary)


def is_steady(status: NodeStatus) -> bool:
    """Return whether an instance is a working primary or a streaming standby, with no election or switchover ahead."""
    if not isinstance(status.vote_record, Record) or status.vote_record.holds or status.damage:
        return status.follows_archive
    if status.role == "primary":
        return (
            status.primary_in_epoch is not None
            and is_confirmed(status)
            and not (status.handing_over or status.resizing_to)
        )
    return status.role == "standby" and status.streaming and status.following is not None


def epochs_seen(answers: Answers) -> tuple[Epoch, ...]:
    """Return the highest epoch known to each instance. A candidate must choose a higher one than all of them."""
    return tuple(a.vote_record.highest for a in answers.values() if a and isinstance(a.vote_record, Record))


def brief(answers: Answers) -> str:
    """Return the answers as one line for the log."""
    return ", ".join(f"{name} {_one(answer)}" for name, answer in answers.items())


def _one(answer: NodeStatus | None) -> str:
    if answer is None:
        return "does not respond"
    return (
        f"is {answer.role}"
        if answer.primary_in_epoch is None
        else f"is primary of epoch {answer.primary_in_epoch}"
    )
