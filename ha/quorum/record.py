"""Keep what an instance must never forget in one file beside its data (failover.md, rules 1 to 3).

Epochs and positions, which votes compare; the record of an instance's own promises; and the file that holds it.
"""

from __future__ import annotations

import json
import zlib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, NamedTuple

from ha.base.atomic_file import AtomicFile

__all__ = [
    "GENESIS",
    "NEVER",
    "STRIDE",
    "Epoch",
    "Lost",
    "Memory",
    "Position",
    "Quorum",
    "Record",
    "Sizes",
    "Store",
    "Term",
    "memory_from_json",
    "memory_to_json",
    "sizes_from_json",
    "sizes_to_json",
]

STRIDE = 15
"""Between two epochs of one instance. As a multiple of 3 and 5 it lets the remainder by either number name the owner,
also for older agents, whose stride is their number of members."""


@dataclass(frozen=True)
class Quorum:
    """N, k and this instance's ordinal, from the record (never repmgr.nodes, which may be stale)."""

    ordinal: int
    members: int
    sync_standbys: int

    def resized(self, members: int) -> Quorum:
        """Return this instance's quorum under that number of members."""
        return self if members == self.members else Quorum(self.ordinal, members, members // 2)

    @property
    def needed(self) -> int:
        """Votes that win (rule 7): with so many, one voter holds whatever was acknowledged."""
        return max(self.members - self.sync_standbys, self.members // 2 + 1)


class Epoch(int):
    """The number of a candidacy, and of the primary that results: counter x 15 + ordinal (rule 2)."""

    __slots__ = ()

    def owner(self, members: int) -> int:
        """Return the ordinal of the one instance that may be candidate or primary with this epoch."""
        return self % members

    @classmethod
    def above(cls, known: Iterable[int], quorum: Quorum) -> Epoch:
        """Return the lowest epoch of this instance that is higher than all the known ones."""
        highest = max(known, default=-1)
        counter = (highest - quorum.ordinal) // STRIDE + 1
        return cls(max(counter, 0) * STRIDE + quorum.ordinal)


NEVER = Epoch(-1)
"""Lower than every epoch. Epoch 0 is that of the initdb on ordinal 0, the only one without a vote."""


class Position(NamedTuple):
    """How much history an instance holds (rule 3), ordered.

    The epoch of the primary that wrote its last flushed record, then the flushed LSN. Never the timeline:
    two winners from one parent both create the same number.
    """

    epoch: Epoch
    lsn: int

    def __str__(self) -> str:
        return f"{self.epoch}@{self.lsn >> 32:X}/{self.lsn & 0xFFFFFFFF:X}"


class Term(NamedTuple):
    """One stretch of history: everything above LSN `after` was written by the primary of `epoch`.

    timeline: the number PostgreSQL gave it, 0 while it is not known.
    """

    epoch: Epoch
    after: int
    timeline: int = 0


Sizes = tuple[tuple[int, Epoch], ...]
"""For each number of members, in their order, the newest epoch that has it or may get it (rule 17)."""


def sizes_to_json(sizes: Sizes) -> dict[str, Any]:
    """Return the key that a record, request or answer has for them."""
    return {"sizes": {str(members): epoch for members, epoch in sizes}} if sizes else {}


def sizes_from_json(raw: Mapping[str, Any]) -> Sizes:
    """Read that key; an older agent writes none. Raises TypeError and ValueError."""
    pairs = dict(raw.get("sizes", {})).items()
    sizes = tuple(sorted((int(members), Epoch(_whole(epoch))) for members, epoch in pairs))
    if any(members not in (1, 3, 5) for members, _ in sizes):
        raise ValueError(f"{raw['sizes']} has a number of members that no cluster has")
    return sizes


@dataclass(frozen=True)
class Record:
    """One instance's durable memory of the vote.

    promise: never lowered; no epoch up to it is granted any more. floor: the highest epoch led or followed.
    holds: granted epochs that may still be led. asking, closed, leading: its own epochs, the one it is a candidate
    with now, the highest it gave up for good and the highest it led. history: who wrote its data,
    oldest first (rule 12). forced: the epoch that it led because an operator said so (`ha unlock`). lineage: where the
    archive keeps this cluster's WAL (ha/backup/lineage.py); no vote asks for it, and it may be empty.
    """

    promise: Epoch = NEVER
    floor: Epoch = NEVER
    holds: frozenset[Epoch] = frozenset()
    asking: Epoch | None = None
    closed: Epoch = NEVER
    leading: Epoch = NEVER
    history: tuple[Term, ...] = ()
    forced: Epoch = NEVER
    lineage: str = ""
    sizes: Sizes = ()

    def __post_init__(self) -> None:
        """Raises ValueError for what no sequence of votes can write."""
        if self.promise < self.highest:
            raise ValueError(f"the promise {self.promise} is below {self.highest}, which it has seen")
        if self.asking is not None and (self.asking not in self.holds or self.asking <= self.leading):
            raise ValueError(f"it asks with {self.asking} without holding it, or having led {self.leading}")
        if list(self.history) != sorted(self.history):
            raise ValueError(f"the terms {self.history} are not in order")

    @property
    def highest(self) -> Epoch:
        """The highest epoch in it."""
        return max(self.promise, self.floor, self.closed, self.leading, self.asking or NEVER, *self.holds)

    @property
    def is_forced(self) -> bool:
        """Whether an operator made it lead its highest epoch, and not all members have come back since."""
        return self.forced != NEVER and self.forced == self.leading

    def without_candidacy(self) -> Record:
        """Return the record with its own open epoch, if any, given up for good (rule 9)."""
        if self.asking is None:
            return self
        return replace(self, asking=None, closed=self.asking, holds=self.holds - {self.asking})

    def to_json(self) -> dict[str, Any]:
        """Return the record as JSON, for the file and for the peers, who read each other's holds and candidacies."""
        return {
            "promise": self.promise,
            "floor": self.floor,
            "holds": sorted(self.holds),
            "asking": self.asking,
            "closed": self.closed,
            "leading": self.leading,
            "reigns": [list(term) for term in self.history],
            "forced": self.forced,
            **({"lineage": self.lineage} if self.lineage else {}),
            **sizes_to_json(self.sizes),
        }

    @classmethod
    def from_json(cls, raw: Any) -> Record:
        """Parse a record. Raises ValueError when it is none, or an impossible one."""
        try:
            return cls(
                promise=_epoch(raw, "promise"),
                floor=_epoch(raw, "floor"),
                holds=frozenset(Epoch(_whole(epoch)) for epoch in raw["holds"]),
                asking=None if raw["asking"] is None else _epoch(raw, "asking"),
                closed=_epoch(raw, "closed"),
                leading=_epoch(raw, "leading"),
                history=tuple(
                    Term(Epoch(_whole(e)), _whole(after), _whole(tl)) for e, after, tl in raw["reigns"]
                ),
                # Records that are older than `ha unlock` have none.
                forced=_epoch(raw, "forced") if "forced" in raw else NEVER,
                lineage=str(raw.get("lineage", "")),
                sizes=sizes_from_json(raw),
            )
        except (KeyError, TypeError) as error:
            raise ValueError(f"not a record of the vote: {error}") from error


GENESIS = Record(promise=Epoch(0), floor=Epoch(0), leading=Epoch(0), history=(Term(Epoch(0), 0, timeline=1),))
"""What ordinal 0 records at the very first initdb, before that PostgreSQL is started."""


@dataclass(frozen=True)
class Lost:
    """The record cannot be read: this instance neither votes, leads nor follows until it is cloned again.

    blank: there is no record and no data either, as on a volume that was never used.
    """

    why: str
    blank: bool = False


Memory = Record | Lost


def memory_to_json(memory: Memory) -> dict[str, Any]:
    """Return a record, or its loss, as JSON: the peers must tell the two apart."""
    return memory.to_json() if isinstance(memory, Record) else {"lost": memory.why, "blank": memory.blank}


def memory_from_json(raw: Any) -> Memory:
    """Parse a record, or its loss. Raises ValueError when it is neither."""
    if isinstance(raw, dict) and "lost" in raw:
        return Lost(str(raw["lost"]), raw.get("blank") is True)
    return Record.from_json(raw)


class Store:
    """The record's file: whole and fsynced before anybody acts on it, or known to be lost.

    Its `seat` has the ordinal, and N and k for older agents, which know no sizes.
    """

    def __init__(self, path: Path, quorum: Quorum) -> None:
        self._path = path
        self._file = AtomicFile(path)
        self._quorum = quorum

    def read(self) -> Memory:
        """Return the record, or why it is lost. Raises OSError only when the volume itself fails.

        Also sees to it that the next one can be written when the disk is full.
        """
        self._file.prepare()
        try:
            text = self._path.read_text()
        except FileNotFoundError:
            return self._lost("there is none", blank=True)
        except UnicodeDecodeError as error:
            return self._lost(str(error))
        body, _, check = text.partition("\n")
        if check.strip() != _sum(body):
            return self._lost("it is torn: its checksum does not fit")
        try:
            raw = json.loads(body)
            quorum = Quorum(**raw["seat"])
            record = Record.from_json(raw["record"])
        except (ValueError, KeyError, TypeError) as error:
            return self._lost(str(error))
        if quorum.ordinal != self._quorum.ordinal:
            return self._lost(
                f"it was written by ordinal {quorum.ordinal}, and this is ordinal {self._quorum.ordinal}"
            )
        return record if record.sizes else replace(record, sizes=((quorum.members, record.promise),))

    def write(self, record: Record) -> None:
        """Return only when the record is on disk under its name. Raises OSError; then nothing may be acted on."""
        body = json.dumps({"seat": vars(self._seat(record)), "record": record.to_json()})
        self._file.write(f"{body}\n{_sum(body)}\n")

    def _seat(self, record: Record) -> Quorum:
        """Return the quorum to store. While two numbers count it has 0 members, so an older agent sees a lost record.

        That agent would drop the sizes with its next write, and then elect under one number alone.
        """
        numbers = [members for members, epoch in record.sizes if epoch >= record.floor]
        return self._quorum.resized(0 if len(numbers) > 1 else next(iter(numbers), self._quorum.members))

    def _lost(self, why: str, *, blank: bool = False) -> Lost:
        return Lost(
            f"the record of the vote {self._path} cannot be used: {why}; this node does not vote until it is "
            "cloned again from a primary, with every other member answering",
            blank,
        )


def _sum(body: str) -> str:
    return f"{zlib.crc32(body.encode()):08x}"


def _epoch(raw: Mapping[str, Any], name: str) -> Epoch:
    return Epoch(_whole(raw[name]))


def _whole(value: Any) -> int:
    if not isinstance(value, int) or isinstance(value, bool):
        raise TypeError(f"{value!r} is not a whole number")
    return value
