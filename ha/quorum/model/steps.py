"""The state transitions of a single instance. The real decision functions determine which are allowed.

A hold is a vote in an election that may still be won; it forbids the voter to follow an older primary. The epoch's row
is the row that a new primary first writes to `kube_flask.epochs`.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any, Concatenate

from ha.quorum.candidacy import EpochState
from ha.quorum.follow_or_elect import adopt
from ha.quorum.model.rules import Rules
from ha.quorum.model.state import BLANK, NO_EPOCH, Instance, Instances
from ha.quorum.record import NEVER, STRIDE, Epoch, Lost, Quorum, Record, Sizes
from ha.quorum.sizes import sizes_of
from ha.quorum.timeline import RejoinMethod, noted_timeline, written
from ha.quorum.vote import Act, Bound, Facts, Granted, Request

__all__ = ["Steps"]

LOST = Lost("its volume was lost")


def cached[**P](
    step: Callable[Concatenate[Steps, P], Instance | None],
) -> Callable[Concatenate[Steps, P], Instance | None]:
    """Cache a step's results. Steps are pure, and few distinct inputs occur."""
    name = step.__name__

    def lookup(self: Steps, /, *args: P.args, **kwargs: P.kwargs) -> Instance | None:
        key = (name, *args)
        if key not in self.known:
            after = step(self, *args, **kwargs)
            self.known[key] = None if after is None else self.instances.intern(after)
        return self.known[key]

    return lookup


def _is_one_to_pg_rewind(mine: Record, lsn: int, theirs: Record) -> bool:
    """Return whether pg_rewind would do nothing, because both instances are on the same timeline number."""
    return written(mine.history, lsn)[-1].timeline == theirs.history[-1].timeline


