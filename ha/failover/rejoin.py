"""Rejoin a new primary: the instance binds itself to its epoch, then streams, is rewound or is cloned.

That is failover.md, rules 11 and 12. A clone may take hours, and this instance's vote may be what an election lacks
meanwhile. So it is made without the vote's lock; where the old data is still here and the primary is lost, the copy is
given up and the old data votes.
"""

from __future__ import annotations

import logging
import threading
import time
from contextlib import closing
from dataclasses import dataclass, replace

from ha.base.process import CommandFailed, back_off_s, beating
from ha.base.settings import Settings
from ha.failover.actions import Actions
from ha.failover.election_timing import next_step
from ha.failover.peers import Peers
from ha.postgres.clone import (
    STALLED_S,
    Abandoned,
    Place,
    adopt,
    fetch,
    is_held_by_others,
    need,
    place,
    rewind,
)
from ha.postgres.data_directory import Volume
from ha.postgres.disk_space import MB
from ha.postgres.replication import connect_to
from ha.postgres.status import Answers, NodeStatus, Once, Since, is_confirmed, peers_of
from ha.postgres.wal.wal_end import goes_on, partial_record
from ha.quorum.next_action import Release, follow, release, why_not_follow
from ha.quorum.next_action import adopt as adopted
from ha.quorum.record import Epoch, Memory, Record, Term
from ha.quorum.timeline import Way, fork_point, way_back, went_on
from ha.quorum.vote import Bound, Facts
from ha.quorum.vote_record import Voter

__all__ = ["NoRoom", "Plan", "Rejoin", "Resync", "Retries", "way_onto", "why_unwanted"]

log = logging.getLogger("ha.node")
ALONE_S = 2.0
"""After this long without confirming standbys, a primary may have to be replaced by a candidate."""
UNLED_S = 10.0
"""A clone is given up after this long without a primary, which is longer than any poll takes. Usually the copy ends by
itself when its primary does."""
PAUSE_S, PAUSE_MAX_S = 1.0, 600.0
REST, QUICK_S = 10.0, 30.0
"""A pause lasts at most REST times as long as the attempt, since only long copies burden a primary, or QUICK_S if that
is longer."""
SETTLE_S = 0.2


@dataclass(frozen=True)
class Plan:
    """From which primary this instance is to get its data, and how. The instance is bound to that epoch."""

    primary: str
    epoch: Epoch
    history: tuple[Term, ...]
    way: Way


class NoRoom(RuntimeError):
    """There is no room for a copy, and the data that is here must stay."""


class Retries:
    """Spaces out the attempts after failures in a row. A new primary resets the count."""

    def __init__(self) -> None:
        self._epoch: Epoch | None = None
        self._failures, self._next = 0, 0.0

    def is_due(self, epoch: Epoch, now: float) -> bool:
        """Return whether an attempt with the primary of this epoch is due at the monotonic second `now`."""
        return epoch != self._epoch or now >= self._next

    def failed(self, epoch: Epoch, now: float, took_s: float) -> float:
        """Count a failure that took `took_s`, and return the seconds until the next attempt."""
        self._failures = self._failures + 1 if epoch == self._epoch else 1
        pause = min(back_off_s(self._failures, PAUSE_S, PAUSE_MAX_S), max(QUICK_S, REST * took_s))
        self._epoch, self._next = epoch, now + pause
        return pause

    def succeeded(self) -> None:
        """Forget the failures."""
        self._epoch, self._failures, self._next = None, 0, 0.0


def way_onto(memory: Memory, facts: Facts, leader: NodeStatus, *, lacks_wal: bool = False) -> Way | None:
    """Return how the local data gets onto the history of `leader`, or None while that is not known.

    Data of that same history streams however little is replayed: it may need the leader's WAL to become consistent, as
    after a rewind. lacks_wal: PostgreSQL waits for WAL and cannot be asked what it holds, so it will never become
    consistent.
    """
    if not isinstance(leader.memory, Record) or not isinstance(memory, Record):
        return None
    if not facts.whole:
        return Way.CLONE
    if memory.history == leader.memory.history:
        return Way.STREAM
    if facts.wal_end is not None:
        return way_back(memory.history, facts.wal_end, leader.memory.history)
    return Way.CLONE if lacks_wal else None


