"""Decide when an instance starts an election, votes, waits and steps down. These are pure functions and their times.

Nothing here makes a promotion safe: the vote does that (docs/design/failover.md). These rules make a failover short. Two
candidates at a time undo each other's votes, and a second winner deposes the first while clients wait. So eleven rules
see to it that there is one candidate at a time:

 1. `would_lose`: no candidate where the others would refuse it; that only interrupts replication.
 2. `RANK_S`: the standby that is ahead is the first candidate, as it is the one that can win.
 3. `ElectionBackOff`: while another candidacy is open, it may be won any moment.
 4. `Standby._is_forestalled`: the last answers may be a second old, so the others are asked again just before.
 5. `pause_after_failure_s`: a random pause parts two candidates that failed together.
 6. `promised_since` (ha/quorum): a candidate that has voted for another one meanwhile does not try again.
 7. `rival`, `sticks_to`: a voter keeps to the candidate it has voted for, which may have won already.
 8. `has_withdrawn`: a primary does not stop for a candidate that gave up while its request waited.
 9. `is_settling`: a new primary is not deposed before its standbys have had the time to connect.
10. `is_election_under_way`: a switchover asks no second standby to take over while the first one may still win.
11. `is_repmgrd_mistaken`: repmgrd does not depose a primary that the agent sees.
"""

from __future__ import annotations

import math
import random
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from enum import Enum

from ha.postgres.status import Gone, NodeStatus, makes_progress
from ha.quorum.candidacy import EpochState, says
from ha.quorum.next_action import NextAction, next_action
from ha.quorum.record import NEVER, Epoch, Memory, Quorum, Record
from ha.quorum.vote import Facts, Peer

__all__ = [
    "CANDIDACY_S",
    "ELECTING_S",
    "FENCE_AFTER_S",
    "PROMOTING_S",
    "STICKY_S",
    "DetectionTimes",
    "ElectionBackOff",
    "PrimaryState",
    "Sight",
    "candidacy_in_s",
    "has_withdrawn",
    "is_being_promoted",
    "is_election_under_way",
    "is_isolated",
    "is_outclassed",
    "is_repmgrd_mistaken",
    "is_settling",
    "next_step",
    "open_candidacies",
    "pause_after_failure_s",
    "rival",
    "should_fence",
    "state_of",
    "sticks_to",
    "would_lose",
]

RANK_S = 1.0
"""The delay between two would-be candidates: longer than it takes to ask for votes and get them (0.1 to 0.4 s)."""
DOWN_S = 0.05
"""The wait when the primary's own agent says that its PostgreSQL is down: there is nothing to wait for."""
GONE_S = 0.3
"""The wait, one more poll, when replication has ended and the primary's agent does not listen. The agent is the first
process of PostgreSQL's container, so both have ended."""
CUT_S = 1.0
"""The wait, a few more polls, when replication has ended and the agent is silent: a loaded machine does that too."""
LEAVING_S = 6.0
"""The wait while the primary hands over. It outlasts one attempt (a vote and a promotion), as a second candidate would
depose the first. A failed attempt or an ended agent is another state."""
NOBODY_S = 1.5
"""The wait when this instance has seen no primary yet: in a cold start the others are a moment behind."""
CANDIDACY_S = 6.0
"""How long a campaign (2 to 4 s) and a promotion may take."""
PROMOTING_S = 20.0
"""How long a winner's promotion may take under load. Another candidate would make it step down again."""
BACK_OFF_S = (0.3, 1.0)
"""The range of the pause after a failed candidacy, doubled by each further failure in a row."""
MOST_DOUBLINGS = 4
ELECTING_S = 2.0
"""How long a voter keeps to a candidate that may or may not have won: a vote takes 0.1 to 2 s."""
STICKY_S = PROMOTING_S
"""How long a voter keeps to a candidate that has won."""
FENCE_AFTER_S = 1.75
"""How long an isolated primary runs on after it has noticed. Noticing takes about 2 s, until the standbys' last advance
and the other agents' last answers are too old."""


class PrimaryState(Enum):
    """The state of the followed primary, as one poll showed it."""

    WELL = "it leads and its standbys confirm"
    ALONE = "it leads, and too few standbys confirm"
    DOWN = "its agent says that PostgreSQL does not lead any more"
    LEAVING = "it hands over, to whom it thinks best"
    GONE = "nobody listens there"
    SILENT = "it does not answer"
    NOBODY = "this node follows nobody"


