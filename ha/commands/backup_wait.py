"""`ha backup --wait`: request a backup, and wait until it can be restored or has failed."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

__all__ = ["Waiter", "wait_for_backup"]

POLL_S, REPORT_S = 2.0, 10.0
PATIENCE_S = 180.0
"""How long to wait while there is no primary, or while it reports an error. A failover or a retry takes less."""
LIMIT_S = 24 * 3600.0
MOST_PRIMARIES = 3
PROGRESS = {
    "waiting": "is about to start the backup",
    "running": "is copying the data",
    "archiving": "is archiving the backup's WAL",
}
Primary = Mapping[str, Any]
"""The primary's status."""


@dataclass(frozen=True)
class Progress:
    """What to tell the user. `code` is the exit code once the wait is over, and `is_stuck` starts PATIENCE_S."""

    text: str
    code: int | None = None
    is_stuck: bool = False
    label: str = ""


class Waiter:
    """Follows one backup. `request` asks the named primary for it, and returns an error message or ""."""

    def __init__(self, request: Callable[[str], str]) -> None:
        self._request = request
        self._asked: list[tuple[str, int]] = []
        """The names and epochs of the primaries that have accepted the request."""
        self._number = 0
        """How many requests the last of them had accepted before."""

    def poll(self, primary: Primary | None) -> Progress:
        """Return the progress. Request the backup first, and again from a new primary."""
        if primary is None or not primary.get("backup"):
            return Progress("no primary reports the state of the backups", is_stuck=True)
        name, status = primary["name"], primary["backup"]
        request = status["request"]
        if self._asked[-1:] != [(name, primary["leads"])] or (
            request["state"] == "abandoned" and request["number"] > self._number
        ):
            return self._ask(primary)
        if request["number"] <= self._number:
            return Progress(f"{name} does not know the request", is_stuck=True)
        if request["state"] == "done":
            return Progress(f"the backup {request['detail']} is complete", 0, label=request["detail"])
        if request["state"] == "failed":
            return Progress(f"the backup failed: {request['detail']}", 1)
        if status["error"] and request["state"] != "running":
            return Progress(f"the backup is not complete: {status['error']}", is_stuck=True)
        return Progress(f"{name} {PROGRESS[request['state']]}")

    def _ask(self, primary: Primary) -> Progress:
        name, status = primary["name"], primary["backup"]
        if len(self._asked) == MOST_PRIMARIES:
            return Progress(f"the backup failed: the primary changed {MOST_PRIMARIES} times", 1)
        if why := self._request(name):
            # A backup that began earlier may lack the latest writes, so wait for its end and then take another.
            return Progress(why, is_stuck=not status["running"])
        again = "the primary has changed, so the backup starts again: " if self._asked else ""
        self._asked.append((name, primary["leads"]))
        self._number = status["request"]["number"]
        return Progress(f"{again}{name} {PROGRESS['waiting']}")


def wait_for_backup(
    primary: Callable[[], Primary | None],
    request: Callable[[str], str],
    check: Callable[[str], str] = lambda label: "",
) -> int:
    """Print the progress until the backup is complete (0) or has failed (1).

    check: takes the complete backup's label, and returns why it is not what the user has asked for, or "".
    """
    waiter, shown = Waiter(request), ""
    began = shown_at = moved_at = time.monotonic()
    while True:
        progress, now = waiter.poll(primary()), time.monotonic()
        if progress.label and (why := check(progress.label)):
            progress = Progress(f"{progress.text}, but {why}", 1)
        line = f"ha backup: {progress.text} ({now - began:.0f} s)"
        moved_at = moved_at if progress.is_stuck else now
        if progress.code is not None:
            print(line, file=sys.stderr if progress.code else sys.stdout)
            return progress.code
        if now - moved_at > PATIENCE_S or now - began > LIMIT_S:
            print(f"{line}; gave up waiting, see `kube-flask status`", file=sys.stderr)
            return 1
        if progress.text != shown or now - shown_at >= REPORT_S:
            shown, shown_at = progress.text, now
            print(line, flush=True)
        time.sleep(POLL_S)
