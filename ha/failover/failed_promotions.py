"""After a failed promotion, an instance leaves the elections to the others for a while.

Otherwise it would win every election, and the others would wait for each of its promotions.
"""

from __future__ import annotations

import math
import time

from ha.base.process import back_off_s
from ha.base.timeouts import STAND_BACK_S
from ha.quorum.record import NEVER, Epoch, Memory, Record

__all__ = ["FailedPromotions"]


class FailedPromotions:
    """Remembers the last failure. The pause doubles while failures follow each other."""

    def __init__(self) -> None:
        self._epoch, self._why, self._until, self._failures = NEVER, "", -math.inf, 0

    def add(self, epoch: Epoch, error: Exception) -> None:
        """Record that a step of the promotion for `epoch` has failed."""
        now = time.monotonic()
        if epoch != self._epoch:
            self._failures = self._failures + 1 if now - self._until < STAND_BACK_S[1] else 1
        self._epoch, self._why = epoch, " ".join(str(error).split())
        self._until = now + back_off_s(self._failures, *STAND_BACK_S)

    def why(self, record: Memory) -> str:
        """Return the error during the pause. The pause ends early when the instance moves on to a newer epoch."""
        is_current = isinstance(record, Record) and record.floor == self._epoch and record.asking is None
        return self._why if is_current and time.monotonic() < self._until else ""
