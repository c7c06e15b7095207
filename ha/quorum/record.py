"""Epochs, WAL positions, and the vote record with its file `vote.json` (failover.md, rules 1 to 3)."""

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
    "UNREAD",
    "Epoch",
    "Lost",
    "Memory",
    "Position",
    "Quorum",
    "Record",
    "Sizes",
    "Store",
    "Term",
    "history_from_json",
    "memory_from_json",
    "memory_to_json",
    "sizes_from_json",
    "sizes_to_json",
]

STRIDE = 15
"""The distance between two successive epochs of one instance.

It is a multiple of 3 and 5, so an epoch modulo either cluster size gives the ordinal of the epoch's candidate. That
also holds for the epochs in old records, which are spaced by the cluster size.
"""


@dataclass(frozen=True)
class Quorum:
    """An instance's ordinal, the number of voting instances (N), and how many standbys must acknowledge a commit (k).

    The values come from the vote record, never from repmgr.nodes, which may be stale.
    """

    ordinal: int
    members: int
    sync_standbys: int

    def resized(self, members: int) -> Quorum:
        """Return this instance's quorum for another cluster size."""
        return self if members == self.members else Quorum(self.ordinal, members, members // 2)

    @property
    def needed(self) -> int:
        """The votes needed to win: enough that some voter has every acknowledged write (rule 7)."""
        return max(self.members - self.sync_standbys, self.members // 2 + 1)


class Epoch(int):
    """The number of an election attempt and of its winner's term as primary: counter x 15 + ordinal (rule 2)."""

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
"""Lower than every epoch. Epoch 0 belongs to the initdb on ordinal 0, the only primary that is not elected."""


class Position(NamedTuple):
    """How much WAL an instance has, in the order that elections compare (rule 3).

    The epoch of the primary that wrote the last flushed record comes first, then the flushed LSN. The timeline is not
    used, because two standbys that are promoted from the same parent choose the same timeline number.
    """

    epoch: Epoch
    lsn: int

    def __str__(self) -> str:
        return f"{self.epoch}@{self.lsn >> 32:X}/{self.lsn & 0xFFFFFFFF:X}"


class Term(NamedTuple):
    """One primary's part of the WAL history: the primary of `epoch` wrote the WAL that follows the LSN `after`.

    timeline: the timeline that PostgreSQL chose at the promotion, or 0 while it is unknown.
    """

    epoch: Epoch
    after: int
    timeline: int = 0


def history_from_json(raw: Iterable[Any]) -> tuple[Term, ...]:
    """Parse a list of terms. Raises TypeError and ValueError."""
    return tuple(Term(Epoch(_integer(epoch)), _integer(after), _integer(tl)) for epoch, after, tl in raw)


Sizes = tuple[tuple[int, Epoch], ...]
"""Sorted pairs of a cluster size and the newest epoch that has, or may get, that size (rule 17)."""


def sizes_to_json(sizes: Sizes) -> dict[str, Any]:
    """Return the `sizes` key of a JSON record, request or answer; an empty dict if there are no sizes."""
    return {"sizes": {str(members): epoch for members, epoch in sizes}} if sizes else {}


def sizes_from_json(raw: Mapping[str, Any]) -> Sizes:
    """Parse the `sizes` key, which old records and most refusals lack. Raises TypeError and ValueError."""
    pairs = dict(raw.get("sizes", {})).items()
    sizes = tuple(sorted((int(members), Epoch(_integer(epoch))) for members, epoch in pairs))
    if any(members not in (1, 3, 5) for members, _ in sizes):
        raise ValueError(f"{raw['sizes']} contains an unsupported cluster size")
    return sizes


@dataclass(frozen=True)
class Record:
    """The election state that an instance must keep across crashes.

    promise: the instance votes only for higher epochs; never lowered. floor: the highest epoch in which it was or
    followed a primary. holds: epochs that it voted for and that may still produce a primary. asking: its own open
    election. closed: the highest own epoch that it gave up. leading: the highest epoch in which it was primary.
    history: which epoch wrote which part of its WAL, oldest first (rule 12). forced: the epoch in which `ha unlock`
    promoted it. lineage: this cluster's folder in the backup repository; elections ignore it, and it may be empty.
    unlocked: the last epoch in which `ha unlock` promoted any instance; elections ignore it, too.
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
    unlocked: Epoch = NEVER

    def __post_init__(self) -> None:
        """Raise ValueError for a state that no sequence of elections can produce."""
        if self.promise < self.highest:
            raise ValueError(
                f"the promise {self.promise} is below {self.highest}, the highest recorded epoch"
            )
        if self.asking is not None and (self.asking not in self.holds or self.asking <= self.leading):
            raise ValueError(
                f"the open election {self.asking} has no hold, or is not above epoch {self.leading}"
            )
        if list(self.history) != sorted(self.history):
            raise ValueError(f"the terms {self.history} are not in order")

    @property
    def highest(self) -> Epoch:
        """The highest epoch in the record."""
        return max(self.promise, self.floor, self.closed, self.leading, self.asking or NEVER, *self.holds)

    @property
    def is_forced(self) -> bool:
        """Whether `ha unlock` forced its last promotion, and not all voting instances have returned since."""
        return self.forced != NEVER and self.forced == self.leading

    def without_candidacy(self) -> Record:
        """Return the record with this instance's open election, if any, permanently closed (rule 9)."""
        if self.asking is None:
            return self
        return replace(self, asking=None, closed=self.asking, holds=self.holds - {self.asking})

    def to_json(self) -> dict[str, Any]:
        """Return the record as JSON, for the file and for peers, which read each other's holds and elections."""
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
            **({"unlocked": self.unlocked} if self.unlocked != NEVER else {}),
        }

    @classmethod
    def from_json(cls, raw: Any) -> Record:
        """Parse a record. Raises ValueError if it is malformed or inconsistent."""
        try:
            return cls(
                promise=_epoch(raw, "promise"),
                floor=_epoch(raw, "floor"),
                holds=frozenset(Epoch(_integer(epoch)) for epoch in raw["holds"]),
                asking=None if raw["asking"] is None else _epoch(raw, "asking"),
                closed=_epoch(raw, "closed"),
                leading=_epoch(raw, "leading"),
                history=history_from_json(raw["reigns"]),
                # Records from releases without `ha unlock` lack this key.
                forced=_epoch(raw, "forced") if "forced" in raw else NEVER,
                lineage=str(raw.get("lineage", "")),
                sizes=sizes_from_json(raw),
                unlocked=_epoch(raw, "unlocked") if "unlocked" in raw else NEVER,
            )
        except (KeyError, TypeError) as error:
            raise ValueError(f"not a vote record: {error}") from error


GENESIS = Record(promise=Epoch(0), floor=Epoch(0), leading=Epoch(0), history=(Term(Epoch(0), 0, timeline=1),))
"""The record that ordinal 0 stores at the first initdb, before it starts PostgreSQL."""


@dataclass(frozen=True)
class Lost:
    """The record is missing or unreadable. Until it is recloned, the instance cannot vote, be primary or follow.

    blank: the volume has no data either, as if it had never been used.
    """

    why: str
    blank: bool = False


Memory = Record | Lost
UNREAD = Lost("the agent has not read the vote record yet")
"""What an agent reports while it waits for its volume. Other agents compare this text."""


def memory_to_json(record: Memory) -> dict[str, Any]:
    """Return a record, or the reason why it is lost, as JSON that lets peers tell the two apart."""
    return record.to_json() if isinstance(record, Record) else {"lost": record.why, "blank": record.blank}


def memory_from_json(raw: Any) -> Memory:
    """Parse the output of `memory_to_json`. Raises ValueError for anything else."""
    if isinstance(raw, dict) and "lost" in raw:
        return Lost(str(raw["lost"]), raw.get("blank") is True)
    return Record.from_json(raw)


class Store:
    """Reads and writes `vote.json`. Writes are atomic and fsynced; a damaged file is reported as `Lost`.

    The file's `seat` key holds the ordinal, N and k. Its N counts only for an old record, which has no `sizes`.
    """

    def __init__(self, path: Path, quorum: Quorum) -> None:
        self._path = path
        self._file = AtomicFile(path)
        self._quorum = quorum

    def read(self) -> Memory:
        """Return the record, or why it is lost. Raises OSError only if the volume itself fails.

        Also reserves space, so that the next write succeeds on a full disk.
        """
        self._file.prepare()
        try:
            text = self._path.read_text()
        except FileNotFoundError:
            return self._lost("the file does not exist", blank=True)
        except UnicodeDecodeError as error:
            return self._lost(str(error))
        body, _, check = text.partition("\n")
        if check.strip() != _checksum(body):
            return self._lost("its checksum does not match")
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
        """Write the record and return once it is durable. After an OSError the caller must not act on it."""
        body = json.dumps({"seat": vars(self._quorum), "record": record.to_json()})
        self._file.write(f"{body}\n{_checksum(body)}\n")

    def _lost(self, why: str, *, blank: bool = False) -> Lost:
        return Lost(
            f"the vote record {self._path} cannot be used: {why}; this instance does not vote until it is "
            "cloned again from a primary, which needs an answer from every other voting instance",
            blank,
        )


def _checksum(body: str) -> str:
    return f"{zlib.crc32(body.encode()):08x}"


def _epoch(raw: Mapping[str, Any], name: str) -> Epoch:
    return Epoch(_integer(raw[name]))


def _integer(value: Any) -> int:
    if not isinstance(value, int) or isinstance(value, bool):
        raise TypeError(f"{value!r} is not a whole number")
    return value
