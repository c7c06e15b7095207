"""Make one trial copy and discard it. It finds what only a copy finds, before the applications notice anything.

With `move.pause` it has the rows, and so measures the pause. Before a restart of the source it has only the schema.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Mapping
from dataclasses import replace

from ha.base.process import back_off_s
from ha.move.context import Context, Trial
from ha.move.scope import Scope
from ha.move.snapshot_copy import SnapshotCopy
from ha.move.source import Source
from ha.move.state import State

__all__ = ["follow", "start_once"]

log = logging.getLogger("ha.move")
RETRY_S, RETRY_MAX_S = 15.0, 3600.0


def start_once(move: Context, state: State, copy: SnapshotCopy, owners: Mapping[str, str]) -> list[str]:
    """Start the trial unless it has passed, and return what blocks the move. The checks must have just passed."""
    memory = move.memory
    if memory.trial is not None:
        memory.notes = list(dict.fromkeys([*memory.notes, *memory.trial.notes]))
        memory.checked, memory.restarted_because = copy, ""
    elif time.monotonic() < memory.trial_at:
        return [
            f"the trial copy failed ({memory.trial_error}). It runs again later, or after `kube-flask move start`"
        ]
    else:
        move.save(
            replace(state, phase="copying", copies=state.copies + 1, is_loaded=True, is_published=move.pauses)
        )
        copy.start_trial(owners, with_rows=move.pauses)
        memory.replica = copy
    return []


def follow(move: Context, scope: Scope, state: State, source: Source, copy: SnapshotCopy) -> list[str]:
    """When the trial has ended, record its outcome. The next step then discards its data."""
    memory = move.memory
    if why := copy.why_invalid(scope, source):
        log.warning("move: the trial copy failed: %s", why)
        memory.failures, memory.trial_error = memory.failures + 1, why
        memory.trial_at = time.monotonic() + back_off_s(memory.failures, RETRY_S, RETRY_MAX_S)
    elif copy.copy_s is None:
        return []
    else:
        log.info("move: the trial copy took %.1f s", copy.copy_s)
        memory.failures, memory.trial = 0, Trial(copy.copy_s, copy.notes)
    move.forget_replica()
    move.save(replace(state, phase="checking"))
    return []
