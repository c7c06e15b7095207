"""Failpoints: named switches that disable a safeguard or widen a race, to show that the chaos suite detects it.

All are off by default. An agent takes them only from ha.json, and only if that also has `"failpoints_enabled": true`.
Active failpoints appear at the start of its log and in its /status.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

__all__ = ["FAILPOINTS", "OFF", "Failpoint", "Failpoints"]

log = logging.getLogger("ha.failpoints")
STEP_S = 0.1


@dataclass(frozen=True)
class Failpoint:
    """One failpoint: a switch (value true) if `most_s` is 0, else a delay of up to `most_s` seconds."""

    name: str
    does: str
    most_s: float = 0

    def is_valid(self, value: Any) -> bool:
        """Return whether `value` is allowed for this failpoint in ha.json."""
        if not self.most_s:
            return value is True
        return isinstance(value, int | float) and not isinstance(value, bool) and 0 < value <= self.most_s


FAILPOINTS: Mapping[str, Failpoint] = {
    point.name: point
    for point in (
        Failpoint("gate-open", "instance: every promotion is allowed, whatever the vote says"),
        Failpoint("promise-volatile", "instance: the agent forgets its votes when it restarts"),
        Failpoint("lock-off", "instance: concurrent decisions do not take the vote's lock"),
        Failpoint("lineage-off", "instance: a vote compares only LSNs, and ignores which primary wrote them"),
        Failpoint("fence-off", "instance: an isolated primary keeps running until it learns of a newer one"),
        Failpoint("detection-off", "instance: only repmgrd starts an election when the primary fails"),
        Failpoint("sync-off", "instance: a write is acknowledged before any standby has it"),
        Failpoint("module-off", "instance: a cancel ends a commit's wait, because the module is not loaded"),
        Failpoint("sync-of-three", "instance: one standby's acknowledgement suffices among five instances"),
        Failpoint("newcomers-confirm", "instance: acknowledgements of non-voting instances count"),
        # At most 15 s, because repmgrd's hook has 60 s for this delay and for repmgr's own promotion (40 s).
        Failpoint("hold-before-promote", "instance: delay between winning an election and the promotion", 15),
        Failpoint("hold-before-follow", "instance: delay before the choice of a primary is recorded", 15),
        Failpoint("hold-in-upgrade", "instance: delay at each step of a major upgrade", 15),
        Failpoint("hold-in-site-switch", "instance: delay after each step of a switch between sites", 15),
        Failpoint("long-branch", "instance: a primary without acknowledgements writes two more WAL segments"),
        Failpoint("archive-gate-open", "instance: WAL is archived before any standby has acknowledged it"),
        Failpoint("archive-refill-off", "instance: a new primary skips WAL that the old one did not archive"),
        Failpoint(
            "archive-slot-off", "instance: the agent relies on a slot for unarchived WAL, but has none"
        ),
        Failpoint(
            "archive-holds-stop", "instance: PostgreSQL archives WAL itself, which delays its shutdown"
        ),
        Failpoint("hold-off", "instance: a switchover does not pause PgBouncer"),
        Failpoint("hold-once", "instance: a switchover pauses PgBouncer once, and aborts what is still open"),
        Failpoint("removal-off", "instance: an unreachable pod stays in its Services"),
        Failpoint("status-blind", "instance: `ha status` ignores whether clients can log in and commit"),
        Failpoint("move-slow-steps", "instance: delay after each step of a move", 3),
        Failpoint("pooled-logins-go-on", "pooler: PgBouncer opens server connections until it is paused"),
        Failpoint("pooled-loss-unheld", "pooler: PgBouncer is not paused when the primary fails"),
        Failpoint(
            "pooled-cut-off-off", "pooler: clients that wait for a former primary are not disconnected"
        ),
        Failpoint("pooled-mark-off", "pooler: one PgBouncer client's session state leaks to the next"),
        Failpoint("superusers-admitted", "pooler: pgpool admits superusers, as PostgreSQL's own tests need"),
        Failpoint("reconciler-off", "pooler: the agent never corrects pgpool's view of the instances"),
        Failpoint("reconciler-late", "pooler: delay before the agent corrects pgpool's view", 60),
    )
}


@dataclass(frozen=True)
class Failpoints:
    """The active failpoints, by name."""

    active: Mapping[str, bool | float] = field(default_factory=dict)

    @classmethod
    def parse(cls, raw: Mapping[str, Any]) -> Failpoints:
        """Read `failpoints` and `failpoints_enabled` from the parsed ha.json. Raises ValueError."""
        enabled, wanted = raw.get("failpoints_enabled", False), raw.get("failpoints", {})
        if not isinstance(enabled, bool):
            raise ValueError(f"failpoints_enabled must be true or false, not {enabled!r}")
        if not isinstance(wanted, dict):
            raise ValueError(f"failpoints must be an object of name and value, not {wanted!r}")
        for name, value in wanted.items():
            point = FAILPOINTS.get(name)
            if point is None:
                raise ValueError(f"failpoints.{name} is not a failpoint; there are {', '.join(FAILPOINTS)}")
            if not point.is_valid(value):
                right = f"more than 0 and at most {point.most_s:g} seconds" if point.most_s else "true"
                raise ValueError(f"failpoints.{name} must be {right}, not {value!r}; leave it out to be safe")
        if wanted and not enabled:
            raise ValueError(
                f"failpoints.{next(iter(wanted))} switches a safety off and failpoints_enabled is not true; "
                "leave failpoints out"
            )
        return cls(dict(wanted))

    def on(self, name: str) -> bool:
        """Return whether a switch is on. An unknown name raises KeyError, so that a typo cannot go unnoticed."""
        return FAILPOINTS[name].name in self.active

    def seconds(self, name: str) -> float:
        """Return a delay's length, or 0 if it is not active. Raises KeyError for an unknown name."""
        return float(self.active[name]) if self.on(name) else 0.0

    def hold(self, name: str, beat: Callable[[], None]) -> None:
        """Wait for the delay if it is active, calling `beat` meanwhile. Raises KeyError for an unknown name."""
        seconds = self.seconds(name)
        if seconds:
            log.warning("failpoint %s: holding for %g s", name, seconds)
        deadline = time.monotonic() + seconds
        while (left := deadline - time.monotonic()) > 0:
            beat()
            time.sleep(min(STEP_S, left))

    def announce(self) -> None:
        """Log the active failpoints. An agent calls this once at its start."""
        for name, value in self.active.items():
            log.warning("failpoint %s = %s is ACTIVE: %s", name, value, FAILPOINTS[name].does)


OFF = Failpoints()
"""The default: no failpoint is active."""
