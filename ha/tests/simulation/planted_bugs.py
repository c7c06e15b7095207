"""Bugs that the simulation must find. Each replaces a constant, function or class of the agent, by its name."""

from __future__ import annotations

import math
from typing import Any

from ha.decider.decide import RULES, finish_promotion
from ha.decider.state import State
from ha.failover.resync import Resync
from ha.quorum.record import Epoch, Position
from ha.tests.simulation.fakes import Inert


def _without_cancel(*parts: Any) -> Resync:
    *first, _, scan = parts
    return Resync(*first, lambda: None, scan)


BUGS: dict[str, dict[str, Any]] = {
    # The other instances wait for a winner whose promotion hangs.
    "endless-wait": {"PROMOTING_S": math.inf},
    # A primary whose WAL flush waits behind other writes counts as stalled.
    "slow-is-dead": {"SLOW_DISK_S": 0.0},
    # The primary does not have its standbys replaced first.
    "two-switchovers": {"RolloutOrder": Inert},
    # A candidate counts the votes of instances that are ahead of it.
    "lost-write": {"position": lambda *_: Position(Epoch(0), 0)},
    # An instance whose promotion fails keeps winning.
    "endless-promotion": {"STAND_BACK_S": (0.0, 0.0)},
    # No standby fetches the WAL of one that cannot become primary.
    "no-fetch": {"wal_source": lambda _: None},
    # Two empty instances wait for each other's vote records.
    "mutual-wait": {"peers_for_rebuild": lambda now: now.peers(now.everyone)},
    # A primary beside empty instances stays primary, so `ha unlock` refuses.
    "empty-witnesses": {"witnesses": lambda _, answers: sum(map(bool, answers.values()))},
    # A primary that has lost a database stays primary.
    "damaged-primary": {"DAMAGED_S": math.inf},
    # A crashed primary finishes its start although it has been replaced.
    "deposed-start": {"RULES": {**RULES, State.PROMOTING: (finish_promotion,)}},
    # pg_rewind goes on after SIGTERM.
    "deaf-rewind": {"REWIND_GRACE_S": math.inf},
    # `ha unlock` refuses the standby of a single instance.
    "non-voting-copy": {"_has_lost_only_voter": lambda *_: False},
    # A clone goes on during `ha restore`.
    "deaf-clone": {"Resync": _without_cancel},
    # A restore goes on after SIGTERM, or after the next `ha restore`.
    "deaf-restore": {"RULES": {**RULES, State.INITIALIZING: ()}},
    # A standby deposes the primary of `ha unlock` while the others are being cloned.
    "futile-election": {"lacks_voters": lambda _: False, "would_lose": lambda *_: False},
    # The status does not show the error of a step that keeps failing.
    "hidden-error": {"ERROR_SHOWN_S": 0.0},
    # The status names no command when all data is lost.
    "no-advice": {"_has_lost_all_data": lambda _: False},
}
