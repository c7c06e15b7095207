"""Decide whether a volume grows, and to which size.

Steps have no minimum interval. A cloud that limits their frequency keeps the resize pending until it allows one, which
is never later than after a wait in the agent.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum

from ha.postgres.growth.claims import Claim, quantity

__all__ = ["Decision", "Policy", "State", "Usage", "decide", "is_above_threshold", "next_size"]

GB = 1 << 30
THRESHOLD = 0.7
URGENT = 0.8
"""From this share on a volume grows without a wait, so that the resize can finish before a fast load fills it."""
ONLINE_LIMIT = 4095 * GB
"""Azure cannot take most attached disks past this size. It is a step of its own, as a refused step adds nothing."""
FILE_SYSTEM = (0.8, 1.4)
"""A file system's size relative to its claim. A smaller one awaits a resize, and a larger one ignores the claim."""


@dataclass(frozen=True)
class Policy:
    """One volume's part of growth.json (synth/constructs/volume_growth.py)."""

    setting: str
    max_bytes: int
    min_step_bytes: int
    wait_s: int
    wal_bytes: int = 0
    """The space that counts as used for WAL. The actual WAL is ignored, because an abandoned slot can retain any."""


@dataclass(frozen=True)
class Usage:
    """A file system's size, the bytes that count as used, and for how long those have been above the threshold."""

    size: int
    counted: int
    above_s: float = 0.0


class State(Enum):
    """The kind of a decision."""

    IDLE = "idle"
    GROW = "grow"
    RESIZING = "resizing"
    AT_MAX_SIZE = "at-max-size"
    NOT_LIMITED = "not-limited"
    """The file system is much larger than the claim, as on NFS, so a larger claim would add no space."""


@dataclass(frozen=True)
class Decision:
    """What to do with a claim. `why` says what needs more space, and `size` is the request for GROW."""

    state: State
    why: str = ""
    size: int = 0


def is_above_threshold(counted: int, size: int) -> bool:
    """Return whether a file system of this size must grow if its usage stays."""
    return counted > THRESHOLD * size


def _rounded(policy: Policy, size: int) -> int:
    """Round a size up to whole GiB, the unit of cloud disks."""
    unit = min(GB, policy.min_step_bytes)
    return -(-size // unit) * unit


def next_size(policy: Policy, claim: Claim) -> int:
    """Return the size after one step, regardless of the ceiling."""
    size = _rounded(policy, claim.capacity + max(claim.capacity // 2, policy.min_step_bytes))
    return min(size, ONLINE_LIMIT) if claim.capacity + policy.min_step_bytes <= ONLINE_LIMIT else size


def decide(policy: Policy, claim: Claim, usage: Usage, *, others: int = 0, for_restore: int = 0) -> Decision:
    """Decide on a claim. others: the size of the largest voting instance's claim. for_restore: what a restore needs."""
    if not claim.is_usable:
        return Decision(State.IDLE)
    if claim.resize or claim.requested > claim.capacity or usage.size < FILE_SYSTEM[0] * claim.capacity:
        return Decision(State.RESIZING)
    is_limited = usage.size <= FILE_SYSTEM[1] * claim.capacity
    is_due = usage.above_s >= policy.wait_s or usage.counted > URGENT * usage.size
    is_full = is_limited and is_due and is_above_threshold(usage.counted, usage.size)
    size, why = max(
        (next_size(policy, claim) * is_full, f"it is over {THRESHOLD:.0%} full"),
        (others, f"another instance has {quantity(others)}"),
        (_rounded(policy, for_restore) * (for_restore > claim.capacity), "a restore needs more space"),
    )
    if size <= claim.capacity:
        return Decision(State.IDLE if is_limited else State.NOT_LIMITED)
    if claim.capacity >= policy.max_bytes:
        return Decision(State.AT_MAX_SIZE, why)
    return Decision(State.GROW, why, min(size, policy.max_bytes))
