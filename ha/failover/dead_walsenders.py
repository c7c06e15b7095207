"""Terminate the walsenders of standbys that are down, and keep those of standbys that are only slow.

A walreceiver sends no message while it waits for an fsync, so a short wal_sender_timeout disconnects standbys with slow
disks. Such a standby then acknowledges nothing until it has replayed its whole backlog. So wal_sender_timeout is long,
and the agent applies the short timeout only if the standby's agent is unreachable or reports that it is not streaming.
A dead standby's walsender must go: it keeps the replication slot active, and logical replication consumers wait for it.
"""

from __future__ import annotations

import signal
import time
from collections.abc import Iterable

from ha.base.process import send
from ha.base.settings import Settings
from ha.base.terminations import Reason, record
from ha.postgres.limits.backends import is_walsender
from ha.postgres.limits.cpu_priority import title_of
from ha.postgres.monitoring.progress import Walsender
from ha.postgres.monitoring.status import Answers, NodeStatus

__all__ = ["DeadWalsenders", "is_vouched_for"]


def is_vouched_for(standby: NodeStatus | None) -> bool:
    """Return whether a standby's agent responds, and reports that it streams or that PostgreSQL's state is unknown."""
    return standby is not None and (standby.streaming or standby.role == "starting")


class DeadWalsenders:
    """Tracks how long each walsender has had no message from its standby."""

    def __init__(self, settings: Settings) -> None:
        self._timeout_s = settings.timing.wal_sender_timeout_s
        self._instances = {one.name for one in settings.possible}
        self._since: dict[tuple[int, str | None], float] = {}
        self._terminated: set[int] = set()

    def terminate(self, walsenders: Iterable[Walsender], answers: Answers) -> None:
        """Terminate the walsenders of standbys that are silent for too long. `walsenders` must be a fresh poll."""
        self._terminate_again()
        now = time.monotonic()
        sending = (one for one in walsenders if one.state in ("catchup", "streaming"))
        ours = {(one.pid, one.replied): one for one in sending if one.name in self._instances}
        self._since = {key: self._since.get(key, now) for key in ours}
        for key, one in ours.items():
            silent_s = now - self._since[key]
            is_dead = silent_s >= self._timeout_s and not is_vouched_for(answers.get(one.name))
            if is_dead and one.pid not in self._terminated:
                why = f"it has been silent for {silent_s:.0f} s"
                record(Reason.SILENT_STANDBY, f"the walsender of {one.name}", why)
                send(one.pid, signal.SIGTERM)
                self._terminated.add(one.pid)

    def _terminate_again(self) -> None:
        """Repeat SIGTERM to the terminated walsenders that still exist.

        A terminated walsender first sends its error message, which blocks while its socket is full. Only another
        SIGTERM ends that, and a fast shutdown waits for it. So this step needs no poll, which a shutdown would refuse.
        """
        self._terminated = {pid for pid in self._terminated if is_walsender(title_of(pid))}
        for pid in self._terminated:
            send(pid, signal.SIGTERM)
