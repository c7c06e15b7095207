"""Reads the writes that image/driver.py has attempted, and measures what an application's users would see."""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from dataclasses import dataclass
from itertools import pairwise

from e2e.support.waiting import eventually
from kube_flask.chaos.deadlines import DEADLINES

__all__ = ["STORED", "Attempt", "Outcome", "Writer"]

STORED = {
    "gitea": "SELECT name FROM issue",
    "synapse": "SELECT json::json #>> '{content,body}' FROM event_json",
    "graphile": "SELECT token FROM done",
}
"""Each application's query for its writes. Gitea's API can report success while its database fails."""
STEADY_WRITES = 9
REQUEST_S = 15
"""The driver's timeout. An attempt is printed only when it has ended."""


@dataclass(frozen=True)
class Attempt:
    """One write, with times since the epoch."""

    token: str
    began: float
    ended: float
    error: str


@dataclass(frozen=True)
class Outcome:
    """What happened to the writes since some event."""

    downtime_s: float
    """The longest time without an acknowledged write, or that an acknowledged write took."""
    last_error_s: float
    """How long after the event the last failed write began. Writes can fail while others succeed."""
    errors: int


@dataclass(frozen=True)
class Writer:
    """A running application."""

    application: str
    log: Callable[[], str]

    def attempts(self) -> list[Attempt]:
        """Return all attempts in the order of their end. Raises AssertionError if the application has exited."""
        lines = self.log().splitlines()
        assert all(line.startswith("{") for line in lines), "\n".join(lines[-40:])
        return [Attempt(**json.loads(line)) for line in lines]

    def wait_steady(self, within: float = DEADLINES.served) -> None:
        """Wait until several writes in a row that began after this call have succeeded."""
        now = time.time()
        eventually(
            lambda: [one.error for one in self.attempts() if one.began > now][-STEADY_WRITES:],
            ([""] * STEADY_WRITES).__eq__,
            within=within,
        )

    def since(self, event: float) -> Outcome:
        """Return the outcome of the attempts that ended after `event`. Call `wait_steady` first."""
        attempts = [one for one in self.attempts() if one.ended > event]
        acknowledged = [one for one in attempts if not one.error]
        gaps = [later - earlier for earlier, later in pairwise([event, *(one.ended for one in acknowledged)])]
        waits = [one.ended - one.began for one in acknowledged]
        failed = [max(one.began - event, 0) for one in attempts if one.error]
        return Outcome(round(max(*gaps, *waits), 2), round(max(failed, default=0), 2), len(failed))

    def assert_nothing_lost(self, sql: Callable[[str], str]) -> int:
        """Assert that the database that `sql` queries has every acknowledged write, and return their number."""
        acknowledged = {one.token for one in self.attempts() if not one.error}
        assert acknowledged
        assert acknowledged - set(sql(STORED[self.application]).split()) == set()
        return len(acknowledged)
