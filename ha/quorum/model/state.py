"""The model's configuration, its state, and the invariants that must hold in every state.

The epoch's row is the row that a new primary first writes to `kube_flask.epochs`.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from enum import Enum
from typing import Any, NamedTuple

from ha.quorum.model.rules import REAL, Rules
from ha.quorum.record import GENESIS, NEVER, Epoch, Lost, Memory, Record, Term
from ha.quorum.sizes import MIN_CLUSTER_SIZE, newest
from ha.quorum.vote import Granted

__all__ = [
    "BLANK",
    "EARLIER",
    "NO_EPOCH",
    "Budget",
    "Config",
    "Instance",
    "Instances",
    "Label",
    "Log",
    "Shared",
    "State",
    "Volume",
    "broken",
    "initial_instance",
]


Log = tuple[int, ...]
"""An instance's WAL: for each flushed record, the epoch that wrote it.

~epoch marks a new primary's end-of-recovery record, which precedes its row in `kube_flask.epochs`.
"""
NO_EPOCH = -1
BLANK = Lost("its volume is empty", blank=True)
EARLIER = Epoch(903)
"""The epoch in which ordinal 3 was primary of an earlier cluster. No exploration gets this high by itself."""


class Volume(Enum):
    """The initial state of an instance's volume."""

    STREAMING = "it streams from the primary"
    EMPTY = "it has neither record nor data"
    FOREIGN = "it belonged to an earlier cluster of five"


@dataclass(frozen=True, eq=False, slots=True)
class Instance:
    """The state of one instance. Equal instances are interned as one object.

    record, log and has_complete_data are on disk. primary and upstream (an epoch) are lost in a crash. sent: its votes
    in elections that are still open. flushed: per epoch, the highest LSN that it acknowledged to that primary. The last
    two are messages in flight, which a crash does not undo. backlog: the number of flushed records that are not
    replayed yet.
    """

    record: Memory
    log: Log
    primary: bool = False
    upstream: int = NO_EPOCH
    has_complete_data: bool = True
    sent: tuple[tuple[int, Granted], ...] = ()
    flushed: tuple[tuple[int, int], ...] = ()
    backlog: int = 0

    # Derived fields, computed once because each instance is interned and read very often.
    primary_in_epoch: int = field(init=False)
    asks: int = field(init=False)
    holds: tuple[Epoch, ...] = field(init=False)
    plain: bool = field(init=False)
    foreign: bool = field(init=False)
    members: int = field(init=False)
    number: int = field(init=False)
    stream: int = field(init=False)

    def __post_init__(self) -> None:
        """Compute the derived fields.

        primary_in_epoch, asks: the instance's epoch as primary or as candidate, or NO_EPOCH. plain: `Steps.forget` has
        no outdated message to remove from this state. members: the newest cluster size. foreign: the volume is from an
        earlier cluster.
        """
        record = self.record if isinstance(self.record, Record) else Record()
        tidy = record.closed == NEVER and (record.leading == NEVER or record.promise == record.leading)
        for name, value in {
            "primary_in_epoch": record.leading if self.primary else NO_EPOCH,
            "asks": NO_EPOCH if record.asking is None else record.asking,
            "holds": tuple(sorted(record.holds)),
            "plain": tidy and not self.sent and not self.flushed and self.upstream == NO_EPOCH,
            "foreign": bool(record.lineage),
            "members": newest(record),
        }.items():
            object.__setattr__(self, name, value)


class Instances:
    """Interns instance states, so that they can be hashed and compared by identity."""

    def __init__(self) -> None:
        self._interned: dict[tuple[Any, ...], Instance] = {}
        self._streams: dict[tuple[Any, ...], int] = {}

    def intern(self, instance: Instance) -> Instance:
        """Return the one shared object for this state.

        A new object gets a `stream` number, which is equal for states that have the same effect on acknowledged writes.
        """
        key = (
            instance.record,
            instance.log,
            instance.primary,
            instance.upstream,
            instance.has_complete_data,
            instance.sent,
            instance.flushed,
            instance.backlog,
        )
        kept = self._interned.setdefault(key, instance)
        if kept is instance:
            floor = instance.record.floor if isinstance(instance.record, Record) else NEVER
            stream = (
                instance.primary_in_epoch,
                instance.members if instance.primary else 0,
                instance.has_complete_data,
                instance.upstream,
                instance.flushed,
                floor,
                isinstance(instance.record, Record),
                instance.log,
            )
            object.__setattr__(instance, "number", len(self._interned))
            object.__setattr__(instance, "stream", self._streams.setdefault(stream, len(self._streams)))
        return kept