class Rejoin:
    """Follows a primary, or plans the rewind or clone that this needs. The caller holds the vote's lock."""

    def __init__(self, settings: Settings, voter: Voter, actions: Actions, once: Once) -> None:
        self._settings = settings
        self._voter = voter
        self._actions = actions
        self._once = once
        self._retries = Retries()
        self.planned: Plan | None = None
        """The rewind or clone to run once PostgreSQL is down and the lock is free."""
        self._planned_at = 0.0

    def follow(self, ordinal: int, answers: Answers, facts: Facts, *, lacks_wal: bool = False) -> bool:
        """Follow that member, or plan a rewind or clone from it. Return False when neither is possible yet."""
        member = self._settings.member_at(ordinal)
        leader = answers[member.name]
        if leader is None or leader.leads is None or not isinstance(leader.memory, Record):
            return False
        if self._actions.upstream.in_agent:
            # The end of its WAL is known once nothing can arrive from the former primary.
            self._actions.detach()
            return False
        way = way_onto(self._voter.memory, facts, leader, lacks_wal=lacks_wal)
        if way is None and facts.receiving and self._actions.upstream.backlog.is_lasting:
            self._actions.detach()
        if way is None or (way is not Way.STREAM and not self.is_due(leader)):
            return False
        history = leader.memory.history
        if way is Way.STREAM and self._asks_too_much(history[-1].after):
            why = f"what it received ends within a record that {member.name} never had"
            self._actions.drop_partial_record(history[-1].after, why)
            return False
        if way is Way.STREAM and not self._knows(history) and self._actions.forget_unreached():
            return False
        bound = follow(
            self._voter.memory, leader.leads, history if way is Way.STREAM else None, leader.memory.sizes
        )
        if not isinstance(bound, Bound):
            self._once.say(bound)
            return False
        log.info("decision follow %s, which leads %s: %s", member.name, leader.leads, way.name)
        self._settings.failpoints.hold("hold-before-follow", self._actions.beat)
        self._voter.keep(replace(bound.record, lineage=leader.memory.lineage))
        if way is Way.STREAM:
            self._actions.sampler.remark = ""
            self._actions.upstream.connect(member, leader.leads)
        else:
            self.plan(leader, way)
        return True

    def _knows(self, history: tuple[Term, ...]) -> bool:
        """Return whether that history has every primary that this instance followed, and so their timelines."""
        memory = self._voter.memory
        return isinstance(memory, Record) and went_on(memory.history, history)

    def _asks_too_much(self, fork: int) -> bool:
        """Return whether PostgreSQL would ask for the rest of a record from a next segment that no primary has yet."""
        pgdata = self._settings.volume / "pgdata"
        return any(goes_on(pgdata, file, fork) for file in partial_record(pgdata, fork))

    def is_due(self, leader: NodeStatus) -> bool:
        """Return whether a rewind or clone from `leader` may be tried now; failures make the attempts ever rarer."""
        return leader.leads is not None and self._retries.is_due(leader.leads, time.monotonic())

    def plan(self, leader: NodeStatus, way: Way) -> None:
        """Stop PostgreSQL, to bring the data onto the history of a primary that this instance is bound to."""
        assert leader.leads is not None
        assert isinstance(leader.memory, Record)
        self._actions.stop(f"{way.name.lower()} onto {leader.name}")
        self.planned = Plan(leader.name, leader.leads, leader.memory.history, way)
        self._planned_at = time.monotonic()

    def done(self, plan: Plan, error: Exception | None = None) -> None:
        """Note that the plan succeeded, or failed with `error`.

        The status shows a failure until a later attempt ends.
        """
        self.planned = None
        self._actions.sampler.remark = ""
        if error is None:
            self._retries.succeeded()
        elif isinstance(error, Abandoned):
            log.info("gave up the %s onto %s: %s", plan.way.name.lower(), plan.primary, error)
        else:
            now, why = time.monotonic(), " ".join(str(error).split())
            pause = self._retries.failed(plan.epoch, now, now - self._planned_at)
            log.error("the clone from %s failed, tried again in %.0f s: %s", plan.primary, pause, why)
            self._actions.sampler.remark = f"its last clone failed: {why}"


def why_unwanted(
    memory: Memory, epoch: Epoch, answers: Answers, unled_s: float, alone_s: float, *, can_vote: bool
) -> str | None:
    """Return why a copy from the primary of `epoch` is to end now, or None while it is to go on.

    unled_s: for how long no member has claimed to lead that epoch. alone_s: for how long its standbys have not
    confirmed; that alone is no reason, as the primary may wait for this very copy. can_vote: whether the local data is
    whole; if not, this instance has nothing better to do.
    """
    newer = [
        status for status in answers.values() if status and status.leads is not None and status.leads > epoch
    ]
    if newer:
        return f"{newer[0].name} leads {newer[0].leads}, which is newer"
    if not can_vote or not isinstance(memory, Record):
        return None
    if memory.promise > epoch and alone_s >= ALONE_S:
        return f"nobody confirms to the primary of {epoch}, and a vote for {memory.promise} is asked of this node"
    return f"nobody has led {epoch} for {unled_s:.0f} s" if unled_s >= UNLED_S else None


