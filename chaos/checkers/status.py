"""Check that `ha status` is not healthy once clients have failed for 15 s in a row.

A workload is one stream of client operations. An outage is a time in which a workload keeps trying, and none of its
attempts succeeds. The checker counts only the outages that a new SQL client would have too, because the status makes no
statement about old connections or about the demo application.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import chain, groupby

from kube_flask.chaos.checkers.gaps import by_workload
from kube_flask.chaos.checkers.history_index import HistoryIndex, kind_of, presences, present_in
from kube_flask.chaos.checkers.verdict import Finding, finding
from kube_flask.chaos.events import PATIENT, Operation, Read, Status

NOTICED_S = 15.0
"""From this long after the start of an outage, the status must not be healthy."""
LAG_S = 3.0
"""Clients may fail for this long after a healthy status, because Services learn of a recovery later than the agents."""
HUNG_S = 5.0
"""An attempt that takes longer shows an outage for as long as it waits, and not only at its start."""
SAMPLED_S = 25.0
"""An outage of this length must have a status sample."""
SESSIONS = ("-session", PATIENT)
"""Name suffixes of the workloads that keep their connections."""
CLIENTS_NODE = "control-plane"
"""Part of the name of the kind node through which all clients connect."""
NEARBY_S = 1.0
"""An instance was up at some time if it answered all SQL samples that are at most this far from that time."""


@dataclass(frozen=True)
class Outage:
    """The time from the start of the first unsuccessful attempt until the last evidence that clients still failed."""

    clients: str
    begin: float
    end: float


def is_sql_client(workload: str) -> bool:
    """Return whether a workload uses SQL, and must succeed whichever instance is primary."""
    return "@" not in workload and kind_of(workload) == "ledger"


def witnesses(history: HistoryIndex) -> dict[str, list[Operation | Read]]:
    """Return the attempts of each group of clients whose failure the status must report.

    Each workload that logs in for every attempt is a group. A session may hang on a dead connection while logins work,
    so sessions count only in a run without such a workload, and only while all of them fail.
    """
    attempts = by_workload(chain(history.operations, history.reads))
    clients = {name: of_it for name, of_it in attempts.items() if is_sql_client(name)}
    logins = {name: of_it for name, of_it in clients.items() if not name.endswith(SESSIONS)}
    return logins or {"all sessions": list(chain.from_iterable(clients.values()))}


def outages_of(clients: str, attempts: Sequence[Operation | Read]) -> Iterator[Outage]:
    """Yield the outages of one group of clients: at most one between two consecutive successes."""
    successes = [*sorted(one.completed for one in attempts if one.outcome == "ok"), math.inf]
    bad = sorted(
        (one for one in attempts if one.outcome != "ok" or one.completed - one.sent > HUNG_S),
        key=lambda one: one.sent,
    )
    for ended_at, group in groupby(bad, lambda one: successes[bisect_right(successes, one.sent)]):
        failed = list(group)
        end = max(one.completed if one.completed - one.sent > HUNG_S else one.sent for one in failed)
        yield Outage(clients, failed[0].sent, min(end, ended_at))


def outages(history: HistoryIndex) -> list[Outage]:
    """Return the outages that the status must report. It cannot see a fault of the clients' own node."""
    own = [fault for fault in presences(history.faults, history.healths) if CLIENTS_NODE in fault.on]
    return [
        outage
        for clients, attempts in witnesses(history).items()
        for outage in outages_of(clients, attempts)
        if outage.end - outage.begin >= NOTICED_S and not present_in(own, outage.begin, outage.end)
    ]


def false_healthy(history: HistoryIndex) -> list[Finding]:
    """Find the healthy status samples that lie wholly inside an outage, and after its first NOTICED_S seconds."""
    healthy = [status for status in history.statuses if status.healthy]
    found = outages(history) if healthy else []
    violations = []
    for status in healthy:
        answered = status.at + status.took
        if failing := [
            one for one in found if one.begin + NOTICED_S <= status.at and answered + LAG_S <= one.end
        ]:
            since = ", ".join(f"{one.clients} since {history.clock(one.begin)}" for one in failing)
            violations.append(f"in {status.pod} at {history.clock(status.at)}; failing: {since}")
    what = f"the status was healthy after clients had failed for {NOTICED_S:g} s"
    return finding("false-healthy", what, violations)


def unsampled(history: HistoryIndex) -> Iterator[str]:
    """Yield a reason for each long outage in which the status should have been recorded, and was not.

    A request without an answer suffices if its instance was down: an operator would not have got a status either.
    """
    for outage in outages(history) if history.has_status_observer else ():
        if outage.end - outage.begin < SAMPLED_S:
            continue
        judged_from = outage.begin + NOTICED_S
        requests = [
            one for one in history.statuses if one.at <= outage.end and one.at + one.took >= judged_from
        ]
        if any(not one.error for one in requests):
            continue
        errors = [f"{one.pod}: {one.error}" for one in requests if _was_up(history, one)]
        if errors or not requests:
            yield (
                f"The status was not recorded while {outage.clients} failed from {history.clock(outage.begin)} to "
                f"{history.clock(outage.end)} ({errors[0] if errors else 'it was not requested'})."
            )


def _was_up(history: HistoryIndex, request: Status) -> bool:
    """Return whether the instance answered SQL over the network for the whole time of a status request."""
    begin, end = request.at - NEARBY_S, request.at + request.took + NEARBY_S
    roles = {
        sample.role
        for sample in history.samples
        if sample.member == request.pod and sample.where == "outside" and begin <= sample.at <= end
    }
    return bool(roles) and "silent" not in roles
