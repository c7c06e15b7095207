"""Check a point-in-time recovery against the clients' history, without relying on synchronized clocks.

An SQL call sets the recovery target. Writes that were acknowledged before the call began must be in the restored
cluster, and writes that began after it returned must not. Writes in between may or may not be. If the target is a time,
the call is the query that reads the clock, and its interval is widened by that clock's possible error.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass

from kube_flask.chaos.checkers.verdict import RESTORED, Finding, finding
from kube_flask.chaos.events import Operation


@dataclass(frozen=True)
class Call:
    """When the call that set the recovery target began and returned, on the history's clock."""

    begun: float
    returned: float


def restored(operations: Iterable[Operation], call: Call, values: Collection[str]) -> list[Finding]:
    """Find the writes that the restored cluster lacks, and those that are later than its target.

    `operations` must be the writes to the table from which `values` were read.
    """
    there, lacking, late = set(values), [], []
    for op in operations:
        if op.outcome == "ok" and op.completed < call.begun and op.value not in there:
            lacking.append(f"{op.value}, acknowledged {call.begun - op.completed:.3f} s before")
        # The row of a retry may be that of its first attempt, which is checked by itself.
        elif op.sent > call.returned and op.value in there and not op.is_retry:
            late.append(f"{op.value}, begun {op.sent - call.returned:.3f} s after")
    return [
        *finding(RESTORED, "the restored cluster lacks acknowledged writes", lacking),
        *finding(RESTORED, "the restored cluster has later writes", late),
    ]