class Resync:
    """Rewinds or clones as planned, while PostgreSQL is down. Only the agent's loop calls it."""

    def __init__(
        self,
        settings: Settings,
        voter: Voter,
        actions: Actions,
        volume: Volume,
        peers: Peers,
        ending: threading.Event,
    ) -> None:
        self._settings = settings
        self._voter = voter
        self._actions = actions
        self._volume = volume
        self._peers = peers
        self._ending = ending
        self._ran_out = False

    def run(self, plan: Plan) -> None:
        """Carry the plan out.

        Raises CommandFailed, psycopg2.Error, NoRoom, OSError, and Abandoned, which is no failure.
        """
        self._actions.sampler.idle("starting", f"{plan.way.name.lower()} onto {plan.primary}")
        if plan.way is Way.REWIND and self._rewind(plan):
            return
        self._make_place(plan)
        unled, alone = Since(), Since()

        def unwanted() -> str | None:
            return self._unwanted(plan, unled, alone)

        source = self._settings.member(plan.primary)
        try:
            fetch(self._settings, self._volume, source, plan.epoch, self._actions.beat, unwanted)
        except CommandFailed as error:
            self._ran_out = "No space left" in error.output
            raise
        self._ran_out = False
        # Older than what is to be kept aside now, and large: not under the lock.
        self._volume.drop_aside(self._actions.beat)
        while not self._adopt(plan):
            self._actions.beat()
            if why := unwanted():
                raise Abandoned(why)
            time.sleep(SETTLE_S)

    def _rewind(self, plan: Plan) -> bool:
        """Rewind, and return whether that succeeded.

        It holds the lock: half-rewound data is of neither history and must not vote.
        """
        with self._voter.alone():
            if why := why_not_follow(self._voter.memory, plan.epoch):
                raise Abandoned(why)
            source, memory = self._settings.member(plan.primary), self._voter.memory
            assert isinstance(memory, Record)
            try:
                fork = fork_point(memory.history, plan.history)
                rewind(self._settings, self._volume, source, self._actions.beat, fork)
            except CommandFailed as error:
                log.warning("the rewind failed, so that a clone is made: %s", error)
                self._actions.sampler.idle("starting", f"clone onto {plan.primary}")
                return False
            self._record(plan)
            return True

    def _make_place(self, plan: Plan) -> None:
        """Make room for a copy, if need be by removing old data that other standbys hold, too."""
        self._volume.clear_incoming(self._actions.beat)
        with closing(connect_to(self._settings, self._settings.member(plan.primary), STALLED_S)) as source:
            with beating(self._actions.beat):
                needed, room = need(source), self._volume.room()
            if room is None:
                return
            old = self._volume.old_bytes(self._actions.beat)
            where = place(needed, room.free, old, cramped=self._ran_out)
            sizes = f"a copy of {plan.primary} needs {needed.data // MB} MB and {room.free // MB} MB are free here"
            if where is Place.NOWHERE:
                raise NoRoom(
                    f"{sizes}, {(room.free + old) // MB} MB without the old data: enlarge this volume"
                )
            if where is Place.BESIDE:
                return
            with self._voter.alone():
                if why := why_not_follow(self._voter.memory, plan.epoch):
                    raise Abandoned(why)
                if not is_held_by_others(self._settings, source, plan.epoch, self._actions.beat):
                    raise NoRoom(
                        f"{sizes}; the old data here stays until enough other standbys confirm to {plan.primary}"
                    )
                log.warning("decision give up the old data: %s, and others hold all of it", sizes)
                self._volume.note(rewinding=True)
            self._volume.remove_data(self._actions.beat)

    def _unwanted(self, plan: Plan, unled: Since, alone: Since) -> str | None:
        if self._ending.is_set():
            return "the pod is ending"
        answers = self._peers.ask()
        leader = answers.get(plan.primary)
        leads = leader is not None and leader.leads == plan.epoch
        confirmed = leads and leader is not None and is_confirmed(leader, self._voter.quorum.sync_standbys)
        return why_unwanted(
            self._voter.memory,
            plan.epoch,
            answers,
            unled.update(not leads),
            alone.update(not confirmed),
            can_vote=self._volume.whole,
        )

    def _adopt(self, plan: Plan) -> bool:
        """Swap the copy in, unless this instance is bound to a candidate that may still win."""
        with self._voter.alone():
            memory, peers = self._voter.memory, peers_of(self._settings, self._peers.ask_all())
            match next_step(self._voter.quorum, memory, Facts(whole=False), peers):
                case Release(words) if isinstance(memory, Record):
                    self._voter.keep(release(memory, dict(words)))
            if why_not_follow(self._voter.memory, plan.epoch):
                return False
            adopt(self._volume)
            self._record(plan)
            return True

    def _record(self, plan: Plan) -> None:
        memory = self._voter.memory
        assert isinstance(memory, Record)
        self._voter.keep(adopted(memory, plan.history))
        self._volume.note(rewinding=False)
