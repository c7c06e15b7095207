"""The model of the whole cluster: the steps that are possible in a state, and the tracking of acknowledged writes.

The network may lose, delay or reorder any message, also in one direction only: a sent message stays available, and its
receiver may act on it now, later or never. A paused or dead instance takes no steps, and a crash loses whatever is not
on disk. There are no clocks: every timeout and back-off may expire at any time, so all timings are covered.

k is the number of standbys that must acknowledge a commit.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import product
from operator import attrgetter

from ha.quorum.follow_or_elect import Follow, Reclone
from ha.quorum.model.archive import clash
from ha.quorum.model.state import (
    BLANK,
    EARLIER,
    NO_EPOCH,
    Budget,
    Config,
    Instance,
    Instances,
    Label,
    Log,
    Shared,
    State,
    Volume,
    broken,
    initial_instance,
)
from ha.quorum.model.steps import Steps
from ha.quorum.record import Epoch, Quorum, Record, Sizes
from ha.quorum.sizes import MIN_CLUSTER_SIZE, lacks, merged, sizes_of
from ha.quorum.timeline import position
from ha.quorum.vote import Peer

__all__ = [
    "System",
    "Tracker",
]


Streaming = tuple[tuple[bool, frozenset[int]], ...]


class Tracker:
    """Updates `Shared` after each step, and shrinks the state space by dropping what can no longer matter.

    A write counts as acknowledged as soon as k standbys have flushed it while its primary runs. A later acknowledgement
    would show nothing new, because `broken` checks the write against all higher epochs, past and future.
    """

    def __init__(self, config: Config, steps: Sequence[Steps]) -> None:
        self._config = config
        self._steps = steps
        self._size = len(steps)
        self._updates: dict[tuple[object, ...], tuple[Shared, Streaming]] = {}
        self._resume_epochs: dict[Instance, int] = {}
        self._shared: dict[tuple[object, ...], Shared] = {}

    def intern(self, shared: Shared) -> Shared:
        """Return the one shared object for this value."""
        key = (shared.histories, shared.acked, shared.budget, shared.torn, shared.handoffs)
        return self._shared.setdefault(key, shared)

    def settle(self, state: State, i: int, instance: Instance, cost: Budget) -> State:
        """Return the state after instance `i` has become `instance`."""
        instances = (*state.instances[:i], instance, *state.instances[i + 1 :])
        held: set[int] = set()
        if any(n.holds for n in instances):
            instances = self._release(instances)
            held = {hold.owner(self._size) for n in instances for hold in n.holds}
        resumes = tuple(
            [self._resume_epochs.get(n) or self._resume_epoch(j, n) for j, n in enumerate(instances)]
        )
        key = (state.shared, cost, resumes, *[n.stream for n in instances])
        if key not in self._updates:
            self._updates[key] = self._update_shared(state.shared, cost, resumes, instances)
        shared, streaming = self._updates[key]
        return State(self._forget(instances, held, streaming), shared)

    def _update_shared(
        self, shared: Shared, cost: Budget, resumes: Sequence[int], instances: Sequence[Instance]
    ) -> tuple[Shared, Streaming]:
        """Return the new `Shared`, and which replication state of each instance can still affect later steps.

        For each instance the second value has a flag and a set. The flag is true if its upstream may still send WAL.
        The set has the epochs in which its flush report may still cause a write to be acknowledged.
        """
        budget = Budget(*(have - spent for have, spent in zip(shared.budget, cost, strict=True)))
        histories = dict(shared.histories)
        histories.update((n.primary_in_epoch, n.log) for n in instances if n.primary)
        if cost.losses:
            self._drop_lost(instances, dict(shared.acked), histories)
        acked = self._acknowledge(instances, histories, dict(shared.acked))
        live = {
            epoch
            for n, resume in zip(instances, resumes, strict=True)
            for epoch in (n.primary_in_epoch, resume)
        }
        streaming = tuple(
            (
                self._config.rules.unbound
                or n.upstream in live
                or (n.has_complete_data and len(n.log) < len(histories.get(n.upstream, ()))),
                frozenset(e for e, lsn in n.flushed if e in live and lsn > acked.get(e, 0)),
            )
            for n in instances
        )
        needed = {n.primary_in_epoch for n in instances}
        needed.update(n.upstream for n, (matters, _) in zip(instances, streaming, strict=True) if matters)
        for epoch, log in histories.items():
            if epoch not in needed:
                histories[epoch] = log[: log.index(epoch) + 1]
        fields = (
            tuple(sorted(histories.items())),
            tuple(sorted(acked.items())),
            budget,
            shared.torn,
            shared.handoffs,
        )
        return self.intern(Shared(*fields)), streaming

    def _drop_lost(
        self, instances: Sequence[Instance], acked: dict[int, int], histories: dict[int, Log]
    ) -> None:
        """Drop the WAL histories that vanish with lost volumes: without an acknowledged write, primary or follower."""
        lost = {i for i, n in enumerate(instances) if not isinstance(n.record, Record)}
        floor = max(n.record.floor for n in instances if isinstance(n.record, Record) and not n.foreign)
        for epoch in [
            e for e in histories if e % self._size in lost and floor < e != EARLIER and e not in acked
        ]:
            del histories[epoch]

    def _acknowledge(
        self, instances: Sequence[Instance], histories: dict[int, Log], acked: dict[int, int]
    ) -> dict[int, int]:
        for steps, primary in zip(self._steps, instances, strict=True):
            if not primary.primary:
                continue
            quorum = self._config.rules.standby_names(steps.quorum(primary))
            epoch, k, members = primary.primary_in_epoch, quorum.sync_standbys, instances[: quorum.members]
            confirmed = sorted((lsn for n in members for e, lsn in n.flushed if e == epoch), reverse=True)
            if not k:
                acked[epoch] = len(primary.log)
            # Count only writes by this primary's clients: not its end-of-recovery record, nor WAL of an older epoch.
            elif len(confirmed) >= k and (
                self._config.readers or histories[epoch][confirmed[k - 1] - 1] == epoch
            ):
                acked[epoch] = max(acked.get(epoch, 0), confirmed[k - 1])
        return acked

    def _release(self, instances: tuple[Instance, ...]) -> tuple[Instance, ...]:
        """Release each voter as soon as its candidate has given up. A later release would only rule out steps."""
        says = self._config.rules.says
        after = list(instances)
        for i, instance in enumerate(instances):
            others = [hold for hold in instance.holds if hold != instance.asks]
            states = tuple((hold, says(instances[hold.owner(self._size)].record, hold)) for hold in others)
            after[i] = (self._steps[i].release(instance, states) if states else None) or instance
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

    def _resume_epoch(self, i: int, instance: Instance) -> int:
        """Return the epoch in which this instance would resume as primary after a crash, or NO_EPOCH."""
        restarted = self._steps[i].crash(instance)
        self._resume_epochs[instance] = NO_EPOCH if restarted is None else restarted.primary_in_epoch
        return self._resume_epochs[instance]


Step = tuple[Label, State]
Respondents = tuple[tuple[int, Instance], ...]
FREE = Budget()


def _symmetric_groups(config: Config) -> list[list[int]]:
    """Return the groups of interchangeable instances: never primary or candidate, and voting at the same sizes."""
    groups: dict[bool, list[int]] = {}
    for i, volume in enumerate(config.volumes):
        if i not in (0, *config.candidates) and volume is not Volume.FOREIGN:
            groups.setdefault(config.resizable and i >= config.permanent, []).append(i)
    return [group for group in groups.values() if len(group) > 1]


class System:
    """Generates the successors of a state from the steps of all instances."""

    def __init__(self, config: Config) -> None:
        self.config = config
        self.rules = config.rules
        self.instances = Instances()
        self._resizable = config.resizable
        size = len(config.volumes)
        # The settings list every instance of the model as voting. The vote records decide which ones really vote.
        quorums = [Quorum(i, config.members, config.sync_standbys).resized(size) for i in range(size)]
        self.steps = [Steps(config.rules, quorum, self.instances, split=config.split) for quorum in quorums]
        self._tracker = Tracker(config, self.steps)
        self._symmetric_groups = _symmetric_groups(config)
        self._broken: dict[Shared, str | None] = {}

    def start(self) -> State:
        """Return a healthy cluster whose first record is acknowledged."""
        members, volumes = self.config.members, self.config.volumes
        instances = tuple(
            self.instances.intern(initial_instance(i, members, volume)) for i, volume in enumerate(volumes)
        )
        histories = tuple(sorted({(n.log[0], n.log) for n in instances if n.log}))
        return State(instances, self._tracker.intern(Shared(histories, ((0, 1),), self.config.budget)))

    def successors(self, state: State) -> Iterator[Step]:
        """Yield every step that any instance may take, with the resulting state."""
        asked = {instance.asks: i for i, instance in enumerate(state.instances) if instance.asks != NO_EPOCH}
        led = {
            instance.primary_in_epoch: i
            for i, instance in enumerate(state.instances)
            if instance.primary_in_epoch != NO_EPOCH
        }
        for i, instance in enumerate(state.instances):
            if instance.asks != NO_EPOCH:
                yield from self._candidate(state, i, instance)
            yield from self._voter(state, i, instance, asked)
            yield from self._primary(state, i, instance)
            yield from self._standby(state, i, instance, led)
            yield from self._faults(state, i, instance)
            if instance.backlog:
                yield from self._maybe("replay", state, i, self.steps[i].replay(instance, 1), NO_EPOCH)

    def broken(self, shared: Shared) -> str | None:
        """Describe a violation of the invariants or a conflict in the archive, or return None."""
        if shared not in self._broken:
            self._broken[shared] = broken(shared) or clash(shared, self.rules.may_leave)
        return self._broken[shared]

    def canonical(self, state: State) -> State:
        """Return one representative of all states that differ only in the order of interchangeable instances."""
        if not self._symmetric_groups:
            return state
        instances = list(state.instances)
        for group in self._symmetric_groups:
            ordered = sorted((instances[i] for i in group), key=attrgetter("number"))
            for i, instance in zip(group, ordered, strict=True):
                instances[i] = instance
        return state._replace(instances=tuple(instances))

    def asked(self, candidate: Instance) -> int:
        """Return N such that this candidate requests votes from the ordinals 0 to N-1."""
        return self.rules.asked(candidate.record, len(candidate.log)) if self._resizable else len(self.steps)

    def _candidate(self, state: State, i: int, instance: Instance) -> Iterator[Step]:
        steps, epoch = self.steps[i], instance.asks
        yield from self._maybe("close", state, i, steps.close(instance), epoch)
        votes = tuple(
            (j, vote) for j, n in enumerate(state.instances) for e, vote in n.sent if e == epoch and j != i
        )
        yield from self._maybe("lead", state, i, steps.lead(instance, votes, False), epoch)
        if self.config.split and state.shared.budget.crashes:
            fallen = steps.lead(instance, votes, True)
            yield from self._maybe("lead and die", state, i, fallen, epoch, Budget(crashes=1))

    def _voter(self, state: State, i: int, instance: Instance, asked: dict[int, int]) -> Iterator[Step]:
        for epoch, owner in asked.items():
            candidate = state.instances[owner]
            if owner != i and (i < self.config.permanent or i < self.asked(candidate)):
                after = self.steps[i].grant(instance, epoch, sizes_of(candidate.record))
                yield from self._maybe("grant", state, i, after, epoch)

    def _primary(self, state: State, i: int, instance: Instance) -> Iterator[Step]:
        if not instance.primary:
            return
        if self.rules.take_over:
            for label, after in self._maybe(
                "step down", state, i, self.steps[i].step_down(instance), instance.primary_in_epoch
            ):
                yield label, self._ask_to_take_over(after, i, instance)
        if state.shared.budget.writes:
            yield from self._maybe(
                "write", state, i, self.steps[i].write(instance), instance.primary_in_epoch, Budget(writes=1)
            )

    def _ask_to_take_over(self, state: State, i: int, stopped: Instance) -> State:
        candidates = {
            (j, stopped.primary_in_epoch)
            for j, instance in enumerate(state.instances)
            if instance.log == stopped.log and j != i
        }
        handoffs = tuple(sorted(candidates.union(state.shared.handoffs)))
        return state._replace(shared=self._tracker.intern(replace(state.shared, handoffs=handoffs)))

    def _standby(self, state: State, i: int, instance: Instance, led: dict[int, int]) -> Iterator[Step]:
        steps, budget = self.steps[i], state.shared.budget
        # A primary must stop before it takes a standby's step. Stopping is not a step of its own, because to the other
        # instances a stopped primary looks like a paused one.
        instance = steps.step_down(instance) or instance
        if budget.elections and i in self.config.candidates:
            yield from self._elections(state, i, instance)
        for epoch, owner in led.items():
            if epoch != instance.upstream and owner != i:
                yield from self._follow(state, i, instance, owner)
            at_hand = instance.upstream != NO_EPOCH and instance.upstream % len(state.instances) == owner
            if (
                self.rules.unbound
                and at_hand
                and state.instances[owner].log[: len(instance.log)] == instance.log
            ):
                yield from self._maybe("reconnect", state, i, steps.reconnect(instance, epoch), epoch)
        if instance.upstream != NO_EPOCH:
            yield from self._receive(state, i, instance, led.get(instance.upstream))
        elif self.config.fetches and instance.has_complete_data and instance.asks == NO_EPOCH:
            yield from self._fetch(state, i, instance)
        if any(target == i for target, _ in state.shared.handoffs):
            yield from self._maybe("take_over", state, i, steps.take_over(instance), NO_EPOCH)

    def _elections(self, state: State, i: int, instance: Instance) -> Iterator[Step]:
        highest = max(n.record.highest for n in state.instances if isinstance(n.record, Record))
        numbers = (None, *self._wanted(state, i))
        begun: set[Instance] = set()
        for members, sizes, seen in product(numbers, self._learned_sizes(state, instance), ((), (highest,))):
            after = self.steps[i].start_election(instance, seen, sizes, members)
            if after is not None and after not in begun:
                begun.add(after)
                what = f"change to {members}" if members else "try again" if sizes else "start_election"
                cost = Budget(elections=1, changes=1 if members else 0)
                yield from self._maybe(what, state, i, after, after.asks, cost)

    def _wanted(self, state: State, i: int) -> tuple[int, ...]:
        """Return the cluster sizes that a primary may have requested of this instance at any time (rule 21)."""
        if not state.shared.budget.changes or i >= self.config.permanent:
            return ()
        joined = not any(n.foreign or n.record == BLANK for n in state.instances)
        if self.config.members == 1:
            return (3,) if joined else ()
        return (3, 5) if joined or self.rules.hasty else (3,)

    def _learned_sizes(self, state: State, candidate: Instance) -> list[Sizes]:
        """Return the cluster sizes that a candidate may have learned from refused votes: none, one voter's, or all."""
        if not self._resizable:
            return [()]
        known = dict.fromkeys(sizes_of(n.record) for n in state.instances[: self.asked(candidate)])
        news = [sizes for sizes in known if lacks(sizes_of(candidate.record), sizes)]
        return [(), *news, merged(*news)] if len(news) > 1 else [(), *news]

    def _follow(self, state: State, i: int, instance: Instance, owner: int) -> Iterator[Step]:
        steps, leader = self.steps[i], state.instances[owner]
        if instance.foreign and not leader.foreign:
            if leader.primary_in_epoch in dict(state.shared.acked):
                yield from self._maybe("discard", state, i, steps.discard(instance), leader.primary_in_epoch)
            return
        for respondents in (
            [()] if isinstance(instance.record, Record) else self._respondents(state, (i, owner))
        ):
            after = steps.follow(instance, leader, respondents)
            if after is not None and self._may_follow(state, i, instance, owner, respondents):
                yield from self._maybe("follow", state, i, after, leader.primary_in_epoch)

    def _respondents(self, state: State, running: tuple[int, int]) -> Iterator[Respondents]:
        """Yield each set of peers that may answer an instance that has lost its vote record.

        Ordinals 3 and 4 may have been removed, unless they are candidates or listed in `running`.
        """
        for gone in ((), (3,), (4,), (3, 4)) if self._resizable and self.config.members > 1 else ((),):
            if all(j not in running and state.instances[j].asks == NO_EPOCH for j in gone):
                yield tuple((j, n) for j, n in enumerate(state.instances) if j not in gone)

    def _may_follow(
        self, state: State, i: int, instance: Instance, owner: int, respondents: Respondents
    ) -> bool:
        """Return whether rule 20 lets instance `i` follow the primary `owner`.

        That rule makes a non-voting instance wait until the primary has enough synchronous standbys. The model assumes
        that `i` sees no other primary, and that any past acknowledgement in this epoch shows enough standbys.
        """
        if not self._resizable or max(i, owner) < self.config.permanent:
            return True
        steps, leader = self.steps[i], state.instances[owner]
        k = self.steps[owner].quorum(leader).sync_standbys
        confirming = k if leader.primary_in_epoch in dict(state.shared.acked) else k - 1
        peers = [
            Peer(j, n.record, has_complete_data=n.has_complete_data, lsn=len(n.log))
            for j, n in respondents or enumerate(state.instances[:MIN_CLUSTER_SIZE])
            if j not in (i, owner)
        ]
        peers.append(
            Peer(
                owner,
                leader.record,
                Epoch(leader.primary_in_epoch),
                confirming=confirming,
                lsn=len(leader.log),
            )
        )
        quorum, facts = steps.quorum(instance), steps.facts(instance)
        action = self.rules.decide(quorum, instance.record, facts, peers, election_due=False)
        return isinstance(action, Follow | Reclone)

    def _receive(self, state: State, i: int, instance: Instance, owner: int | None) -> Iterator[Step]:
        if not instance.has_complete_data:
            if owner is not None:
                after = self.steps[i].finish(instance, state.instances[owner])
                yield from self._maybe("finish", state, i, after, instance.upstream)
            return
        # WAL that a primary has sent can still arrive after that primary has failed.
        history = dict(state.shared.histories)[instance.upstream]
        if instance.log != history[: len(instance.log)]:
            torn = self._tracker.intern(replace(state.shared, torn=i))
            yield ("receive", i, instance.upstream), state._replace(shared=torn)
        elif len(instance.log) < len(history):
            after = self.steps[i].receive(instance, history[len(instance.log)], not self.config.slow_replay)
            yield from self._maybe("receive", state, i, after, instance.upstream)

    def _fetch(self, state: State, i: int, instance: Instance) -> Iterator[Step]:
        for source in state.instances:
            after = self.steps[i].fetch(instance, source) if source.has_complete_data else None
            if after is None:
                continue
            # The local history must name the epoch that wrote the record, because votes rely on that.
            assert isinstance(after.record, Record)
            writer = position(after.record, len(after.log)).epoch
            if after.log != source.log[: len(after.log)] or after.log[-1] not in (writer, ~writer):
                torn = self._tracker.intern(replace(state.shared, torn=i))
                yield ("fetch", i, NO_EPOCH), state._replace(shared=torn)
            else:
                yield from self._maybe("fetch", state, i, after, NO_EPOCH)

    def _faults(self, state: State, i: int, instance: Instance) -> Iterator[Step]:
        budget = state.shared.budget
        if budget.crashes:
            yield from self._maybe(
                "crash", state, i, self.steps[i].crash(instance), NO_EPOCH, Budget(crashes=1)
            )
        if budget.losses and isinstance(instance.record, Record):
            yield from self._maybe("lose", state, i, self.steps[i].lose(instance), NO_EPOCH, Budget(losses=1))

    def _maybe(
        self, what: str, state: State, i: int, after: Instance | None, epoch: int, cost: Budget = FREE
    ) -> Iterator[Step]:
        if after is not None and after is not state.instances[i]:
            yield (what, i, epoch), self._tracker.settle(state, i, after, cost)
