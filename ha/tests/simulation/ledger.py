"""Record every acknowledged write and every promotion, and check the guarantees I0 and I1 of failover.md on each."""

from __future__ import annotations

from dataclasses import dataclass, field

from ha.tests.simulation.scheduler import Scheduler, Violation


@dataclass(frozen=True, eq=False)
class Branch:
    """The WAL that one promotion begins. Two branches may have the same timeline number, as in PostgreSQL."""

    owner: str
    epoch: int
    timeline: int
    after: int
    parent: Branch | None


@dataclass(frozen=True)
class Wal:
    """All WAL up to the LSN `end`, whose last record is on `branch`."""

    branch: Branch
    end: int

    def up_to(self, lsn: int) -> Wal:
        """Return the beginning of this WAL."""
        branch = self.branch
        while branch.parent is not None and branch.after >= lsn:
            branch = branch.parent
        return Wal(branch, min(lsn, self.end))

    def contains(self, other: Wal) -> bool:
        """Return whether the other WAL is a prefix of this one."""
        return self.up_to(other.end) == other

    def __str__(self) -> str:
        return f"LSN {self.end} of epoch {self.branch.epoch}"


@dataclass
class Ledger:
    """What the clients have seen. `gaps` holds the seconds between two acknowledged writes, if noticeable."""

    last: Wal | None = None
    last_at: float = 0.0
    promotions: list[Branch] = field(default_factory=list)
    gaps: list[float] = field(default_factory=list)
    may_have_lost: bool = False
    _newest: dict[int, Wal] = field(default_factory=dict)

    def acknowledge(self, write: Wal) -> None:
        """Record that COMMIT has returned for this write."""
        owner, now = write.branch.owner, Scheduler.active.now
        for newer in self.promotions:
            if newer.epoch > write.branch.epoch and not Wal(newer, newer.after).contains(write):
                why = f"{owner} acknowledged {write}, which {newer.owner} of epoch {newer.epoch} lacks"
                raise Violation("split brain", why)
        if self.last is not None and not self.last.contains(write):
            self.require_in(write, owner)
        if self.last_at and now - self.last_at > 0.3:
            self.gaps.append(now - self.last_at)
            Scheduler.active.note(
                "client", f"{owner} acknowledges after {now - self.last_at:.2f} s of downtime"
            )
        self.last_at = now
        if self.last is None or write.end > self.last.end:
            self.last = self._newest[write.branch.epoch] = write

    def promote(self, branch: Branch) -> None:
        """Record a promotion. A winner that was stalled may lack the writes of newer epochs, but of no older one."""
        for epoch, write in self._newest.items():
            if epoch < branch.epoch and not Wal(branch, branch.after).contains(write):
                raise Violation(
                    "lost write", f"{branch.owner} is promoted in epoch {branch.epoch} without {write}"
                )
        self.promotions.append(branch)

    def require_in(self, wal: Wal, name: str) -> None:
        """Check that this WAL has every acknowledged write."""
        if self.last is not None and not wal.contains(self.last):
            raise Violation("lost write", f"{name} has {wal}, which lacks {self.last}")

    def allow_loss(self) -> None:
        """Forget the acknowledged writes, as an operator does who runs `ha unlock`."""
        self.last, self._newest, self.may_have_lost = None, {}, True
