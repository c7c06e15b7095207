"""Enlarge the volume of a restore that turns out to need more space than was planned.

Only the replay shows how much the WAL adds to a backup. Growth by usage does not help next to the data that
`ha restore` has set aside, because that data does not count.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable

from ha.postgres.cloning.clone import Abandoned
from ha.postgres.data_directory import Volume, bytes_in

__all__ = ["RESIZE_S", "SPARE", "grow_if_short", "wait_for_space"]

log = logging.getLogger("ha.restore")
SPARE = 1.25
"""The restored data gets a quarter more than its backup, for the WAL that is replayed."""
RESIZE_S, POLL_S = 600.0, 1.0


def grow_if_short(volume: Volume, beat: Callable[[], None]) -> bool:
    """On a nearly full volume, request space for half of the restored data. Return whether it can come.

    Raises OSError.
    """
    space = volume.disk_space()
    if space is None or not space.is_short:
        return False
    return volume.request_free_space(max(bytes_in(volume.incoming, beat) // 2, 2 * space.bound))


def wait_for_space(volume: Volume, beat: Callable[[], None], unwanted: Callable[[], str | None]) -> bool:
    """After a failed replay, enlarge the volume if it is full. Return whether the replay can continue.

    Raises Abandoned and OSError.
    """
    if not (_is_full(volume) and grow_if_short(volume, beat)):
        return False
    # PostgreSQL removes this file when it ends the recovery. Without it, a start would replay WAL beyond the target.
    if not (volume.incoming / "recovery.signal").exists():
        return False
    log.warning("the replay has filled the volume, and waits until that has grown")
    deadline = time.monotonic() + RESIZE_S
    while _is_full(volume):
        beat()
        if why := unwanted():
            raise Abandoned(why)
        if time.monotonic() > deadline:
            return False
        time.sleep(POLL_S)
    return True


def _is_full(volume: Volume) -> bool:
    return (space := volume.disk_space()) is not None and space.is_full
