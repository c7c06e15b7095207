"""Decide when a standby starts an election and when it holds back. The times are in ha/base/timeouts.py.

Safety does not depend on this file; the vote provides it (docs/design/failover.md). These rules keep a failover short.
Two concurrent candidates cancel each other's votes, and a second winner deposes the first while clients wait. So twelve
rules aim at one candidate at a time:

1. `would_lose`: do not start an election that the others would refuse; it would only interrupt replication.
2. `rank` (candidate_order.py): all standbys compute the same candidate, and wait for it.
3. `ElectionBackOff`: wait while another election is open, because it may be won any moment.
4. `Campaign._next_step`: a slow election goes on, and a refused candidate makes way for a newer one.
5. `pause_after_failure_s`: a random delay separates two candidates that failed together.
6. `promised_since` (ha/quorum): a candidate that has meanwhile voted for another one does not retry.
7. `rival`, `sticks_to`: a voter stays with the candidate that it has voted for, which may have won already.
8. `has_withdrawn`: a primary does not stop for a candidate that withdrew while its request was waiting.
9. `is_settling`: a new primary is not deposed before its standbys have had time to connect.
10. `is_election_under_way`: a switchover does not turn to a second standby while the first may still win.
11. `is_repmgrd_mistaken`: repmgrd may not depose a primary that the agent can still see.
12. `is_upgrade_under_way`: standbys wait for a primary that is down for a major upgrade.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from enum import Enum

from ha.base.timeouts import (
    BACK_OFF_S,
    CANDIDACY_S,
    CUT_S,
    DOWN_S,
    ELECTING_S,
    GONE_S,
    NO_PRIMARY_S,
    PROMOTING_S,
    RANK_S,
    STICKY_S,
    SWITCHOVER_S,
    DetectionTimes,
)
from ha.postgres.monitoring.status import Gone, NodeStatus, standbys_needed
from ha.quorum.candidacy import EpochState, epoch_state
from ha.quorum.follow_or_elect import NextAction, next_action
from ha.quorum.record import NEVER, Epoch, Memory, Quorum, Record
from ha.quorum.vote import Facts, Peer

__all__ = [
    "ElectionBackOff",
    "PrimaryObservation",
    "PrimaryState",
    "candidacy_in_s",
    "has_withdrawn",
    "is_being_promoted",
    "is_disqualified",
    "is_election_under_way",
    "is_repmgrd_mistaken",
    "is_settling",
    "is_upgrade_under_way",
    "next_step",
    "open_candidacies",
    "pause_after_failure_s",
    "progressing_standbys",
    "rival",
    "state_of",
    "sticks_to",
    "would_lose",
]

MAX_DOUBLINGS = 4


class PrimaryState(Enum):
    """The state of the followed primary at one poll. The values appear in log lines and error messages."""

    HEALTHY = "the primary is healthy"
    NO_PROGRESS = "the primary makes no replication progress"
    DOWN = "the agent reports that PostgreSQL is no longer primary"
    SWITCHOVER = "the primary is running a switchover"
    GONE = "the primary's agent refuses connections"
    SILENT = "the primary's agent does not respond"
    NO_PRIMARY = "this instance follows no primary"


@dataclass(frozen=True)
class PrimaryObservation:
    """The primary's latest state, and for how many seconds polls have found it unhealthy.

    For NO_PROGRESS the seconds count from when it was last HEALTHY. For the other states they count from when it last
    responded as the primary, so that a slow primary is not taken for dead after a single missed poll.
    """

    state: PrimaryState
    unhealthy_s: float


def progressing_standbys(primary: NodeStatus) -> int:
    """Return the number of standbys to which a primary's replication makes progress."""
    return max(primary.confirming, primary.advancing)


def state_of(answer: NodeStatus | Gone | None, followed: Epoch) -> PrimaryState:
    """Classify one response of the followed primary's agent. None means no response."""
    if answer is None:
        return PrimaryState.SILENT
    if isinstance(answer, Gone):
        return PrimaryState.GONE
    if answer.handing_over:
        return PrimaryState.SWITCHOVER
    if answer.role != "primary" or answer.primary_in_epoch != followed:
        return PrimaryState.DOWN
    needed = standbys_needed(answer)
    return PrimaryState.HEALTHY if progressing_standbys(answer) >= needed else PrimaryState.NO_PROGRESS


