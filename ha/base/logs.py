"""Set up the log, and keep repeated failures from flooding it.

ERROR means that an operator must act. A failure that the agent retries or repairs is a WARNING until it lasts.
"""

from __future__ import annotations

import logging
import math
import os
import re
import time
from typing import TextIO

__all__ = [
    "LASTING_FAILURES",
    "LASTING_S",
    "Crashes",
    "FailureLog",
    "choose_log_level",
    "failure_level",
    "log_to",
    "one_line",
]

LEVEL = "HA_LOG_LEVEL"
FAILURES_IN_A_ROW = 5
"""A PostgreSQL that does not start is recloned after four failures, so only the fifth needs an operator."""
REPEAT_S = 60.0
LASTING_S, LASTING_FAILURES = 120.0, 3
"""A failure lasts once it has reached both. A rare task can fail twice by meeting two failovers."""
SERIES_S = 600.0
"""Crashes that are at most this far apart count as in a row."""
CANNOT_CONNECT_NOW = "the database system is "
"""How PostgreSQL's refusal of a login begins while it starts, recovers or shuts down (SQLSTATE 57P03)."""


class _OneLineFormatter(logging.Formatter):
    """Keeps each message on the line that has its time and level. A traceback keeps its own lines."""

    def formatMessage(self, record: logging.LogRecord) -> str:
        return one_line(super().formatMessage(record))


def log_to(stream: TextIO) -> None:
    """Send log lines to this stream. Each entry point calls this once."""
    handler = logging.StreamHandler(stream)
    handler.setFormatter(_OneLineFormatter("%(asctime)s %(levelname)s %(name)s %(message)s"))
    logging.basicConfig(level=logging.INFO, handlers=[handler])


def choose_log_level() -> None:
    """Apply HA_LOG_LEVEL. Only the agents do: commands inherit the variable, and programs parse their output."""
    log, level = logging.getLogger("ha"), os.environ.get(LEVEL, "").lower()
    if level == "debug":
        log.setLevel(logging.DEBUG)
    elif level not in ("", "info"):
        log.warning("%s must be info or debug, not %r; using info", LEVEL, level)


def one_line(text: object) -> str:
    """Return the text without line breaks, of which libpq's errors have several."""
    return " ".join(filter(None, map(str.strip, str(text).splitlines())))


def failure_level(in_a_row: int) -> int:
    """Return the level for a failure that the agent retries, and that has happened this many times in a row."""
    return logging.ERROR if in_a_row >= FAILURES_IN_A_ROW else logging.WARNING


class Crashes:
    """Counts a program's crashes in a row. The restart back-off does not: it forgets them after a run of seconds."""

    def __init__(self) -> None:
        self._count, self._at = 0, -math.inf

    def level(self, now: float) -> int:
        """Count a crash, and return the level at which to log it."""
        self._count, self._at = 1 if now - self._at > SERIES_S else self._count + 1, now
        return failure_level(self._count)


class FailureLog:
    """Logs the failures of a loop that retries: each one once a minute, and as an ERROR once they last."""

    def __init__(self, log: logging.Logger) -> None:
        self._log = log
        self.in_a_row = 0
        """The number of failures that were reported since the last reset."""
        self._since = self._logged_at = -math.inf
        self._logged: tuple[int, str] | None = None

    def reset(self) -> None:
        """Begin a new series with the next failure, as after a success."""
        self.in_a_row = 0

    def report(self, what: str, error: Exception | str) -> None:
        """Log `what: error`. A PostgreSQL that is starting or stopping is no reason for a warning, until that lasts."""
        now, line = time.monotonic(), f"{what}: {str(error).strip()}"
        self._since, self.in_a_row = self._since if self.in_a_row else now, self.in_a_row + 1
        is_lasting = now - self._since >= LASTING_S and self.in_a_row >= LASTING_FAILURES
        is_expected = CANNOT_CONNECT_NOW in line
        level = logging.ERROR if is_lasting else logging.INFO if is_expected else logging.WARNING
        # A process ID, a time or a longer back-off does not make it another failure.
        failure = level, re.sub(r"\d+", "", line)
        if failure == self._logged and now - self._logged_at < REPEAT_S:
            level = logging.DEBUG
        else:
            self._logged, self._logged_at = failure, now
        self._log.log(level, line)
