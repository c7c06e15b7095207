"""The whole model: every step that is possible in a state, and what an all-seeing judge makes of it.

The network may lose, delay and reorder every message, in one direction only too: a message is a fact that
stays true once it was, and its receiver may act on it now, later or never. A paused or dead instance is
one that does nothing; a crash costs it whatever is not on disk. Clocks do not exist: whatever a rule says
about time (rule 6's seconds, every back-off) is left to chance, so no timing can be the wrong one.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import product
from operator import attrgetter

from ha.quorum.model.archive import clash
from ha.quorum.model.state import (
    BLANK,
    EARLIER,
    NOBODY,
    Config,
    Instance,
    Instances,
    Label,
    Left,
    Log,
    Shared,
    State,
    Volume,
    born,
    broken,
)
from ha.quorum.model.steps import Steps
from ha.quorum.next_action import Follow, Reclone
from ha.quorum.record import Epoch, Quorum, Record, Sizes
from ha.quorum.sizes import FEWEST, lacks, merged, sizes_of
from ha.quorum.vote import Peer

__all__ = [
    "Judge",
    "System",
]


Streaming = tuple[tuple[bool, frozenset[int]], ...]


class Judge:
    """Keeps `Shared` up to date, and states few: what no instance can act on any more is forgotten.

    A write is acknowledged the moment k standbys have flushed it while its primary runs. Later is possible
    too, but as `broken` looks at every later leader, before and after, later shows nothing more.
    """

    def __init__(self, config: Config, steps: Sequence[Steps]) -> None:
        self._config = config
        self._steps = steps
        self._size = len(steps)
        self._told: dict[tuple[object, ...], tuple[Shared, Streaming]] = {}
        self._risen: dict[Instance, int] = {}
        self._shared: dict[tuple[object, ...], Shared] = {}

    def keep(self, shared: Shared) -> Shared:
        """The one object for all that are equal to this."""
        key = (shared.histories, shared.acked, shared.left, shared.torn, shared.handoffs)
        return self._shared.setdefault(key, shared)

    def settle(self, state: State, i: int, instance: Instance, cost: Left) -> State:
        """The state after instance `i` became `instance`."""
        instances = (*state.instances[:i], instance, *state.instances[i + 1 :])
        held: set[int] = set()
        if any(n.holds for n in instances):
            instances = self._release(instances)
            held = {hold.owner(self._size) for n in instances for hold in n.holds}
        rises = tuple([self._risen.get(n) or self._rises(j, n) for j, n in enumerate(instances)])
        key = (state.shared, cost, i if cost.losses else NOBODY, rises, *[n.stream for n in instances])
        if key not in self._told:
            self._told[key] = self._tell(state.shared, cost, i, rises, instances)
        shared, streaming = self._told[key]
        return State(self._forget(instances, held, streaming), shared)

    def _tell(
        self, shared: Shared, cost: Left, i: int, rises: Sequence[int], instances: Sequence[Instance]
    ) -> tuple[Shared, Streaming]:
        """The judge's new knowledge, and of each instance: does its upstream, do its confirmations still matter."""
        left = Left(*(have - spent for have, spent in zip(shared.left, cost, strict=True)))
        histories = dict(shared.histories)
        histories.update((n.leads, n.log) for n in instances if n.primary)
        if cost.losses:
            self._drop_lost(instances, i, histories)
        acked = self._acknowledge(instances, histories, dict(shared.acked))
        live = {epoch for n, rise in zip(instances, rises, strict=True) for epoch in (n.leads, rise)}
        streaming = tuple(
            (
                self._config.rules.unbound
                or n.upstream in live
                or (n.whole and len(n.log) < len(histories.get(n.upstream, ()))),
                frozenset(e for e, lsn in n.flushed if e in live and lsn > acked.get(e, 0)),
            )
            for n in instances
        )
        needed = {n.leads for n in instances}
        needed.update(n.upstream for n, (matters, _) in zip(instances, streaming, strict=True) if matters)
        for epoch, log in histories.items():
            if epoch not in needed:
                histories[epoch] = log[: log.index(epoch) + 1]
        told = (
            tuple(sorted(histories.items())),
            tuple(sorted(acked.items())),
            left,
            shared.torn,
            shared.handoffs,
        )
        return self.keep(Shared(*told)), streaming

    def _drop_lost(self, instances: Sequence[Instance], lost: int, histories: dict[int, Log]) -> None:
        """What a lost volume held of an epoch that was never followed is no history any more."""
        floor = max(n.memory.floor for n in instances if isinstance(n.memory, Record) and not n.foreign)
        for epoch in [e for e in histories if e % self._size == lost and floor < e != EARLIER]:
            del histories[epoch]

    def _acknowledge(
        self, instances: Sequence[Instance], histories: dict[int, Log], acked: dict[int, int]
    ) -> dict[int, int]:
        for steps, primary in zip(self._steps, instances, strict=True):
            if not primary.primary:
                continue
            quorum = self._config.rules.standby_names(steps.quorum(primary))
            epoch, k, members = primary.leads, quorum.sync_standbys, instances[: quorum.members]
            confirmed = sorted((lsn for n in members for e, lsn in n.flushed if e == epoch), reverse=True)
            # An end-of-recovery record, or an older epoch's, was written for no client of this one.
            if len(confirmed) >= k and histories[epoch][confirmed[k - 1] - 1] == epoch:
                acked[epoch] = max(acked.get(epoch, 0), confirmed[k - 1])
        return acked

    def _release(self, instances: tuple[Instance, ...]) -> tuple[Instance, ...]:
        """Every hold ends as soon as its owner calls it closed: to hold on longer only forbids."""
        says = self._config.rules.says
        after = list(instances)
        for i, instance in enumerate(instances):
            others = [hold for hold in instance.holds if hold != instance.asks]
            words = tuple((hold, says(instances[hold.owner(self._size)].memory, hold)) for hold in others)
            after[i] = (self._steps[i].release(instance, words) if words else None) or instance
        return tuple(after)

    def _forget(
        self, instances: tuple[Instance, ...], held: set[int], streaming: Streaming
    ) -> tuple[Instance, ...]:
        asked = {n.asks for n in instances}
        kept = list(instances)
        for i, (n, (matters, flushed)) in enumerate(zip(instances, streaming, strict=True)):
            sent = frozenset(epoch for epoch, _ in n.sent if epoch in asked) if n.sent else frozenset()
            if n.plain and matters:
                continue
            kept[i] = self._steps[i].forget(n, sent, flushed, matters, i in held) or n
        return tuple(kept)

    def _rises(self, i: int, instance: Instance) -> int:
        """The epoch as whose primary it would run after a crash."""
        risen = self._steps[i].crash(instance)
        self._risen[instance] = NOBODY if risen is None else risen.leads
        return self._risen[instance]


