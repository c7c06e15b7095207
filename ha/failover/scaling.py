"""Change the number of voting instances by a switchover that names the new number (failover.md, rule 21).

`synchronous_standby_names` is on PostgreSQL's command line, where ALTER SYSTEM cannot change it. So the primary
announces the new number first, and its standbys restart one at a time with the new list while the others acknowledge
commits. That only saves time: a winner whose list does not match its epoch restarts before it is promoted.

A single instance has no voting standby, so it is its own successor. It grows to three first, and never shrinks to one.
"""

from __future__ import annotations

from dataclasses import dataclass

from ha.base.settings import Member, Settings
from ha.postgres.monitoring.status import Answers, NodeStatus, is_confirmed, primary_of, standbys_needed
from ha.quorum.follow_or_elect import why_not_follow
from ha.quorum.record import Record
from ha.quorum.sizes import MIN_CLUSTER_SIZE, newest

__all__ = ["Plan", "is_needed", "is_restart_due", "plan", "why_not_one"]

LAG_BYTES = 16 << 20
"""How far a new instance may lag before the switchover: one WAL segment.

The primary's fast shutdown waits until every standby has all WAL, and writes are down for that time.
"""
READY_S = 2.0
"""How long a plan must be unchanged before it runs. The poolers need a second to stop sending reads to a standby."""
BOUND_S = 10.0
"""How long to wait for a new instance that cannot follow the primary because it voted for a higher epoch.

Its candidate gives up within this time, unless that candidate has failed. After that a switchover starts a newer epoch.
"""


@dataclass(frozen=True)
class Plan:
    """The primary's next step towards the configured number of voting instances.

    why: shown by `ha status`. announced: the number that standbys must restart with. successor: the switchover target,
    once this plan has been unchanged for `after_s`. That switchover applies the announced number, if there is one.
    """

    why: str = ""
    announced: int = 0
    successor: str | None = None
    after_s: float = READY_S


def plan(now: Settings, wanted: Settings, me: NodeStatus, answers: Answers) -> Plan:
    """Return the next step of the primary `me` in scaling from the instances of `now` to those of `wanted`."""
    if now.members == wanted.members:
        return Plan()
    if len(wanted.members) == 1:
        return Plan(why_not_one(len(now.members)))
    if len(now.members) == 1:
        wanted = wanted.resized(MIN_CLUSTER_SIZE)
    lags = {replica.name: replica.lag_bytes for replica in me.replicas if replica.state == "streaming"}
    streaming = {name: status for name in lags if (status := answers.get(name)) and status.streaming}
    staying = [peer.name for peer in now.peers if peer in wanted.members and peer.name in streaming]
    number = len(wanted.members)
    restarted = [name for name in staying if streaming[name].started_with == number]
    successor = min(restarted or staying, key=lambda name: (streaming[name].login_rank, name), default=None)
    absent = [peer for peer in wanted.peers if peer.name not in streaming]
    if newcomers := [peer for peer in absent if peer not in now.members]:
        return _wait_for_newcomer(newcomers[0], me, answers, successor)
    if absent and (number > len(now.members) or len(absent) > wanted.sync_standbys):
        return Plan(f"{absent[0].name} does not stream", number)
    # If no synchronous standby can be spared, none restarts now; the successor restarts after the election.
    if staying != restarted and sum(peer.name in streaming for peer in now.peers) > now.sync_standbys:
        return Plan("the standbys restart one at a time", number)
    if behind := [p for p in wanted.peers if p not in now.members and lags[p.name] > LAG_BYTES]:
        return Plan(f"{behind[0].name} has not caught up yet", number)
    if not now.peers:
        return Plan(f"{me.name} restarts to let the others vote", number, me.name)
    return Plan(f"switchover from {me.name} to {successor}", number, successor)


def why_not_one(members: int) -> str:
    """Return the error message for `postgres.nodes: 1` on a cluster with this many voting instances."""
    return f"a cluster cannot shrink to one instance; set postgres.nodes back to {members}"


def _wait_for_newcomer(newcomer: Member, me: NodeStatus, answers: Answers, successor: str | None) -> Plan:
    """Explain why a new instance is not streaming, and plan a switchover if only that can help.

    An instance that has voted for a higher epoch than the primary's can follow only the primary of a newer epoch.
    """
    status = answers.get(newcomer.name)
    if status is None:
        return Plan(f"{newcomer.name} does not respond yet; see `kubectl describe pod {newcomer.name}`")
    if (
        successor
        and isinstance(status.vote_record, Record)
        and me.primary_in_epoch is not None
        and why_not_follow(status.vote_record, me.primary_in_epoch)
    ):
        return Plan(f"{newcomer.name} needs a primary of a higher epoch", 0, successor, BOUND_S)
    return Plan(f"{newcomer.name} does not stream yet")


def is_restart_due(settings: Settings, me: NodeStatus, answers: Answers) -> bool:
    """Return whether this standby is next to restart with the primary's current or announced number of instances."""
    primary = primary_of(answers)
    if primary is None or primary.confirming <= standbys_needed(primary):
        return False
    number = primary.resizing_to or primary.started_with
    statuses = {**answers, me.name: me}
    standbys = [statuses.get(member.name) for member in settings.resized(number).members]
    outdated = [one for one in standbys if one and one.streaming and one.started_with != number]
    return outdated[:1] == [me]


def is_needed(ordinal: int, wanted: int, me: NodeStatus, answers: Answers) -> bool:
    """Return whether an instance that a scale-down removes must keep running, to vote and acknowledge commits."""
    if ordinal < wanted or not me.has_complete_data:
        return False
    primary = primary_of({**answers, me.name: me})
    if primary is None:
        return isinstance(me.vote_record, Record) and any(
            ordinal < members and epoch >= me.vote_record.floor for members, epoch in me.vote_record.sizes
        )
    return ordinal < newest(primary.vote_record) or not is_confirmed(primary)