def candidacy_in_s(
    observation: PrimaryObservation,
    *,
    streaming: bool,
    leaderless_s: float,
    rank: int,
    back_off_s: float,
    times: DetectionTimes,
    disconnected_s: float = math.inf,
) -> float:
    """Return the seconds until this standby starts an election: 0 or less for now, infinity for a healthy primary.

    An election that is too early briefly costs the primary one synchronous standby; one that is too late adds downtime.

    streaming: false only if this standby has streamed from the primary in this epoch and the connection has ended.
    leaderless_s: the time since this instance last followed a primary or saw one that it may follow.
    rank: how many instances should start an election before this one.
    back_off_s: the remaining delay after a lost election, or for another instance's open election.
    disconnected_s: for how long this standby has not streamed.
    """
    waited = leaderless_s if observation.state is PrimaryState.NO_PRIMARY else observation.unhealthy_s
    match observation.state:
        case PrimaryState.HEALTHY:
            needed = math.inf
        case PrimaryState.DOWN:
            needed = DOWN_S
        case PrimaryState.SWITCHOVER:
            needed = SWITCHOVER_S
            # Replication lasts until the primary has shut down, which may be slow. A hung shutdown is no progress.
            waited = max(min(waited, disconnected_s), waited - times.no_progress_s)
        case PrimaryState.GONE | PrimaryState.SILENT if not streaming:
            needed = GONE_S if observation.state is PrimaryState.GONE else CUT_S
            # Replication times out on all standbys at once, long after the last response. Their turns begin then.
            waited = min(waited, needed + disconnected_s)
        case PrimaryState.GONE | PrimaryState.SILENT:
            needed = times.silent_s
        case PrimaryState.NO_PROGRESS:
            needed = times.no_progress_s
        case _:
            needed = NO_PRIMARY_S
    return max(back_off_s, needed + rank * RANK_S - waited)


def would_lose(quorum: Quorum, followed: Epoch | None, peers: Mapping[str, NodeStatus | None]) -> bool:
    """Return whether an election is futile: too few peers can vote, or one sees this or a newer primary as healthy.

    It would only interrupt replication here, disturb a primary that this instance has not seen yet, cancel the election
    of `ha unlock`, or depose that command's primary while its standbys are still being cloned.
    """
    heard = [peer for peer in peers.values() if peer is not None and peer.can_vote]
    assured = [peer.progressing_epoch for peer in heard if peer.progressing_epoch is not None]
    return len(heard) + 1 < quorum.needed or any(followed is None or epoch >= followed for epoch in assured)


def is_disqualified(damage: str, peers: Mapping[str, NodeStatus | None]) -> bool:
    """Return whether an instance must not be a candidate because its databases are damaged and another's may not be.

    If all instances are damaged, any may be a candidate: it may still be able to serve its undamaged databases.
    """
    others = [peer for peer in peers.values() if peer and peer.has_complete_data]
    return bool(damage) and not (others and all(peer.damage for peer in others))


def is_repmgrd_mistaken(observation: PrimaryObservation, followed: Epoch | None) -> bool:
    """Return whether repmgrd, which gives up sooner than the agent, wants to replace a primary that is still there.

    repmgrd may still be monitoring a former upstream. An election would interrupt replication from the new primary,
    perhaps on its only standby. NO_PRIMARY counts, too: a newly followed primary has not been polled yet.
    """
    present = (
        PrimaryState.HEALTHY,
        PrimaryState.NO_PROGRESS,
        PrimaryState.SWITCHOVER,
        PrimaryState.NO_PRIMARY,
    )
    return followed is not None and observation.state in present


def is_upgrade_under_way(peers: Mapping[str, NodeStatus | None]) -> bool:
    """Return whether a peer is upgrading its data, and will start an election itself.

    The wait is bounded: the peer stops reporting the upgrade at its time limit, and its status expires if it fails.
    """
    return any(peer.upgrading for peer in peers.values() if peer)


def is_being_promoted(peer: NodeStatus | None) -> bool:
    """Return whether a peer is about to become primary: it has won, is running, and has voted for nothing newer."""
    if peer is None or not isinstance(peer.vote_record, Record) or peer.promotion_error:
        return False
    runs = peer.role in ("standby", "primary")
    return (
        runs
        and peer.primary_in_epoch is None
        and peer.vote_record.promise == peer.vote_record.leading != NEVER
    )