class Steps:
    """The steps of the instance with one ordinal. Each returns the new state, or None if the step is not allowed.

    split: a winner's end-of-recovery record and its epoch's row are separate records, and it may crash between them.
    """

    def __init__(self, rules: Rules, quorum: Quorum, instances: Instances, *, split: bool) -> None:
        self.rules = rules
        self._first = quorum
        self.instances = instances
        self.split = split
        self.known: dict[tuple[Any, ...], Instance | None] = {}

    def quorum(self, instance: Instance) -> Quorum:
        """Return the quorum that the instance's agent would use: from the newest recorded epoch, else the settings."""
        return self._first.resized(instance.members or self._first.members)

    def facts(self, instance: Instance) -> Facts:
        """Return the facts that the instance's agent would see.

        The primary's reports of replication progress are omitted: they only make voters refuse, which rules out steps.
        """
        receiving, end = instance.upstream != NO_EPOCH, len(instance.log)
        return Facts(
            instance.primary,
            instance.has_complete_data,
            receiving,
            replayed=not instance.backlog,
            lsn=end - instance.backlog,
            flushed=end if instance.backlog and not receiving else None,
        )

    @cached
    def start_election(
        self, instance: Instance, seen: tuple[Epoch, ...], sizes: Sizes, members: int | None
    ) -> Instance | None:
        """Start an election, with the cluster sizes learned from refusals and the size that a primary requested."""
        bound = self.rules.start_election(
            self.quorum(instance), instance.record, self.facts(instance), seen, sizes, members
        )
        return self._bind(instance, bound) if isinstance(bound, Bound) else None

    @cached
    def grant(self, instance: Instance, epoch: int, sizes: Sizes) -> Instance | None:
        """Record a vote, stop receiving WAL and answer. This is one step: no peer can observe the states between."""
        request = Request(Epoch(epoch), sizes=sizes)
        bound = self.rules.consider(self.quorum(instance), instance.record, self.facts(instance), request)
        if not isinstance(bound, Bound):
            return None
        after = self._bind(instance, bound)
        reply = self.rules.answer(after.record, self.facts(after), Epoch(epoch))
        if not isinstance(reply, Granted):
            return after
        return replace(after, sent=(*(s for s in after.sent if s[0] != epoch), (epoch, reply)))

    @cached
    def lead(self, instance: Instance, votes: tuple[tuple[int, Granted], ...], die: bool) -> Instance | None:
        """Count the votes, record the win and promote. die: crash before the epoch's row is written."""
        facts = self.facts(instance)
        if not self.rules.count(self.quorum(instance), instance.record, facts, dict(votes)).allowed:
            return None
        bound = self.rules.lead(instance.record, facts, Epoch(instance.asks))
        return self._promote(instance, bound.record, die=die) if isinstance(bound, Bound) else None

    @cached
    def lead_unvoted(self, instance: Instance, epoch: Epoch) -> Instance | None:
        """Promote without an election, as the weakened restart and switchover rules do."""
        if not isinstance(instance.record, Record) or instance.primary:
            return None
        record = instance.record.without_candidacy()
        record = replace(record, promise=epoch, asking=epoch, holds=record.holds | {epoch})
        bound = self.rules.lead(record, self.facts(instance), epoch)
        return self._promote(instance, bound.record) if isinstance(bound, Bound) else None

    @cached
    def take_over(self, instance: Instance) -> Instance | None:
        """Receive a switchover request from a stopped primary, however late."""
        decide = self.rules.take_over
        epoch = decide(self.quorum(instance), instance.record, self.facts(instance)) if decide else None
        return None if epoch is None else self.lead_unvoted(instance, epoch)

    @cached
    def close(self, instance: Instance) -> Instance | None:
        """Give up the open election."""
        assert isinstance(instance.record, Record)
        return replace(instance, record=self.rules.close(instance.record))

    @cached
    def release(self, instance: Instance, states: tuple[tuple[Epoch, EpochState], ...]) -> Instance | None:
        """Drop the holds whose candidates report them as closed."""
        assert isinstance(instance.record, Record)
        record = self.rules.release(instance.record, dict(states))
        return None if record == instance.record else replace(instance, record=record)

    @cached
    def follow(
        self, instance: Instance, leader: Instance, peers: tuple[tuple[int, Instance], ...]
    ) -> Instance | None:
        """Follow a primary. If the WAL has diverged, the data is incomplete until `finish` ends the rewind or clone."""
        assert isinstance(leader.record, Record)
        record = instance.record
        if isinstance(record, Lost):
            lsns = {j: len(peer.log) for j, peer in peers if peer.has_complete_data}
            records = {j: peer.record for j, peer in peers}
            lost = {j for j, theirs in records.items() if isinstance(theirs, Lost)}
            begun = self.rules.rebuild(self.quorum(instance), records, lsns, lost)
            if isinstance(begun, str):
                return None
            record = begun
        # A standby with a replay backlog first stops receiving, so that it can read where its WAL ends.
        facts = self.facts(replace(instance, upstream=NO_EPOCH) if instance.backlog else instance)
        end = self.rules.wal_end(facts)
        assert end is not None
        way = self.rules.way_back(record.history, end, leader.record.history)
        streams = instance.has_complete_data and way is RejoinMethod.STREAM
        history = leader.record.history if streams else None
        bound = self.rules.follow(record, Epoch(leader.primary_in_epoch), history, sizes_of(leader.record))
        if not isinstance(bound, Bound):
            return None
        after = replace(instance, record=bound.record, upstream=leader.primary_in_epoch)
        if (
            way is RejoinMethod.REWIND
            and instance.has_complete_data
            and _is_one_to_pg_rewind(record, len(instance.log), leader.record)
        ):
            return replace(after, record=adopt(bound.record, leader.record.history))
        return after if streams else replace(after, has_complete_data=False, log=(), backlog=0)

    @cached
    def finish(self, instance: Instance, leader: Instance) -> Instance | None:
        """Complete a rewind or clone, and start streaming."""
        assert isinstance(instance.record, Record)
        assert isinstance(leader.record, Record)
        record = adopt(instance.record, leader.record.history)
        return self._confirm(replace(instance, record=record, has_complete_data=True, log=leader.log))

    @cached
    def reconnect(self, instance: Instance, epoch: int) -> Instance | None:
        """Let the walreceiver reconnect to another primary at the same address."""
        return replace(instance, upstream=epoch)

    @cached
    def receive(self, instance: Instance, record: int, replays: bool = True) -> Instance | None:
        """Flush and acknowledge the next record from the upstream. replays: also replay it immediately."""
        backlog = 0 if replays else instance.backlog + 1
        return self._confirm(replace(instance, log=(*instance.log, record), backlog=backlog))

    @cached
    def fetch(self, instance: Instance, source: Instance) -> Instance | None:
        """Copy the next record from another standby. No primary learns of that."""
        if not (isinstance(instance.record, Record) and isinstance(source.record, Record)):
            return None
        end = len(instance.log)
        if not self.rules.may_fetch(instance.record.history, end, source.record.history, len(source.log)):
            return None
        return replace(instance, log=(*instance.log, source.log[end]))

    @cached
    def replay(self, instance: Instance, records: int) -> Instance | None:
        """Replay this many records of the backlog."""
        return replace(instance, backlog=instance.backlog - records)

    @cached
    def write(self, instance: Instance) -> Instance | None:
        """Flush a client's write on the primary."""
        return replace(instance, log=(*instance.log, instance.primary_in_epoch))

    @cached
    def crash(self, instance: Instance) -> Instance | None:
        """Crash and restart. The downtime needs no state, because it is the same as taking no step."""
        bound = self.rules.restart(instance.record)
        if not isinstance(bound, Bound):
            return replace(instance, primary=False, upstream=NO_EPOCH)
        own = bound.record.floor.owner(STRIDE) == self._first.ordinal
        upstream = bound.record.floor if self.rules.stored and not own else NO_EPOCH
        after = replace(instance, record=bound.record, primary=False, upstream=upstream)
        if (
            self.rules.start
            and (epoch := self.rules.start(self.quorum(instance), bound.record, self.facts(after)))
            is not None
        ):
            return self.lead_unvoted(after, epoch)
        return (
            self._promote(after, bound.record)
            if Act.RESUME in bound.acts and instance.has_complete_data
            else after
        )

    @cached
    def step_down(self, instance: Instance) -> Instance | None:
        """Stop the primary, for fencing, a switchover or a newer primary."""
        return replace(instance, primary=False) if instance.primary else None

    @cached
    def lose(self, instance: Instance) -> Instance | None:
        """Lose the volume. Messages that the instance has sent stay in flight."""
        return replace(
            instance,
            record=LOST,
            log=(),
            backlog=0,
            primary=False,
            upstream=NO_EPOCH,
            has_complete_data=False,
        )

    @cached
    def discard(self, instance: Instance) -> Instance | None:
        """Discard the record and data of an earlier cluster."""
        return replace(
            instance,
            record=BLANK,
            log=(),
            backlog=0,
            primary=False,
            upstream=NO_EPOCH,
            has_complete_data=False,
        )

    @cached
    def forget(
        self, instance: Instance, sent: frozenset[int], flushed: frozenset[int], streaming: bool, held: bool
    ) -> Instance | None:
        """Drop messages that can no longer affect any instance, so that equivalent states become equal.

        held: another instance holds one of this instance's epochs, so the outcome of its elections still matters.
        """
        record = instance.record
        if isinstance(record, Record) and not held:
            leading = record.leading if instance.primary or record.promise == record.leading else NEVER
            record = replace(record, closed=NEVER, leading=leading)
        return replace(
            instance,
            record=record,
            upstream=instance.upstream if streaming else NO_EPOCH,
            sent=tuple(sorted(s for s in instance.sent if s[0] in sent)),
            flushed=tuple(sorted(f for f in instance.flushed if f[0] in flushed)),
        )

    def _confirm(self, instance: Instance) -> Instance:
        others = (f for f in instance.flushed if f[0] != instance.upstream)
        return replace(instance, flushed=(*others, (instance.upstream, len(instance.log))))

    def _bind(self, instance: Instance, bound: Bound) -> Instance:
        primary = instance.primary and Act.STOP_PRIMARY not in bound.acts
        upstream = NO_EPOCH if Act.DETACH in bound.acts else instance.upstream
        return replace(instance, record=bound.record, primary=primary, upstream=upstream)

    def _promote(self, instance: Instance, record: Record, *, die: bool = False) -> Instance:
        epoch = record.leading
        log = instance.log
        if self.split and ~epoch not in log and epoch not in log:
            log = (*log, ~epoch)
        if epoch not in log and not die:
            log = (*log, epoch)
        noted = noted_timeline(record, 1 + len(written(record.history, record.history[-1].after)))
        return replace(instance, record=noted, log=log, backlog=0, primary=not die, upstream=NO_EPOCH)
