"""What one exploration starts from, what one state of it consists of, and what must hold in every state."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from enum import Enum
from typing import Any, NamedTuple

from ha.quorum.model.rules import REAL, Rules
from ha.quorum.record import GENESIS, NEVER, Epoch, Lost, Memory, Position, Record, Term
from ha.quorum.sizes import newest

__all__ = [
    "BLANK",
    "EARLIER",
    "NOBODY",
    "Config",
    "Instance",
    "Instances",
    "Label",
    "Left",
    "Log",
    "Shared",
    "State",
    "Volume",
    "born",
    "broken",
]


Log = tuple[int, ...]
"""Who wrote each flushed record: an epoch, or ~epoch for an end-of-recovery record (its row comes next)."""
NOBODY = -1
BLANK = Lost("its volume is empty", blank=True)
EARLIER = Epoch(903)
"""The epoch in which ordinal 3 led an earlier life of the cluster; higher than this life gets by itself."""


class Volume(Enum):
    """What an instance outside begins with."""

    STREAMING = "it streams from the primary"
    EMPTY = "it has neither record nor data"
    FOREIGN = "it was one of five in an earlier life of the cluster"


@dataclass(frozen=True, eq=False, slots=True)
class Instance:
    """memory, log and whole are on disk; primary and upstream (an epoch) die with the process.

    sent: votes told to candidacies that are open still. flushed: per epoch, how far this instance ever confirmed
    to its primary. Both are messages under way, which no crash calls back. Equal instances are one object.
    backlog: how many records at the end of the log are flushed and not replayed.
    """

    memory: Memory
    log: Log
    primary: bool = False
    upstream: int = NOBODY
    whole: bool = True
    sent: tuple[tuple[int, Position], ...] = ()
    flushed: tuple[tuple[int, int], ...] = ()
    backlog: int = 0

    # Worked out once, as every instance is kept once and looked at very often.
    leads: int = field(init=False)
    asks: int = field(init=False)
    holds: tuple[Epoch, ...] = field(init=False)
    plain: bool = field(init=False)
    foreign: bool = field(init=False)
    members: int = field(init=False)
    number: int = field(init=False)
    stream: int = field(init=False)

    def __post_init__(self) -> None:
        """leads, asks: an epoch or NOBODY. plain: `Steps.forget` would find nothing. members: the newest number."""
        record = self.memory if isinstance(self.memory, Record) else Record()
        tidy = record.closed == NEVER and (record.leading == NEVER or record.promise == record.leading)
        for name, value in {
            "leads": record.leading if self.primary else NOBODY,
            "asks": NOBODY if record.asking is None else record.asking,
            "holds": tuple(sorted(record.holds)),
            "plain": tidy and not self.sent and not self.flushed and self.upstream == NOBODY,
            "foreign": bool(record.lineage),
            "members": newest(record),
        }.items():
            object.__setattr__(self, name, value)


class Instances:
    """Every instance that was ever reached, once: equal ones become the same object, quick to hash and compare."""

    def __init__(self) -> None:
        self._kept: dict[tuple[Any, ...], Instance] = {}
        self._streams: dict[tuple[Any, ...], int] = {}

    def keep(self, instance: Instance) -> Instance:
        """The one object for all instances that are equal to this; `stream` numbers what acknowledgements depend on."""
        key = (
            instance.memory,
            instance.log,
            instance.primary,
            instance.upstream,
            instance.whole,
            instance.sent,
            instance.flushed,
            instance.backlog,
        )
        kept = self._kept.setdefault(key, instance)
        if kept is instance:
            floor = instance.memory.floor if isinstance(instance.memory, Record) else NEVER
            stream = (
                instance.leads,
                instance.members if instance.primary else 0,
                instance.whole,
                instance.upstream,
                instance.flushed,
                floor,
                instance.log,
            )
            object.__setattr__(instance, "number", len(self._kept))
            object.__setattr__(instance, "stream", self._streams.setdefault(stream, len(self._streams)))
        return kept


def born(ordinal: int, members: int, volume: Volume) -> Instance:
    """A healthy cluster in its first epoch: ordinal 0 leads, the other members stream from it."""
    if volume is Volume.EMPTY:
        return Instance(BLANK, (), whole=False)
    record = replace(GENESIS, sizes=((members, GENESIS.leading),))
    if volume is Volume.FOREIGN:
        history, sizes = (Term(EARLIER, 0, 9),), ((5, EARLIER),)
        record = Record(EARLIER, EARLIER, leading=EARLIER, history=history, lineage="earlier", sizes=sizes)
    epoch = record.leading
    if ordinal == epoch.owner(record.sizes[0][0]):
        return Instance(record, (epoch,), primary=True)
    return Instance(replace(record, leading=NEVER), (epoch,), upstream=epoch)


Label = tuple[str, int, int]
"""What happens, to which ordinal, with which epoch (or NOBODY)."""


class Left(NamedTuple):
    """How often something may still happen. changes: how many of the elections may name another number."""

    elections: int = 0
    writes: int = 0
    crashes: int = 0
    losses: int = 0
    changes: int = 0


@dataclass(frozen=True, eq=False, slots=True)
class Shared:
    """What an all-seeing judge keeps. Equal ones are one object.

    histories: what the primary of each epoch wrote. acked: per epoch, the LSN up to which its clients were
    told. torn: the instance whose data became a mixture of two histories. handoffs: (target, epoch) of handoffs,
    kept only when a weakened rule listens to them.
    """

    histories: tuple[tuple[int, Log], ...]
    acked: tuple[tuple[int, int], ...]
    left: Left
    torn: int | None = None
    handoffs: tuple[tuple[int, int], ...] = ()


class State(NamedTuple):
    """One state of everything."""

    instances: tuple[Instance, ...]
    shared: Shared


@dataclass(frozen=True)
class Config:
    """One exploration. candidates: the ordinals that may start elections; the others are not told apart.

    split: a winner's end-of-recovery record and its epoch's row are two records, and it may die in between.
    prefix: scripted steps from the healthy cluster, after which all possible ones are looked at.
    outside: the instances beyond the first members. gone: ordinals without which the others must get a primary.
    slow_replay: a standby replays a record in a step of its own, at any time after it has acknowledged it.
    """

    name: str
    members: int
    sync_standbys: int
    left: Left
    candidates: tuple[int, ...]
    split: bool = False
    rules: Rules = REAL
    prefix: tuple[Label, ...] = ()
    outside: tuple[Volume, ...] = ()
    gone: tuple[tuple[int, ...], ...] = ()
    slow_replay: bool = False

    @property
    def volumes(self) -> tuple[Volume, ...]:
        """What each instance begins with."""
        return (Volume.STREAMING,) * self.members + self.outside

    @property
    def resizable(self) -> bool:
        """Whether an instance is outside, or may come to be."""
        return bool(self.outside or self.left.changes)


def broken(shared: Shared) -> str | None:
    """The invariant that does not hold, as a sentence; None when all do.

    I0 and I1 are one check, stricter than both: whatever was acknowledged in an epoch, before or after, is in
    the history of every higher epoch that was ever led. (An acknowledgement outside the newest acknowledging
    history is one of an older epoch that this newer epoch lacks.)
    """
    if shared.torn is not None:
        return f"instance {shared.torn} holds a mixture of two histories"
    # The primary of an earlier life does no harm until it acknowledges.
    led = [each for each in shared.histories if each[0] != EARLIER or EARLIER in dict(shared.acked)]
    for epoch, lsn in shared.acked:
        for later, history in led:
            if later > epoch and (len(history) < lsn or history[lsn - 1] != epoch):
                return (
                    f"LSN {lsn} of epoch {epoch} was acknowledged and is not in the history of epoch {later}, "
                    f"which is {list(history)}"
                )
    return None
