"""Check that two sites never both acknowledge writes. An operation's `server` is the site that answered it."""

from __future__ import annotations

import math
from bisect import bisect
from collections.abc import Iterable, Sequence

from kube_flask.chaos.events import Operation

__all__ = ["acknowledged_by_former_site"]


def acknowledged_by_former_site(
    operations: Iterable[Operation], switches: Sequence[tuple[float, str]]
) -> list[Operation]:
    """Return the writes that a site acknowledged although they were sent after its successor had acknowledged one.

    switches: in order, the time at which each switch was requested and its target; the first is the site at the start.
    """
    times = [at for at, _ in switches]
    acknowledged = [(op, max(bisect(times, op.completed) - 1, 0)) for op in operations if op.outcome == "ok"]
    first = dict.fromkeys(range(len(switches)), math.inf) | {0: -math.inf}
    for op, period in acknowledged:
        if op.server == switches[period][1]:
            first[period] = min(first[period], op.completed)
    return [op for op, period in acknowledged if op.server != switches[period][1] and op.sent > first[period]]
