"""Bugs that the simulation must find. Each replaces a constant, function or class of the agent, by its name."""

from __future__ import annotations

import math
from typing import Any

from ha.quorum.record import Epoch, Position
from ha.tests.simulation.fakes import Inert

BUGS: dict[str, dict[str, Any]] = {
    # The other instances wait for a winner whose promotion hangs.
    "endless-wait": {"PROMOTING_S": math.inf},
    # A primary whose WAL flush waits behind other writes counts as stalled.
    "slow-is-dead": {"SLOW_DISK_S": 0.0},
    # The primary does not have its standbys replaced first.
    "two-switchovers": {"RolloutOrder": Inert},
    # A candidate counts the votes of instances that are ahead of it.
    "lost-write": {"position": lambda *_: Position(Epoch(0), 0)},
}
