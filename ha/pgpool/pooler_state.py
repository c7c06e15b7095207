"""The state of one pooler pod. The agent's loop writes it, and the HTTP threads read it.

A round is one pass of that loop. It compares pgpool's view (its list of backends) with the instances' own answers. A
symptom is a problem that a round has found, and a numbered rule in reconcile.py names the action that corrects it.
"""

from __future__ import annotations

import time
from collections import Counter
from dataclasses import asdict
from pathlib import Path
from typing import Any

from ha.base.process import Heartbeat
from ha.base.settings import Settings
from ha.pgpool import children
from ha.pgpool.pgbouncer_control import PooledPort
from ha.pgpool.process import Pgpool
from ha.pgpool.servers import Observer
from ha.pgpool.session_gate import SessionGate
from ha.pgpool.status import PoolFacts, view_primary
from ha.pgpool.wakeup import Wakeup

__all__ = ["Pool"]


class Pool:
    """Holds pgpool, PgBouncer, the observer of the instances, and the results of the last round."""

    def __init__(self, settings: Settings, run: Path) -> None:
        self.settings = settings
        self.heart = Heartbeat()
        self.pgpool = Pgpool(settings, run, self.heart)
        self.gate = SessionGate(settings, run)
        self.pooled = (
            PooledPort(settings, settings.pooled, run, self.heart.beat, self.gate)
            if settings.pooled
            else None
        )
        self.woken = Wakeup()
        self.observer = Observer(settings, self.woken.set, self.wake)
        self.facts = PoolFacts(None, ())
        self.agreed_at = time.monotonic()
        self.since: dict[str, float] = {}
        """When each current symptom began (monotonic seconds)."""
        self.taken: Counter[tuple[int, str]] = Counter()
        """How often each (rule, action) was taken."""
        self.last: dict[str, Any] | None = None
        """The last action, as shown in /status."""

    def wake(self) -> None:
        """Start a new round at once, because an instance was promoted. A round in progress is cut short."""
        self.woken.set()
        self.observer.notify_promotion()

    @property
    def agreed_s(self) -> float:
        """Seconds since pgpool last routed writes to the actual primary."""
        return time.monotonic() - self.agreed_at

    @property
    def usage(self) -> children.Usage:
        """The current number of clients and backend connections."""
        return children.count(
            children.read_children(self.pgpool.children),
            children.open_sockets(),
            children.own_sockets(),
            self.settings.port,
            self.settings.pgpool.num_init_children,
            self.pgpool.refused,
        )

    def status(self) -> dict[str, Any]:
        """Return the body of /status: pgpool's view, the actual primary and the last action."""
        facts, believed, probe = self.facts, view_primary(self.facts.view or ()), self.observer.probe
        return {
            "name": self.settings.me,
            "primary": believed.name if believed else None,
            "truth": facts.truth.name if facts.truth else None,
            "names_in_doubt": facts.doubt,
            "backends": [asdict(b) | {"pg_role": facts.node(b.name).role} for b in facts.view or ()],
            "ready": probe.ready,
            "probe": probe.last,
            "crowd": asdict(self.usage),
            "facts": facts.to_json(),
            "waiting": sorted(self.since),
            "last_action": self.last,
            "failpoints": self.settings.failpoints.active,
        }
