"""Upload several WAL segments at once, and report them as archived strictly in order (backup rule B2).

One upload mostly waits for the repository, so one at a time cannot keep up with a bulk load. A segment's upload starts
only when every segment that is WINDOW or more before it is archived. A primary that fails can therefore leave holes
only among the archive's last WINDOW segments, and the next primary fills them.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable, Collection, Generator, Iterable
from concurrent.futures import Future, wait

from ha.postgres.wal.wal_names import Segment

__all__ = ["WINDOW", "in_order", "unbroken_end"]

WINDOW = 8
"""The most uploads at a time. A later release must not search fewer segments for holes than this one may leave."""


def in_order(
    segments: Iterable[Segment], push: Callable[[Segment], bool], window: Callable[[], int]
) -> Generator[tuple[Segment, bool]]:
    """Run `push` for up to `window()` segments at once, and yield each segment and its result in the given order.

    An exception of `push` is raised in that segment's place. Closing the iterator waits for the running uploads.
    """
    running: deque[tuple[Segment, Future[bool]]] = deque()
    waiting = iter(segments)
    try:
        while True:
            while (not running or len(running) < window()) and (segment := next(waiting, None)):
                running.append((segment, _start(push, segment)))
            if not running:
                return
            first, upload = running.popleft()
            yield first, upload.result()
    finally:
        wait([upload for _, upload in running])


def _start(push: Callable[[Segment], bool], segment: Segment) -> Future[bool]:
    """Call `push` in a daemon thread. An executor's thread would delay the agent's exit until the upload ends."""
    upload: Future[bool] = Future()

    def run() -> None:
        try:
            upload.set_result(push(segment))
        except Exception as error:  # noqa: BLE001  Raised again by result().
            upload.set_exception(error)

    threading.Thread(target=run, name="archive-push", daemon=True).start()
    return upload


def unbroken_end(
    last: int, stored: Collection[int], on_disk: Collection[int], backups: Collection[int]
) -> int:
    """Return the number of the segment after which archiving continues: the one before the first hole, or `last`.

    last: the archive's last segment.
    stored, on_disk: those of `last` and the WINDOW segments before it that are in the archive, and in pg_wal.
    backups: the segments in which backups begin. A hole that cannot be filled is ignored if archiving has already
        continued with a later backup.
    """
    for number in range(min(stored, default=last), last):
        if number not in stored and (
            number in on_disk or not any(number < first <= last for first in backups)
        ):
            return number - 1
    return last