def initial_instance(ordinal: int, members: int, volume: Volume) -> Instance:
    """Return an instance of a healthy cluster in its first epoch: ordinal 0 is primary, and the others stream."""
    if volume is Volume.EMPTY:
        return Instance(BLANK, (), has_complete_data=False)
    record = replace(GENESIS, sizes=((members, GENESIS.leading),))
    if volume is Volume.FOREIGN:
        history, sizes = (Term(EARLIER, 0, 9),), ((5, EARLIER),)
        record = Record(EARLIER, EARLIER, leading=EARLIER, history=history, lineage="earlier", sizes=sizes)
    epoch = record.leading
    if ordinal == epoch.owner(record.sizes[0][0]):
        return Instance(record, (epoch,), primary=True)
    return Instance(replace(record, leading=NEVER), (epoch,), upstream=epoch)


Label = tuple[str, int, int]
"""A step: its kind, the ordinal that takes it, and its epoch (or NO_EPOCH)."""


class Budget(NamedTuple):
    """How many more events of each kind may happen. changes: how many elections may change the cluster size."""

    elections: int = 0
    writes: int = 0
    crashes: int = 0
    losses: int = 0
    changes: int = 0


@dataclass(frozen=True, eq=False, slots=True)
class Shared:
    """The global facts that the invariants are checked against. Equal values are interned as one object.

    histories: the WAL of each epoch's primary. acked: per epoch, the LSN up to which commits were acknowledged to
    clients. torn: an instance whose WAL mixes two histories. handoffs: (target, epoch) of switchover requests, tracked
    only if a weakened rule uses them.
    """

    histories: tuple[tuple[int, Log], ...]
    acked: tuple[tuple[int, int], ...]
    budget: Budget
    torn: int | None = None
    handoffs: tuple[tuple[int, int], ...] = ()

    def is_in(self, log: Log, epoch: int, lsn: int) -> bool:
        """Return whether `log` has the record that the primary of `epoch` has at this LSN."""
        # A history is stored at least up to its primary's first record. All later records are that primary's.
        record = dict(self.histories)[epoch][lsn - 1 : lsn] or (epoch,)
        return log[lsn - 1 : lsn] == record


class State(NamedTuple):
    """One state of the whole cluster."""

    instances: tuple[Instance, ...]
    shared: Shared


@dataclass(frozen=True)
class Config:
    """The setup and bounds of one exploration.

    candidates: the ordinals that may start elections; the others are interchangeable. split: a winner's end-of-recovery
    record and its epoch's row are separate records, and it may crash between them. prefix: scripted steps from the
    healthy cluster, after which the search begins. outside: the volumes of instances that do not vote initially. gone:
    sets of ordinals without which the rest must still elect a primary. slow_replay: a standby replays a record in a
    separate step, at any time after it has acknowledged the record. fetches: a standby without an upstream may copy WAL
    from another standby at any time. readers: clients read on the standbys, so all WAL that k standbys have received
    from a primary must last like an acknowledged write, also that of older epochs (I6).
    """

    name: str
    members: int
    sync_standbys: int
    budget: Budget
    candidates: tuple[int, ...]
    split: bool = False
    rules: Rules = REAL
    prefix: tuple[Label, ...] = ()
    outside: tuple[Volume, ...] = ()
    gone: tuple[tuple[int, ...], ...] = ()
    slow_replay: bool = False
    fetches: bool = False
    readers: bool = False

    @property
    def volumes(self) -> tuple[Volume, ...]:
        """The initial volume of each instance."""
        return (Volume.STREAMING,) * self.members + self.outside

    @property
    def permanent(self) -> int:
        """The number of instances that vote from the start and are never removed."""
        return min(self.members, MIN_CLUSTER_SIZE)

    @property
    def resizable(self) -> bool:
        """Whether some instance is, or may become, non-voting."""
        return bool(self.outside or self.budget.changes)


def broken(shared: Shared) -> str | None:
    """Describe a violated invariant, or return None.

    One check covers both I0 (no lost write) and I1 (no split brain), and is stricter than either: a write that is
    acknowledged in an epoch, at any time, must be in the history of every higher epoch that ever had a primary.
    """
    if shared.torn is not None:
        return f"instance {shared.torn} holds a mixture of two histories"
    # The primary of an earlier cluster is harmless unless it acknowledges a write.
    led = [each for each in shared.histories if each[0] != EARLIER or EARLIER in dict(shared.acked)]
    for epoch, lsn in shared.acked:
        for later, history in led:
            if later > epoch and not shared.is_in(history, epoch, lsn):
                return (
                    f"LSN {lsn} of epoch {epoch} was acknowledged and is not in the history of epoch {later}, "
                    f"which is {list(history)}"
                )
    return None
