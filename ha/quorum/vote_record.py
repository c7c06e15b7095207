"""An instance's vote record in memory, the lock that guards every decision, and its current role.

The epoch's row is the row that a new primary first writes to `kube_flask.epochs`. N is the number of voting instances,
and k the number of standbys that must acknowledge a commit.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from ha.base.settings import Member, Settings
from ha.quorum.record import UNREAD, Epoch, Lost, Memory, Quorum, Record, Store
from ha.quorum.recovery import without_promises
from ha.quorum.sizes import largest, newest, sizes_of
from ha.quorum.timeline import LSN_ONLY

__all__ = ["Busy", "Voter", "quorum_of"]


class Busy(RuntimeError):
    """Another thread holds the decision lock."""


def quorum_of(settings: Settings) -> Quorum:
    """Return N, k and the ordinal from the settings. They apply until the instance has a vote record."""
    return Quorum(settings.self_member.ordinal, len(settings.members), settings.sync_standbys)


class Voter:
    """The stored vote record, and the related state that does not survive a restart.

    leads: this primary's epoch, set from when the epoch's row is written until PostgreSQL stops. following: the epoch
    of the configured upstream. Change them only under the decision lock. A new record is written to disk before it
    becomes visible here.
    """

    def __init__(self, settings: Settings) -> None:
        self._store = Store(settings.volume / "vote.json", quorum_of(settings))
        self._settings, self._quorum = settings, quorum_of(settings)
        self._lock = threading.RLock()
        self._failpoints = settings.failpoints
        self.record: Memory = UNREAD
        self.primary_in_epoch: Epoch | None = None
        self.following: Epoch | None = None
        self.handing_over = False
        self.started_with = settings
        """The settings from which PostgreSQL's synchronous_standby_names was built.

        On a primary, they have the cluster size of its epoch (rule 17).
        """

    @property
    def quorum(self) -> Quorum:
        """N and k of this primary's epoch; on a standby, those of the newest epoch in the record."""
        members = newest(self.record) if self.primary_in_epoch is None else len(self.started_with.members)
        return self._quorum.resized(members or self._quorum.members)

    @property
    def is_member(self) -> bool:
        """Whether this instance votes at the current cluster size."""
        return self._quorum.ordinal < self.quorum.members

    @property
    def peers(self) -> tuple[Member, ...]:
        """The other voting instances at the current cluster size."""
        members = self._settings.possible[: self.quorum.members]
        return tuple(member for member in members if member.ordinal != self._quorum.ordinal)

    def owner(self, epoch: Epoch) -> Member:
        """Return the candidate or primary of an epoch.

        An epoch in an old record identifies its owner only modulo that epoch's own cluster size.
        """
        record = self.record
        members = next((members for members, at in sizes_of(record) if at == epoch), largest(record))
        return self._settings.member_at(epoch.owner(members or self._quorum.members))

    @property
    def voting_record(self) -> Memory:
        """The record from which elections compute positions: the real one, unless a failpoint hides its history."""
        if self._failpoints.on("lineage-off") and isinstance(self.record, Record):
            # The failpoint hides which epoch wrote the WAL. An election would then need a quorum under every past
            # cluster size, and could not be won. So keep only the newest size.
            sizes = sorted(self.record.sizes, key=lambda size: size[1])[-1:]
            return replace(self.record, history=LSN_ONLY, sizes=tuple(sizes))
        return self.record

    @contextmanager
    def locked(self, within_s: float = -1) -> Iterator[None]:
        """Hold the decision lock. Raises Busy after `within_s` seconds; -1 waits indefinitely."""
        if self._failpoints.on("lock-off"):
            yield
            return
        if not self._lock.acquire(timeout=within_s):
            raise Busy("this instance is busy with another decision")
        try:
            yield
        finally:
            self._lock.release()

    def load(self, *, empty: bool) -> Memory:
        """Load the record from disk. empty: the volume has no data, so a missing record was never written."""
        record = self._store.read()
        self.record = Lost(record.why) if isinstance(record, Lost) and not empty else record
        return self.record

    def persist(self, record: Record) -> None:
        """Store the record and return once it is durable. Act on it only afterwards. Raises OSError."""
        if record != self.record:
            self._store.write(without_promises(record) if self._failpoints.on("promise-volatile") else record)
            self.record = record

    def stopped(self) -> None:
        """Note that PostgreSQL has stopped: it is not primary, and will restart without an upstream."""
        self.primary_in_epoch, self.following = None, None