@dataclass(frozen=True)
class Sight:
    """The primary's latest state, and the seconds of polling that count against it.

    For ALONE these are the seconds since it was WELL. For the other states they are the seconds since it last answered
    as the primary: a slow primary does not become a dead one by missing a single poll.
    """

    state: PrimaryState
    unwell_s: float


def state_of(answer: NodeStatus | Gone | None, followed: Epoch, sync_standbys: int) -> PrimaryState:
    """Judge one answer of the followed primary's agent; None is silence."""
    if answer is None:
        return PrimaryState.SILENT
    if isinstance(answer, Gone):
        return PrimaryState.GONE
    if answer.handing_over:
        return PrimaryState.LEAVING
    if answer.role != "primary" or answer.leads != followed:
        return PrimaryState.DOWN
    return PrimaryState.WELL if makes_progress(answer, sync_standbys) else PrimaryState.ALONE


@dataclass(frozen=True)
class DetectionTimes:
    """The times that a timing profile sets, in seconds.

    silent_s: no answer over a connection that still looks whole, as when the primary's node is cut off.
    alone_s: the primary answers and reports no progress, while this standby could take its WAL. The primary needs
    2 to 3 s to notice a stall, so `safe` replaces it after about 15 s.
    """

    silent_s: float
    alone_s: float

    @classmethod
    def of(cls, profile: str) -> DetectionTimes:
        """Return a profile's times: `fast` forgives a loaded machine's pauses, `safe` those of a cloud's network."""
        return cls(4.0, 9.0) if profile == "fast" else cls(6.0, 13.0)


def candidacy_in_s(
    sight: Sight, *, streaming: bool, leaderless_s: float, rank: int, back_off_s: float, times: DetectionTimes
) -> float:
    """Return the seconds until this standby starts an election: 0 or less for now, infinity while the primary is well.

    Too early costs the primary one confirming standby for a moment, too late is the clients' gap.

    streaming: there is a connection to the primary, or never was one in its epoch: then its end says nothing.
    leaderless_s: since this instance last followed a primary or saw one it may follow. rank: how many members should
    be candidates before it. back_off_s: what is left of the pause after a failed candidacy, or for another open one.
    """
    waited = leaderless_s if sight.state is PrimaryState.NOBODY else sight.unwell_s
    match sight.state:
        case PrimaryState.WELL:
            needed = math.inf
        case PrimaryState.DOWN:
            needed = DOWN_S
        case PrimaryState.LEAVING:
            needed = LEAVING_S
        case PrimaryState.GONE if not streaming:
            needed = GONE_S
        case PrimaryState.SILENT if not streaming:
            needed = CUT_S
        case PrimaryState.GONE | PrimaryState.SILENT:
            needed = times.silent_s
        case PrimaryState.ALONE:
            needed = times.alone_s
        case _:
            needed = NOBODY_S
    return max(back_off_s, needed + rank * RANK_S - waited)


def would_lose(quorum: Quorum, followed: Epoch | None, peers: Mapping[str, NodeStatus | None]) -> bool:
    """Return whether this instance would lose: too few answer, or one is assured of this primary or a newer one.

    A candidacy would only end replication here, or disturb a primary that this instance has not heard of yet.
    """
    heard = [peer for peer in peers.values() if peer is not None]
    assured = [peer.assured for peer in heard if peer.assured is not None]
    return len(heard) + 1 < quorum.needed or any(followed is None or epoch >= followed for epoch in assured)


def is_outclassed(damage: str, peers: Mapping[str, NodeStatus | None]) -> bool:
    """Return whether an instance is no candidate because its databases are damaged and another instance's are not.

    If all are damaged, one of them may still be able to serve the other databases.
    """
    others = [peer for peer in peers.values() if peer and peer.whole]
    return bool(damage) and not (others and all(peer.damage for peer in others))


def is_repmgrd_mistaken(sight: Sight, followed: Epoch | None) -> bool:
    """Return whether repmgrd, which is quicker to give up, misses a primary that is there.

    It may still look at a former upstream; a candidacy would end replication from the new one, perhaps from its only
    standby. A primary that was just turned to is not seen at all yet.
    """
    there = (PrimaryState.WELL, PrimaryState.ALONE, PrimaryState.LEAVING, PrimaryState.NOBODY)
    return followed is not None and sight.state in there


def is_being_promoted(peer: NodeStatus | None) -> bool:
    """Return whether a peer has won, runs, and has promised nothing newer, so that it will lead any moment."""
    if peer is None or not isinstance(peer.memory, Record):
        return False
    runs = peer.role in ("standby", "primary")
    return runs and peer.leads is None and peer.memory.promise == peer.memory.leading != NEVER


