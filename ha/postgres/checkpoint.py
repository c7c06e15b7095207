"""Write dirty buffers while clients are still served, so that a planned shutdown has little left to write."""

from __future__ import annotations

import logging
import time
from collections.abc import Sequence

import psycopg2.extensions

__all__ = ["CHECKPOINTS_S", "HURRIED_S", "checkpoint_before_shutdown", "is_worth_repeating"]

log = logging.getLogger("ha.checkpoint")
CHECKPOINTS_S = 600.0
"""The timeout of all checkpoints together. It is long, because clients wait for whatever remains unwritten."""
HURRIED_S = 10.0
"""The timeout while the volume is filling up."""
QUICK_S = 1.0


def is_worth_repeating(durations: Sequence[float]) -> bool:
    """Return whether to run another checkpoint after checkpoints that took these numbers of seconds.

    Clients dirty more buffers during a long checkpoint. Repeating helps only while the disk is clearly faster than they
    are, so each checkpoint must take less than half the time of the one before.
    """
    *earlier, last = durations
    return last > QUICK_S and (not earlier or last < earlier[-1] / 2)


def checkpoint_before_shutdown(primary: psycopg2.extensions.cursor, within_s: float) -> None:
    """Run checkpoints until another would not help. Raises psycopg2.Error, also when `within_s` has passed."""
    deadline, durations = time.monotonic() + within_s, list[float]()
    while not durations or is_worth_repeating(durations):
        began = time.monotonic()
        primary.execute("SET statement_timeout = %s", (max(1, round(1000 * (deadline - began))),))
        primary.execute("CHECKPOINT")
        durations.append(time.monotonic() - began)
        log.info("the checkpoint before the shutdown took %.1f s", durations[-1])
    primary.execute("RESET statement_timeout")
