"""Everything that can happen in one instance; what it may do is asked of the real decisions."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any, Concatenate, ParamSpec

from ha.quorum.candidacy import EpochState
from ha.quorum.model.rules import Rules
from ha.quorum.model.state import BLANK, NOBODY, Instance, Instances
from ha.quorum.next_action import adopt
from ha.quorum.record import NEVER, STRIDE, Epoch, Lost, Position, Quorum, Record, Sizes
from ha.quorum.sizes import sizes_of
from ha.quorum.timeline import Way, noted_timeline, written
from ha.quorum.vote import Act, Bound, Facts, Granted, Request

__all__ = ["Steps"]

LOST = Lost("its volume was lost")
P = ParamSpec("P")


def remembered(
    step: Callable[Concatenate[Steps, P], Instance | None],
) -> Callable[Concatenate[Steps, P], Instance | None]:
    """The steps are pure and few are different: each is worked out once."""
    name = step.__name__

    def recall(self: Steps, /, *args: P.args, **kwargs: P.kwargs) -> Instance | None:
        key = (name, *args)
        if key not in self.known:
            after = step(self, *args, **kwargs)
            self.known[key] = None if after is None else self.instances.keep(after)
        return self.known[key]

    return recall


def _is_one_to_pg_rewind(mine: Record, lsn: int, theirs: Record) -> bool:
    """It knows timelines by number only, and does nothing for two servers whose newest is the same."""
    return written(mine.history, lsn)[-1].timeline == theirs.history[-1].timeline


class Steps:
    """The local steps of the instance of one ordinal. None means that the rules, or the facts, do not allow it.

    split: a winner's end-of-recovery record and its epoch's row are two records, and it may die in between.
    """

    def __init__(self, rules: Rules, quorum: Quorum, instances: Instances, *, split: bool) -> None:
        self.rules = rules
        self._first = quorum
        self.instances = instances
        self.split = split
        self.known: dict[tuple[Any, ...], Instance | None] = {}

    def quorum(self, instance: Instance) -> Quorum:
        """As its agent has it: of the newest epoch on record, else of the settings."""
        return self._first.resized(instance.members or self._first.members)

    def facts(self, instance: Instance) -> Facts:
        """As the instance's agent sees it. Without confirmations and assurances most is allowed."""
        receiving, end = instance.upstream != NOBODY, len(instance.log)
        return Facts(
            instance.primary,
            instance.whole,
            receiving,
            replayed=not instance.backlog,
            lsn=end - instance.backlog,
            flushed=end if instance.backlog and not receiving else None,
        )

    @remembered
    def start_election(
        self, instance: Instance, seen: tuple[Epoch, ...], sizes: Sizes, members: int | None
    ) -> Instance | None:
        """It begins a candidacy, with the sizes that refusals told and the number that a primary asked for."""
        bound = self.rules.start_election(
            self.quorum(instance), instance.memory, self.facts(instance), seen, sizes, members
        )
        return self._bind(instance, bound) if isinstance(bound, Bound) else None

    @remembered
    def grant(self, instance: Instance, epoch: int, sizes: Sizes) -> Instance | None:
        """It is asked, binds itself, detaches and tells; one step, as no other instance sees what lies between."""
        request = Request(Epoch(epoch), sizes=sizes)
        bound = self.rules.consider(self.quorum(instance), instance.memory, self.facts(instance), request)
        if not isinstance(bound, Bound):
            return None
        after = self._bind(instance, bound)
        reply = self.rules.answer(after.memory, self.facts(after), Epoch(epoch))
        if not isinstance(reply, Granted):
            return after
        return replace(after, sent=(*(s for s in after.sent if s[0] != epoch), (epoch, reply.position)))

    @remembered
    def lead(self, instance: Instance, votes: tuple[tuple[int, Position], ...], die: bool) -> Instance | None:
        """It counts, looks again under the lock, records and promotes; or dies before its row is written."""
        facts = self.facts(instance)
        answers = {
            ordinal: Granted(Epoch(instance.asks), position, instance.members) for ordinal, position in votes
        }
        if not self.rules.count(self.quorum(instance), instance.memory, facts, answers).allowed:
            return None
        bound = self.rules.lead(instance.memory, facts, Epoch(instance.asks))
        return self._promote(instance, bound.record, die=die) if isinstance(bound, Bound) else None

    @remembered
    def lead_unvoted(self, instance: Instance, epoch: Epoch) -> Instance | None:
        """It leads without a vote: what a weakened start or handoff does."""
        if not isinstance(instance.memory, Record) or instance.primary:
            return None
        record = instance.memory.without_candidacy()
        record = replace(record, promise=epoch, asking=epoch, holds=record.holds | {epoch})
        bound = self.rules.lead(record, self.facts(instance), epoch)
        return self._promote(instance, bound.record) if isinstance(bound, Bound) else None

    @remembered
    def take_over(self, instance: Instance) -> Instance | None:
        """A stopped primary's request has come, however late."""
        decide = self.rules.take_over
        epoch = decide(self.quorum(instance), instance.memory, self.facts(instance)) if decide else None
        return None if epoch is None else self.lead_unvoted(instance, epoch)

    @remembered
    def close(self, instance: Instance) -> Instance | None:
        """It gives its candidacy up."""
        assert isinstance(instance.memory, Record)
        return replace(instance, memory=self.rules.close(instance.memory))

    @remembered
    def release(self, instance: Instance, words: tuple[tuple[Epoch, EpochState], ...]) -> Instance | None:
        """It has polled the owners of its holds."""
        assert isinstance(instance.memory, Record)
        record = self.rules.release(instance.memory, dict(words))
        return None if record == instance.memory else replace(instance, memory=record)

    @remembered
    def follow(
        self, instance: Instance, leader: Instance, peers: tuple[tuple[int, Instance], ...]
    ) -> Instance | None:
        """It turns to a primary; with foreign history in its data it is not whole until `finish`."""
        assert isinstance(leader.memory, Record)
        memory = instance.memory
        if isinstance(memory, Lost):
            lsns = {j: len(peer.log) for j, peer in peers if peer.whole}
            begun = self.rules.rebuild(self.quorum(instance), {j: peer.memory for j, peer in peers}, lsns)
            if isinstance(begun, str):
                return None
            memory = begun
        # A standby with a backlog stops receiving first, to read where its WAL ends.
        facts = self.facts(replace(instance, upstream=NOBODY) if instance.backlog else instance)
        end = self.rules.wal_end(facts)
        assert end is not None
        way = self.rules.way_back(memory.history, end, leader.memory.history)
        streams = instance.whole and way is Way.STREAM
        history = leader.memory.history if streams else None
        bound = self.rules.follow(memory, Epoch(leader.leads), history, sizes_of(leader.memory))
        if not isinstance(bound, Bound):
            return None
        after = replace(instance, memory=bound.record, upstream=leader.leads)
        if (
            way is Way.REWIND
            and instance.whole
            and _is_one_to_pg_rewind(memory, len(instance.log), leader.memory)
        ):
            return replace(after, memory=adopt(bound.record, leader.memory.history))
        return after if streams else replace(after, whole=False, log=(), backlog=0)

    @remembered
    def finish(self, instance: Instance, leader: Instance) -> Instance | None:
        """Its rewind or clone is done and streams."""
        assert isinstance(instance.memory, Record)
        assert isinstance(leader.memory, Record)
        memory = adopt(instance.memory, leader.memory.history)
        return self._confirm(replace(instance, memory=memory, whole=True, log=leader.log))

    @remembered
    def reconnect(self, instance: Instance, epoch: int) -> Instance | None:
        """Its walreceiver finds another primary at the old address."""
        return replace(instance, upstream=epoch)

    @remembered
    def receive(self, instance: Instance, record: int, replays: bool = True) -> Instance | None:
        """One more record of its upstream's history is flushed and acknowledged. replays: it is replayed at once."""
        backlog = 0 if replays else instance.backlog + 1
        return self._confirm(replace(instance, log=(*instance.log, record), backlog=backlog))

    @remembered
    def replay(self, instance: Instance, records: int) -> Instance | None:
        """It replays so many records of its backlog."""
        return replace(instance, backlog=instance.backlog - records)

    @remembered
    def write(self, instance: Instance) -> Instance | None:
        """A client's write is flushed on the primary."""
        return replace(instance, log=(*instance.log, instance.leads))

    @remembered
    def crash(self, instance: Instance) -> Instance | None:
        """It crashes and starts again; being down in between is like doing nothing in between."""
        bound = self.rules.restart(instance.memory)
        if not isinstance(bound, Bound):
            return replace(instance, primary=False, upstream=NOBODY)
        own = bound.record.floor.owner(STRIDE) == self._first.ordinal
        upstream = bound.record.floor if self.rules.stored and not own else NOBODY
        after = replace(instance, memory=bound.record, primary=False, upstream=upstream)
        if (
            self.rules.start
            and (epoch := self.rules.start(self.quorum(instance), bound.record, self.facts(after)))
            is not None
        ):
            return self.lead_unvoted(after, epoch)
        return self._promote(after, bound.record) if Act.RESUME in bound.acts and instance.whole else after

    @remembered
    def step_down(self, instance: Instance) -> Instance | None:
        """Its primary is stopped: a fence, a handoff, or a newer one is known."""
        return replace(instance, primary=False) if instance.primary else None

    @remembered
    def lose(self, instance: Instance) -> Instance | None:
        """Its volume is gone, and what it once sent is still under way."""
        return replace(instance, memory=LOST, log=(), backlog=0, primary=False, upstream=NOBODY, whole=False)

    @remembered
    def discard(self, instance: Instance) -> Instance | None:
        """It drops the record and the data of an earlier life."""
        return replace(instance, memory=BLANK, log=(), backlog=0, primary=False, upstream=NOBODY, whole=False)

    @remembered
    def forget(
        self, instance: Instance, sent: frozenset[int], flushed: frozenset[int], streaming: bool, held: bool
    ) -> Instance | None:
        """Messages that no instance can act on any more are no difference between two states.

        held: another instance holds an epoch of this one, so that what became of its epochs is still asked for.
        """
        memory = instance.memory
        if isinstance(memory, Record) and not held:
            leading = memory.leading if instance.primary or memory.promise == memory.leading else NEVER
            memory = replace(memory, closed=NEVER, leading=leading)
        return replace(
            instance,
            memory=memory,
            upstream=instance.upstream if streaming else NOBODY,
            sent=tuple(sorted(s for s in instance.sent if s[0] in sent)),
            flushed=tuple(sorted(f for f in instance.flushed if f[0] in flushed)),
        )

    def _confirm(self, instance: Instance) -> Instance:
        others = (f for f in instance.flushed if f[0] != instance.upstream)
        return replace(instance, flushed=(*others, (instance.upstream, len(instance.log))))

    def _bind(self, instance: Instance, bound: Bound) -> Instance:
        primary = instance.primary and Act.STOP_PRIMARY not in bound.acts
        upstream = NOBODY if Act.DETACH in bound.acts else instance.upstream
        return replace(instance, memory=bound.record, primary=primary, upstream=upstream)

    def _promote(self, instance: Instance, record: Record, *, die: bool = False) -> Instance:
        epoch = record.leading
        log = instance.log
        if self.split and ~epoch not in log and epoch not in log:
            log = (*log, ~epoch)
        if epoch not in log and not die:
            log = (*log, epoch)
        noted = noted_timeline(record, 1 + len(written(record.history, record.history[-1].after)))
        return replace(instance, memory=noted, log=log, backlog=0, primary=not die, upstream=NOBODY)