Step = tuple[Label, State]
Heard = tuple[tuple[int, Instance], ...]
FREE = Left()


def _alike(config: Config) -> list[list[int]]:
    """Return the groups of instances that own no epoch and are members under the same numbers."""
    groups: dict[bool, list[int]] = {}
    for i, volume in enumerate(config.volumes):
        if i not in (0, *config.candidates) and volume is not Volume.FOREIGN:
            groups.setdefault(config.resizable and i >= FEWEST, []).append(i)
    return [group for group in groups.values() if len(group) > 1]


class System:
    """The steps of all instances together."""

    def __init__(self, config: Config) -> None:
        self.config = config
        self.rules = config.rules
        self.instances = Instances()
        self._resizable = config.resizable
        size = len(config.volumes)
        # The settings name as many members as there are instances.
        quorums = [Quorum(i, config.members, config.sync_standbys).resized(size) for i in range(size)]
        self.steps = [Steps(config.rules, quorum, self.instances, split=config.split) for quorum in quorums]
        self._judge = Judge(config, self.steps)
        self._alike = _alike(config)
        self._broken: dict[Shared, str | None] = {}

    def start(self) -> State:
        """A healthy cluster whose first record is acknowledged."""
        members, volumes = self.config.members, self.config.volumes
        instances = tuple(self.instances.keep(born(i, members, volume)) for i, volume in enumerate(volumes))
        histories = tuple(sorted({(n.log[0], n.log) for n in instances if n.log}))
        return State(instances, self._judge.keep(Shared(histories, ((0, 1),), self.config.left)))

    def successors(self, state: State) -> Iterator[Step]:
        """Every step that any instance may take."""
        asked = {instance.asks: i for i, instance in enumerate(state.instances) if instance.asks != NOBODY}
        led = {instance.leads: i for i, instance in enumerate(state.instances) if instance.leads != NOBODY}
        for i, instance in enumerate(state.instances):
            if instance.asks != NOBODY:
                yield from self._candidate(state, i, instance)
            yield from self._voter(state, i, instance, asked)
            yield from self._primary(state, i, instance)
            yield from self._standby(state, i, instance, led)
            yield from self._faults(state, i, instance)
            if instance.backlog:
                yield from self._maybe("replay", state, i, self.steps[i].replay(instance, 1), NOBODY)

    def broken(self, shared: Shared) -> str | None:
        """What does not hold any more, as a sentence: of the invariants, or of the archive. None when all does."""
        if shared not in self._broken:
            self._broken[shared] = broken(shared) or clash(shared, self.rules.may_leave)
        return self._broken[shared]

    def canonical(self, state: State) -> State:
        """The one state that stands for all that differ only in which of the alike instances is which."""
        if not self._alike:
            return state
        instances = list(state.instances)
        for group in self._alike:
            ordered = sorted((instances[i] for i in group), key=attrgetter("number"))
            for i, instance in zip(group, ordered, strict=True):
                instances[i] = instance
        return state._replace(instances=tuple(instances))

    def asked(self, candidate: Instance) -> int:
        """Return the number below which this candidate asks every ordinal."""
        return self.rules.asked(candidate.memory, len(candidate.log)) if self._resizable else len(self.steps)

    def _candidate(self, state: State, i: int, instance: Instance) -> Iterator[Step]:
        steps, epoch = self.steps[i], instance.asks
        yield from self._maybe("close", state, i, steps.close(instance), epoch)
        votes = tuple(
            (j, position)
            for j, n in enumerate(state.instances)
            for e, position in n.sent
            if e == epoch and j != i
        )
        yield from self._maybe("lead", state, i, steps.lead(instance, votes, False), epoch)
        if self.config.split and state.shared.left.crashes:
            fallen = steps.lead(instance, votes, True)
            yield from self._maybe("lead and die", state, i, fallen, epoch, Left(crashes=1))

    def _voter(self, state: State, i: int, instance: Instance, asked: dict[int, int]) -> Iterator[Step]:
        for epoch, owner in asked.items():
            candidate = state.instances[owner]
            if owner != i and (i < FEWEST or i < self.asked(candidate)):
                after = self.steps[i].grant(instance, epoch, sizes_of(candidate.memory))
                yield from self._maybe("grant", state, i, after, epoch)

    def _primary(self, state: State, i: int, instance: Instance) -> Iterator[Step]:
        if not instance.primary:
            return
        if self.rules.take_over:
            for label, after in self._maybe(
                "step down", state, i, self.steps[i].step_down(instance), instance.leads
            ):
                yield label, self._ask_to_take_over(after, i, instance)
        if state.shared.left.writes:
            yield from self._maybe(
                "write", state, i, self.steps[i].write(instance), instance.leads, Left(writes=1)
            )

    def _ask_to_take_over(self, state: State, i: int, stopped: Instance) -> State:
        candidates = {
            (j, stopped.leads)
            for j, instance in enumerate(state.instances)
            if instance.log == stopped.log and j != i
        }
        handoffs = tuple(sorted(candidates.union(state.shared.handoffs)))
        return state._replace(shared=self._judge.keep(replace(state.shared, handoffs=handoffs)))

    def _standby(self, state: State, i: int, instance: Instance, led: dict[int, int]) -> Iterator[Step]:
        steps, left = self.steps[i], state.shared.left
        # A primary stops first; a stopped one that does nothing else is like a paused one.
        instance = steps.step_down(instance) or instance
        if left.elections and i in self.config.candidates:
            yield from self._elections(state, i, instance)
        for epoch, owner in led.items():
            if epoch != instance.upstream and owner != i:
                yield from self._follow(state, i, instance, owner)
            at_hand = instance.upstream != NOBODY and instance.upstream % len(state.instances) == owner
            if (
                self.rules.unbound
                and at_hand
                and state.instances[owner].log[: len(instance.log)] == instance.log
            ):
                yield from self._maybe("reconnect", state, i, steps.reconnect(instance, epoch), epoch)
        if instance.upstream != NOBODY:
            yield from self._receive(state, i, instance, led.get(instance.upstream))
        if any(target == i for target, _ in state.shared.handoffs):
            yield from self._maybe("take_over", state, i, steps.take_over(instance), NOBODY)

    def _elections(self, state: State, i: int, instance: Instance) -> Iterator[Step]:
        highest = max(n.memory.highest for n in state.instances if isinstance(n.memory, Record))
        numbers = (None, *self._wanted(state, i))
        begun: set[Instance] = set()
        for members, sizes, seen in product(numbers, self._told(state, instance), ((), (highest,))):
            after = self.steps[i].start_election(instance, seen, sizes, members)
            if after is not None and after not in begun:
                begun.add(after)
                what = f"change to {members}" if members else "try again" if sizes else "start_election"
                cost = Left(elections=1, changes=1 if members else 0)
                yield from self._maybe(what, state, i, after, after.asks, cost)

    def _wanted(self, state: State, i: int) -> tuple[int, ...]:
        """Return the numbers that a primary may have asked of it, however long ago (rule 21)."""
        if not state.shared.left.changes or i >= FEWEST:
            return ()
        joined = not any(n.foreign or n.memory == BLANK for n in state.instances)
        return (3, 5) if joined or self.rules.hasty else (3,)

    def _told(self, state: State, candidate: Instance) -> list[Sizes]:
        """Return what refusals may have told it: nothing, one voter's sizes, or those of all."""
        if not self._resizable:
            return [()]
        known = dict.fromkeys(sizes_of(n.memory) for n in state.instances[: self.asked(candidate)])
        news = [sizes for sizes in known if lacks(sizes_of(candidate.memory), sizes)]
        return [(), *news, merged(*news)] if len(news) > 1 else [(), *news]

    def _follow(self, state: State, i: int, instance: Instance, owner: int) -> Iterator[Step]:
        steps, leader = self.steps[i], state.instances[owner]
        if instance.foreign and not leader.foreign:
            if leader.leads in dict(state.shared.acked):
                yield from self._maybe("discard", state, i, steps.discard(instance), leader.leads)
            return
        for heard in [()] if isinstance(instance.memory, Record) else self._heard(state, (i, owner)):
            after = steps.follow(instance, leader, heard)
            if after is not None and self._turns_to(state, i, instance, owner, heard):
                yield from self._maybe("follow", state, i, after, leader.leads)

    def _heard(self, state: State, running: tuple[int, int]) -> Iterator[Heard]:
        """Yield who may answer one that has lost its record: pods 3 and 4 may be gone, but then are no candidates."""
        for gone in ((), (3,), (4,), (3, 4)) if self._resizable else ((),):
            if all(j not in running and state.instances[j].asks == NOBODY for j in gone):
                yield tuple((j, n) for j, n in enumerate(state.instances) if j not in gone)

    def _turns_to(self, state: State, i: int, instance: Instance, owner: int, heard: Heard) -> bool:
        """Tell whether rule 20 lets it follow, if it hears of no other primary and of confirmations however old."""
        if not self._resizable or max(i, owner) < FEWEST:
            return True
        steps, leader = self.steps[i], state.instances[owner]
        k = self.steps[owner].quorum(leader).sync_standbys
        confirming = k if leader.leads in dict(state.shared.acked) else k - 1
        peers = [
            Peer(j, n.memory, whole=n.whole, lsn=len(n.log))
            for j, n in heard or enumerate(state.instances[:FEWEST])
            if j not in (i, owner)
        ]
        peers.append(
            Peer(owner, leader.memory, Epoch(leader.leads), confirming=confirming, lsn=len(leader.log))
        )
        quorum, facts = steps.quorum(instance), steps.facts(instance)
        action = self.rules.decide(quorum, instance.memory, facts, peers, election_due=False)
        return isinstance(action, Follow | Reclone)

    def _receive(self, state: State, i: int, instance: Instance, owner: int | None) -> Iterator[Step]:
        if not instance.whole:
            if owner is not None:
                after = self.steps[i].finish(instance, state.instances[owner])
                yield from self._maybe("finish", state, i, after, instance.upstream)
            return
        # What its primary once sent arrives, whatever became of that primary.
        history = dict(state.shared.histories)[instance.upstream]
        if instance.log != history[: len(instance.log)]:
            torn = self._judge.keep(replace(state.shared, torn=i))
            yield ("receive", i, instance.upstream), state._replace(shared=torn)
        elif len(instance.log) < len(history):
            after = self.steps[i].receive(instance, history[len(instance.log)], not self.config.slow_replay)
            yield from self._maybe("receive", state, i, after, instance.upstream)

    def _faults(self, state: State, i: int, instance: Instance) -> Iterator[Step]:
        left = state.shared.left
        if left.crashes:
            yield from self._maybe("crash", state, i, self.steps[i].crash(instance), NOBODY, Left(crashes=1))
        if left.losses and isinstance(instance.memory, Record):
            yield from self._maybe("lose", state, i, self.steps[i].lose(instance), NOBODY, Left(losses=1))

    def _maybe(
        self, what: str, state: State, i: int, after: Instance | None, epoch: int, cost: Left = FREE
    ) -> Iterator[Step]:
        if after is not None and after is not state.instances[i]:
            yield (what, i, epoch), self._judge.settle(state, i, after, cost)
