"""`ha restore --wait`: show the progress of a restore in place, until the cluster serves the restored data."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from typing import Any

from ha.base.settings import Settings
from ha.commands.interrupts import INTERRUPTED, say
from ha.commands.restore_done import why_unfinished
from ha.commands.restore_steps import refused
from ha.commands.status import collect

__all__ = ["wait_for_restore"]

POLL_S, REPORT_S = 2.0, 15.0
FAILING_S = 120.0
"""The agent retries a failed restore. A restarted repository, or an earlier restore's error, is over in less."""
SETTLE_S = 60.0
"""How long the poolers and the last standby get once a primary has a standby. A clone of a large one takes longer."""
FAILURES = ("the restore failed", "the last attempt failed")
"""How an instance's note reports a failure (ha/decider/executor.py, ha/backup/restore/restore_from_backup.py)."""


def wait_for_restore(settings: Settings) -> int:
    """Return 0 once the restored data is on a primary and a standby, or 1 if the restore keeps failing."""
    try:
        return _wait(settings)
    except KeyboardInterrupt:
        refused("stopped waiting; the restore goes on: see `kube-flask status`")
        return INTERRUPTED


def _wait(settings: Settings) -> int:
    began = shown_at = unfailed_at = unfinished_at = time.monotonic()
    shown = ""
    while True:
        report, now = collect(settings), time.monotonic()
        unfinished, failure = why_unfinished([dict(node) for node in report.nodes]), _failure(report.nodes)
        unfinished_at, unfailed_at = now if unfinished else unfinished_at, unfailed_at if failure else now
        if not unfinished and (not report.why or now - unfinished_at > SETTLE_S):
            say(f"ha restore: complete after {now - began:.0f} s")
            for problem in report.why:
                say(f"Not healthy yet: {problem}")
            say(
                "Check your data. Then delete the data from before the restore with `kube-flask restore --done`."
            )
            return 0
        if now - unfailed_at > FAILING_S:
            return refused(
                f"{failure}\nThe old data is still there. Fix the cause, or restore another target."
            )
        line = failure or _step(report.nodes, unfinished) or report.why[0]
        if line != shown or now - shown_at >= REPORT_S:
            say(f"{now - began:4.0f} s  {line}")
            shown, shown_at = line, now
        time.sleep(POLL_S)


def _failure(nodes: Sequence[Mapping[str, Any]]) -> str:
    notes = (f"{node['name']}: {node.get('note', '')}" for node in nodes)
    return next((note for note in notes if any(words in note for words in FAILURES)), "")


def _step(nodes: Sequence[Mapping[str, Any]], unfinished: str | None) -> str:
    """Return what is still missing, with the note of the first instance, which restores the backup."""
    first = nodes[0]
    note = first.get("note") or first.get("error")
    return f"{unfinished} ({first['name']}: {note})" if unfinished and note else unfinished or ""
