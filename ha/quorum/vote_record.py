"""Hold an instance's vote record, the lock that every decision takes, and the facts that end with the process."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from ha.base.settings import Member, Settings
from ha.quorum.record import Epoch, Lost, Memory, Quorum, Record, Store
from ha.quorum.recovery import without_promises
from ha.quorum.sizes import largest, newest, sizes_of
from ha.quorum.timeline import LSN_ONLY

__all__ = ["Busy", "Voter", "quorum_of"]


class Busy(RuntimeError):
    """Another decision about this instance is being taken."""


def quorum_of(settings: Settings) -> Quorum:
    """Return N, k and the ordinal from the settings; they hold until there is a record."""
    return Quorum(settings.self_member.ordinal, len(settings.members), settings.sync_standbys)


class Voter:
    """The record as it is on disk, and the volatile facts that belong to it.

    leads: set from the moment the epoch's row is written until PostgreSQL stops. following: the epoch that the
    present upstream was set for. Everything is changed under `lock`; the record is on disk before it is here.
    """

    def __init__(self, settings: Settings) -> None:
        self._store = Store(settings.volume / "vote.json", quorum_of(settings))
        self._settings, self._quorum = settings, quorum_of(settings)
        self._lock = threading.RLock()
        self._failpoints = settings.failpoints
        self.memory: Memory = Lost("the agent has not read it yet")
        self.leads: Epoch | None = None
        self.following: Epoch | None = None
        self.handing_over = False
        self.started_with = settings
        """The members in PostgreSQL's synchronous_standby_names: on a primary, those of its epoch (rule 17)."""

    @property
    def quorum(self) -> Quorum:
        """N and k of the epoch that it leads, else of the newest one on record."""
        members = newest(self.memory) if self.leads is None else len(self.started_with.members)
        return self._quorum.resized(members or self._quorum.members)

    @property
    def is_member(self) -> bool:
        """Whether this instance has a vote under that N."""
        return self._quorum.ordinal < self.quorum.members

    @property
    def peers(self) -> tuple[Member, ...]:
        """The other members under that N."""
        members = self._settings.possible[: self.quorum.members]
        return tuple(member for member in members if member.ordinal != self._quorum.ordinal)

    def owner(self, epoch: Epoch) -> Member:
        """Return the candidate or primary of an epoch. An older agent's is told only by its own N."""
        memory = self.memory
        members = next((members for members, at in sizes_of(memory) if at == epoch), largest(memory))
        return self._settings.member_at(epoch.owner(members or self._quorum.members))

    @property
    def told(self) -> Memory:
        """The record by which positions are told and compared in a vote."""
        if self._failpoints.on("lineage-off") and isinstance(self.memory, Record):
            # Without epochs every number of members that it ever had would count, and no vote be won.
            sizes = sorted(self.memory.sizes, key=lambda size: size[1])[-1:]
            return replace(self.memory, history=LSN_ONLY, sizes=tuple(sizes))
        return self.memory

    @contextmanager
    def alone(self, within_s: float = -1) -> Iterator[None]:
        """Hold the lock; -1 waits as long as it takes. Raises Busy."""
        if self._failpoints.on("lock-off"):
            yield
            return
        if not self._lock.acquire(timeout=within_s):
            raise Busy("this node is busy with another decision")
        try:
            yield
        finally:
            self._lock.release()

    def recall(self, *, empty: bool) -> Memory:
        """Read the record once more. empty: the volume holds no data, so a missing record was never written."""
        memory = self._store.read()
        self.memory = Lost(memory.why) if isinstance(memory, Lost) and not empty else memory
        return self.memory

    def keep(self, record: Record) -> None:
        """Return only when the record is durable; nothing it licenses may be done before. Raises OSError."""
        if record != self.memory:
            self._store.write(without_promises(record) if self._failpoints.on("promise-volatile") else record)
            self.memory = record

    def stopped(self) -> None:
        """Note that PostgreSQL does not run: it is no primary, and starts again without an upstream."""
        self.leads, self.following = None, None
