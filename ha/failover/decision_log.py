"""Keep this agent's last decisions, and copy them and the failovers to the volume, so that both outlive a restart.

Only people read any of it. So the file is read and written by a thread of its own, and is never synced: that would
compete with the record of the vote just when decisions are taken.
"""

from __future__ import annotations

import json
import logging
import threading
from collections.abc import Iterable
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from ha.base.atomic_file import put
from ha.base.periodic import Every
from ha.failover.failover_log import Failovers

__all__ = ["Decision", "Decisions", "History"]

log = logging.getLogger("ha.history")
FILE = "history.json"
KEPT = 100
MOST_CHARACTERS = 500
MOST_BYTES = 2**20
PREFIX = "decision "
ROUTINE = "decision back up"
"""Scheduled backups would push all else out of a quiet cluster's history; `ha backups` lists them."""
LAST_WRITE_S = 0.5


@dataclass(frozen=True)
class Decision:
    """One `decision` line of the log, with its time in UTC (ISO 8601)."""

    at: str
    what: str


class Decisions(logging.Handler):
    """Collects the log's last decisions in memory, the oldest first."""

    def __init__(self) -> None:
        super().__init__()
        self._adding = threading.RLock()
        self.known: tuple[Decision, ...] = ()

    def emit(self, record: logging.LogRecord) -> None:
        """Note the line if it is a decision. Like every handler it raises nothing into the code that logs."""
        try:
            line = record.getMessage()
        except (TypeError, ValueError):
            return
        if line.startswith(PREFIX) and not line.startswith(ROUTINE):
            at = datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds")
            self.add(later=[Decision(at, line.removeprefix(PREFIX)[:MOST_CHARACTERS])])

    def add(self, *, earlier: Iterable[Decision] = (), later: Iterable[Decision] = ()) -> None:
        """Put decisions before and after the known ones."""
        with self._adding:
            self.known = (*earlier, *self.known, *later)[-KEPT:]

    def to_json(self) -> dict[str, Any]:
        """Return the body of GET /decisions."""
        return {"decisions": [asdict(one) for one in self.known]}


class History:
    """The file on the volume. It lies beside the data, where no clone copies it and no release looks for anything."""

    def __init__(self, volume: Path, failovers: Failovers, decisions: Decisions) -> None:
        self._file, self._failovers, self._decisions = volume / FILE, failovers, decisions
        self._lock = threading.Lock()
        self._written: Any = None
        self._nothing = self._now()

    def keep(self) -> None:
        """Read the file the first time, and write it whenever there is news. Raises OSError."""
        with self._lock:
            if self._written is None:
                self._written = self._recall()
            if (now := self._now()) != self._written:
                put(self._file, json.dumps(now))
                self._written = now

    def close(self) -> None:
        """Write the decisions of a pod's end, without waiting long for a disk that hangs."""
        last = threading.Thread(target=Every("history", 0, self.keep).once, name="history", daemon=True)
        last.start()
        last.join(LAST_WRITE_S)

    def _now(self) -> dict[str, Any]:
        return self._failovers.to_json() | self._decisions.to_json()

    def _recall(self) -> Any:
        """Learn what the file says, and return that."""
        try:
            with self._file.open("rb") as opened:
                raw = json.loads(opened.read(MOST_BYTES))
            earlier = [Decision(str(one["at"]), str(one["what"])) for one in raw["decisions"]]
            self._failovers.hear(raw)
        except FileNotFoundError:
            return self._nothing
        except (OSError, ValueError, KeyError, TypeError, RecursionError) as error:
            log.warning("%s is of no use, the history begins anew: %r", self._file, error)
            return self._nothing
        self._decisions.add(earlier=earlier)
        return raw