def open_candidacies(memory: Memory, peers: Mapping[str, NodeStatus | None]) -> frozenset[Epoch]:
    """Return the epochs in which another instance may become primary any moment.

    These are the open epochs that this instance has voted for, the peers' running elections, and the elections that
    peers have won. An epoch whose promotion has failed is not among them.
    """
    if not isinstance(memory, Record):
        return frozenset()
    records = [
        (peer, peer.vote_record) for peer in peers.values() if peer and isinstance(peer.vote_record, Record)
    ]
    asking = {record.asking for _, record in records if record.asking is not None}
    won = {record.leading for peer, record in records if is_being_promoted(peer)}
    newer = {epoch for epoch in won if epoch > memory.floor}
    failed = {record.leading for peer, record in records if peer.promotion_error}
    return frozenset((memory.holds | asking | newer) - failed - {memory.asking or NEVER})


class ElectionBackOff:
    """Delays an election while another one is open. If that candidate dies, the delay is bounded."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._since: dict[Epoch, float] = {}

    def left_s(self, memory: Memory, peers: Mapping[str, NodeStatus | None]) -> float:
        """Return for how many more seconds this instance should not start an election; negative once that is over."""
        now = self._clock()
        self._since = {epoch: self._since.get(epoch, now) for epoch in open_candidacies(memory, peers)}
        won = {
            p.vote_record.leading
            for p in peers.values()
            if p is not None and isinstance(p.vote_record, Record)
        }
        return max(
            (at + (PROMOTING_S if e in won else CANDIDACY_S) - now for e, at in self._since.items()),
            default=-math.inf,
        )


def pause_after_failure_s(failures: int, jitter: float) -> float:
    """Return the delay after so many lost elections in a row. jitter: a random number from 0 to 1."""
    least, most = BACK_OFF_S
    return (least + jitter * (most - least)) * 2.0 ** min(failures - 1, MAX_DOUBLINGS) if failures else 0.0


def is_settling(led_for_s: float) -> bool:
    """Return whether this instance became primary so recently that its standbys may still be connecting."""
    return led_for_s < CANDIDACY_S


def rival(memory: Memory, requested: Epoch, members: int) -> Epoch | None:
    """Return the epoch of another candidate that has this instance's vote and would lose it to `requested`."""
    if not isinstance(memory, Record) or memory.promise not in memory.holds or requested <= memory.promise:
        return None
    own = memory.promise == memory.asking
    return None if own or memory.promise.owner(members) == requested.owner(members) else memory.promise


def sticks_to(held: Epoch, status: NodeStatus | None, voted_s: float) -> bool:
    """Return whether to stay with the candidate of epoch `held`, given its current status (None: no response).

    A candidate with a higher epoch could win as well, and would depose the first winner during its promotion. This
    refuses more votes than safety requires, but only for a bounded time. voted_s: the time since the vote for `held`.
    """
    state = EpochState.UNKNOWN if status is None else epoch_state(status.vote_record, held)
    if state is EpochState.CLOSED or (state is EpochState.LED and not is_being_promoted(status)):
        return False
    return voted_s < (STICKY_S if state is EpochState.LED else ELECTING_S)


def has_withdrawn(candidate: NodeStatus | None, epoch: Epoch) -> bool:
    """Return whether a candidate's current status shows that it has abandoned the epoch. No response means no.

    The candidate may have started to follow this very primary while its vote request was waiting here.
    """
    return candidate is not None and epoch_state(candidate.vote_record, epoch) is EpochState.CLOSED


def is_election_under_way(answers: Iterable[NodeStatus | None], epoch: Epoch) -> bool:
    """Return whether an instance is a candidate for, or the winner of, an epoch newer than `epoch`."""
    return any(
        max(answer.vote_record.asking or NEVER, answer.vote_record.leading or NEVER) > epoch
        for answer in answers
        if answer is not None and isinstance(answer.vote_record, Record) and not answer.promotion_error
    )


def next_step(
    quorum: Quorum, memory: Memory, facts: Facts, peers: list[Peer], *, election_due: bool = False
) -> NextAction:
    """Return the next action. With `election_due`, ignore the followed primary's claim that it is primary."""
    if election_due:
        peers = [
            replace(peer, primary_in_epoch=None) if peer.primary_in_epoch == facts.following else peer
            for peer in peers
        ]
    return next_action(quorum, memory, facts, peers, election_due=election_due)