def open_candidacies(memory: Memory, peers: Mapping[str, NodeStatus | None]) -> frozenset[Epoch]:
    """Return the epochs that other members may lead any moment.

    They are those that this instance is bound to, the peers' candidacies, and what a peer has won with any votes.
    """
    if not isinstance(memory, Record):
        return frozenset()
    records = [(peer, peer.memory) for peer in peers.values() if peer and isinstance(peer.memory, Record)]
    asking = {record.asking for _, record in records if record.asking is not None}
    won = {record.leading for peer, record in records if is_being_promoted(peer)}
    newer = {epoch for epoch in won if epoch > memory.floor}
    return frozenset((memory.holds | asking | newer) - {memory.asking or NEVER})


class ElectionBackOff:
    """Holds back an election while another candidacy is open. A candidate that dies delays it for a bounded time."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._since: dict[Epoch, float] = {}

    def left_s(self, memory: Memory, peers: Mapping[str, NodeStatus | None]) -> float:
        """Return for how many seconds this instance should start no election."""
        now = self._clock()
        self._since = {epoch: self._since.get(epoch, now) for epoch in open_candidacies(memory, peers)}
        won = {p.memory.leading for p in peers.values() if p is not None and isinstance(p.memory, Record)}
        return max(
            (at + (PROMOTING_S if e in won else CANDIDACY_S) - now for e, at in self._since.items()),
            default=0.0,
        )


def pause_after_failure_s(failures: int) -> float:
    """Return how long a candidate that lost waits. failures: how many it had in a row before this one."""
    return random.uniform(*BACK_OFF_S) * 2.0 ** min(failures, MOST_DOUBLINGS)


def is_settling(led_for_s: float) -> bool:
    """Return whether this instance became primary so lately that its standbys may still be connecting."""
    return led_for_s < CANDIDACY_S


def rival(memory: Memory, asked: Epoch, members: int) -> Epoch | None:
    """Return the epoch of another candidate than the one that asks, if it has this vote and may lose it."""
    if not isinstance(memory, Record) or memory.promise not in memory.holds or asked <= memory.promise:
        return None
    own = memory.promise == memory.asking
    return None if own or memory.promise.owner(members) == asked.owner(members) else memory.promise


def sticks_to(held: Epoch, status: NodeStatus | None, voted_s: float) -> bool:
    """Return whether to keep to the candidate of `held`, given its present status (None is silence).

    One with a higher epoch could win as well, and would depose the first winner during its promotion. This refuses more
    than it must, for a bounded time. voted_s: since this instance voted for it.
    """
    state = EpochState.UNKNOWN if status is None else says(status.memory, held)
    if state is EpochState.CLOSED or (state is EpochState.LED and not is_being_promoted(status)):
        return False
    return voted_s < (STICKY_S if state is EpochState.LED else ELECTING_S)


def has_withdrawn(candidate: NodeStatus | None, epoch: Epoch) -> bool:
    """Return whether a candidate says now that it has given the epoch up; silence does not say so.

    It may have turned to this very primary while its request waited here.
    """
    return candidate is not None and says(candidate.memory, epoch) is EpochState.CLOSED


def is_election_under_way(answers: Iterable[NodeStatus | None], epoch: Epoch) -> bool:
    """Return whether a member is a candidate, or has won and is being promoted, although it did not answer in time."""
    return any(
        max(answer.memory.asking or NEVER, answer.memory.leading or NEVER) > epoch
        for answer in answers
        if answer is not None and isinstance(answer.memory, Record)
    )


def is_isolated(quorum: Quorum, confirming: int, heard: int) -> bool:
    """Return whether others may have elected a primary: fewer than k standbys confirm, and no majority answers.

    heard: other members whose agents answered this round. Standbys that only restart still have their agents.
    """
    return confirming < quorum.sync_standbys and heard + 1 < quorum.members // 2 + 1


def should_fence(isolated_s: float) -> bool:
    """Return whether an isolated primary stops. This ends its reads at most 5 s after it was cut off.

    No acknowledged write depends on it. isolated_s: for how long without a break.
    """
    return isolated_s >= FENCE_AFTER_S


def next_step(
    quorum: Quorum, memory: Memory, facts: Facts, peers: list[Peer], *, election_due: bool = False
) -> NextAction:
    """Return the next action. With `election_due` the followed primary's claim to lead is no reason to stay."""
    if election_due:
        peers = [replace(peer, leads=None) if peer.leads == facts.following else peer for peer in peers]
    return next_action(quorum, memory, facts, peers, election_due=election_due)
