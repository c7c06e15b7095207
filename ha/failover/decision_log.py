"""Collect this agent's recent decisions, and save them and the recent failovers on the volume to survive a restart.

The file is for operators only; no decision depends on it. So a separate thread reads and writes it, and it is never
fsynced: that would compete with the vote record's fsync during a failover.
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
from ha.base.periodic import PeriodicTask
from ha.failover.failover_log import Failovers

__all__ = ["Decision", "Decisions", "History"]

log = logging.getLogger("ha.history")
FILE = "history.json"
MAX_ENTRIES = 100
MAX_CHARACTERS = 500
MAX_BYTES = 2**20
PREFIX = "decision "
ROUTINE = "decision back up"
"""Scheduled backups are left out, or they would fill the history of a quiet cluster. `ha backups` lists them."""
LAST_WRITE_S = 0.5


@dataclass(frozen=True)
class Decision:
    """One `decision` line of the log, with its time in UTC (ISO 8601)."""

    at: str
    what: str


class Decisions(logging.Handler):
    """A log handler that keeps the most recent `decision` lines in memory, oldest first."""

    def __init__(self) -> None:
        super().__init__()
        self._adding = threading.RLock()
        self.known: tuple[Decision, ...] = ()

    def emit(self, record: logging.LogRecord) -> None:
        """Store the line if it is a decision. Like every log handler, this never raises into the code that logs."""
        try:
            line = record.getMessage()
        except (TypeError, ValueError):
            return
        if line.startswith(PREFIX) and not line.startswith(ROUTINE):
            at = datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds")
            self.add(later=[Decision(at, line.removeprefix(PREFIX)[:MAX_CHARACTERS])])

    def add(self, *, earlier: Iterable[Decision] = (), later: Iterable[Decision] = ()) -> None:
        """Insert decisions before and after the stored ones."""
        with self._adding:
            self.known = (*earlier, *self.known, *later)[-MAX_ENTRIES:]

    def to_json(self) -> dict[str, Any]:
        """Return the body of GET /decisions."""
        return {"decisions": [asdict(one) for one in self.known]}


class History:
    """Reads and writes history.json.

    The file is outside PGDATA, so a clone does not copy it. Releases that do not know the file ignore it.
    """

    def __init__(self, volume: Path, failovers: Failovers, decisions: Decisions) -> None:
        self._file, self._failovers, self._decisions = volume / FILE, failovers, decisions
        self._lock = threading.Lock()
        self._written: Any = None
        self._empty = self._now()

    def save(self) -> None:
        """Load the file on the first call, and write it whenever its content has changed. Raises OSError."""
        with self._lock:
            if self._written is None:
                self._written = self._load()
            if (now := self._now()) != self._written:
                put(self._file, json.dumps(now))
                self._written = now

    def close(self) -> None:
        """Save the last decisions when the pod terminates, without waiting long for a hung disk."""
        last = threading.Thread(
            target=PeriodicTask("history", 0, self.save).once, name="history", daemon=True
        )
        last.start()
        last.join(LAST_WRITE_S)

    def _now(self) -> dict[str, Any]:
        return self._failovers.to_json() | self._decisions.to_json()

    def _load(self) -> Any:
        """Load the file's decisions and failovers into memory, and return its content."""
        try:
            with self._file.open("rb") as opened:
                raw = json.loads(opened.read(MAX_BYTES))
            earlier = [Decision(str(one["at"]), str(one["what"])) for one in raw["decisions"]]
            self._failovers.merge_json(raw)
        except FileNotFoundError:
            return self._empty
        except (OSError, ValueError, KeyError, TypeError, RecursionError) as error:
            log.warning("%s is unusable, starting with an empty history: %r", self._file, error)
            return self._empty
        self._decisions.add(earlier=earlier)
        return raw
