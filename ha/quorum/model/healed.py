"""Check liveness: from any state, the cluster must elect a primary once all agents run and all messages arrive."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import replace

from ha.quorum.candidacy import Next, count, next_try
from ha.quorum.follow_or_elect import Follow, Reclone, Release, StartElection, StepDown, why_not_follow
from ha.quorum.model.state import EARLIER, NO_EPOCH, Instance, State
from ha.quorum.model.system import System
from ha.quorum.record import NEVER, Epoch, Lost, Position, Record
from ha.quorum.recovery import Unlock, may_unlock
from ha.quorum.sizes import largest, merged, sizes_of, sizes_that_count
from ha.quorum.timeline import position
from ha.quorum.vote import Answer, Bound, Facts, Granted, Peer, Refused, Request, answer

__all__ = ["Healed", "dead_end", "recovers", "stuck"]

ROUNDS = 40
"""The limit on loop iterations per agent: enough for two elections each. A slower cluster counts as stuck."""
TRIES = 4
"""How many epochs a refused candidate has time to try."""


def stuck(system: System, state: State) -> Iterator[tuple[str, str | None]]:
    """Yield each recovery scenario for this state, with None if a primary results, else the final state.

    The scenarios: all instances return, all restart, or any one has failed permanently. Losing an instance or a volume
    while another instance has incomplete data is not guaranteed to recover, and is skipped. Five instances must recover
    from two lost volumes, though.

    Further scenarios have one mute instance: its agent answers, but its PostgreSQL never reports a position, because it
    lacks WAL or crashes at every start. It is recloned from the next primary. If another instance has failed too, `ha
    unlock` must be able to promote a survivor. An instance that only refuses logins is not mute, because its agent
    reads the position from the files.
    """
    if _depends_on_first(state):
        if state.instances[0].has_complete_data and len(_unfinished(state)) <= 1:
            yield "all return", recovers(system, state)
            yield "all restart", recovers(system, state, restarted=True)
        return
    unfinished = _unfinished(state)
    lost = any(isinstance(state.instances[i].record, Lost) for i in unfinished)
    if len(unfinished) <= (1 if system.config.resizable else system.config.sync_standbys) or not lost:
        yield "all return", recovers(system, state)
        yield "all restart", recovers(system, state, restarted=True)
    for i in range(len(state.instances)):
        if not unfinished - {i}:
            yield f"instance {i} is gone", recovers(system, state, dead={i})
            yield (
                f"instance {i} is gone, all others restart",
                recovers(system, state, dead={i}, restarted=True),
            )
    if system.config.gone:
        yield "several are gone", dead_end(system, state)
    if not unfinished and not lost:
        for i in range(len(state.instances)):
            yield f"instance {i} is mute", recovers(system, state, mute={i}, restarted=True)
            if any(n.members == 1 for n in state.instances):
                # `ha unlock` refuses an instance that does not know yet that it votes.
                continue
            gone = (i + 1) % len(state.instances)
            why = recovers(system, state, dead={gone}, mute={i}, restarted=True)
            yield f"instance {i} is mute, and {gone} is gone", why


def dead_end(system: System, state: State) -> str | None:
    """Describe a set in `Config.gone` whose failure leaves the other instances without a primary, or return None."""
    unfinished = _unfinished(state)
    for dead in system.config.gone:
        if unfinished.issubset(dead) and recovers(system, state, dead=dead):
            return f"without the instances {list(dead)} the others get no primary"
    return None


def _depends_on_first(state: State) -> bool:
    """Return whether ordinal 0 is or was the only voting instance, and no other has WAL of the grown cluster yet."""
    others = [n for n in state.instances[1:] if n.has_complete_data and isinstance(n.record, Record)]
    was_single = any(members == 1 for n in state.instances for members, _ in sizes_of(n.record))
    return was_single and all(1 in sizes_that_count(n.record, len(n.log)) for n in others)


def _unfinished(state: State) -> set[int]:
    """Return the ordinals with incomplete data, except those that have never been voting instances."""
    members = max(largest(n.record) for n in state.instances if not n.foreign)
    return {i for i in range(members) if not state.instances[i].has_complete_data}


def recovers(
    system: System,
    state: State,
    *,
    dead: Iterable[int] = (),
    mute: Iterable[int] = (),
    restarted: bool = False,
) -> str | None:
    """Return None if the survivors end with a primary that has standbys and all acknowledged writes, else why not.

    dead: instances that never return. mute: instances that cannot report a position; with any of them, recovery by `ha
    unlock` is enough. restarted: all survivors crash once first (a cold start).
    """
    healed = Healed(system, state, set(dead), set(mute))
    if restarted:
        for i in healed.alive:
            healed.put(i, system.steps[i].crash(healed.instances[i]))
            if i in healed.mute:
                healed.put(i, system.steps[i].step_down(healed.instances[i]))
    for _ in range(ROUNDS):
        if healed.round() and healed.is_healthy():
            return healed.lost(state)
    if healed.mute and healed.unlock():
        return None
    return "; ".join(f"{i}: {healed.instances[i]}" for i in healed.alive)


class Healed:
    """Simulates the instances of one state on a network that delivers every message immediately."""

    def __init__(self, system: System, state: State, dead: set[int], mute: set[int]) -> None:
        self.system = system
        self.mute = mute
        # Assume that every standby eventually finishes its replay.
        self.instances = [
            (steps.replay(n, n.backlog) if n.backlog else None) or n
            for steps, n in zip(system.steps, state.instances, strict=True)
        ]
        self.alive = [i for i in range(len(self.instances)) if i not in dead]
        self._quiet = 0
        self._failed = Counter[int]()
        self._switched_over = False
        self._described: dict[tuple[int, Instance, bool, int], Peer] = {}

    def put(self, i: int, after: Instance | None) -> None:
        """Replace instance `i` with `after`, unless the step was impossible (None)."""
        self.instances[i] = self.instances[i] if after is None else after

    def round(self) -> bool:
        """Run one iteration of every agent's loop, and return whether nothing changed."""
        before = list(self.instances)
        for i in self.alive:
            self._tick(i)
        self._quiet = self._quiet + 1 if before == self.instances else 0
        return self._quiet > 0

    def is_healthy(self) -> bool:
        """Return whether there is a primary and all other instances stream from it.

        If an instance is dead, the number of standbys that a commit needs is enough. With five instances, a survivor
        may have voted in an election that only the dead candidate could give up. That survivor receives no WAL until a
        switchover starts a newer epoch.
        """
        leader = self._leader()
        if leader is None:
            return False
        streams = [
            i in self.alive
            and n.upstream == leader.primary_in_epoch
            and n.has_complete_data
            and n.log == leader.log
            for i, n in enumerate(self.instances)
        ]
        if len(self.alive) == len(self.instances):
            return sum(streams) == len(self.instances) - 1
        return sum(streams[: leader.members]) >= self._sync_standbys(leader)

    def lost(self, state: State) -> str | None:
        """Describe an acknowledged write that the primary lacks, or return None."""
        leader = self._leader()
        assert leader is not None
        for epoch, lsn in state.shared.acked:
            if not state.shared.is_in(leader.log, epoch, lsn):
                return f"LSN {lsn} of epoch {epoch} was acknowledged, and is lost in {leader.log}"
        return None

    def unlock(self) -> bool:
        """Return whether `ha unlock`, excluding the mute instances, can promote some instance."""
        for i in self.alive:
            quorum = self.system.steps[i].quorum(self.instances[i])
            decided = may_unlock(quorum, self._peer(i), self._peers(i), frozenset(self.mute))
            if isinstance(decided, Unlock) and not self.instances[i].foreign:
                self._start_election(i)
                return self._win(i, forced=len(decided.voters)) is not None
        return False

    def facts(self, i: int) -> Facts:
        """Return the facts that the agent of instance `i` observes on a working network."""
        instance = self.instances[i]
        upstream = next(
            (n for n in self._living() if n.primary_in_epoch == instance.upstream != NO_EPOCH), None
        )
        assured = upstream is not None and self._is_confirmed(upstream)
        return Facts(
            primary=instance.primary,
            has_complete_data=instance.has_complete_data,
            receiving=instance.upstream != NO_EPOCH,
            replayed=i not in self.mute,
            following=Epoch(instance.upstream) if instance.upstream != NO_EPOCH else None,
            lsn=len(instance.log),
            confirming=self._confirming(instance) if instance.primary else 0,
            progressing_epoch=Epoch(instance.upstream) if assured else None,
        )

    def _tick(self, i: int) -> None:
        instance, steps = self.instances[i], self.system.steps[i]
        if instance.asks != NO_EPOCH:
            return self._campaign(i)
        if i >= self.system.config.permanent and self._join(i):
            return None
        peers, quorum = self._peers(i), steps.quorum(instance)
        # Model the random back-off of rule 15, which lets other instances run between a failing candidate's attempts.
        pause = self._failed[i]
        due = i not in self.mute and self._quiet > pause
        rivals = (
            p for p in peers if p.has_complete_data and p.replayed and isinstance(p.vote_record, Record)
        )
        rank = sum((p.position, -p.ordinal) > (self._position(instance), -i) for p in rivals)
        due = due and self._quiet > pause + rank
        match self.system.rules.decide(quorum, instance.record, self.facts(i), peers, election_due=due):
            case StepDown():
                self.put(i, steps.step_down(instance))
            case Release(closed):
                self.put(i, steps.release(instance, closed))
            case Follow(ordinal) if instance.foreign and not self.instances[ordinal].foreign:
                pass
            case Follow(ordinal) | Reclone(_, ordinal):
                respondents = tuple((j, self.instances[j]) for j in self.alive)
                begun = replace(instance, has_complete_data=False) if i in self.mute else instance
                self.put(i, steps.follow(begun, self.instances[ordinal], respondents))
            case StartElection():
                self._start_election(i)
                self._campaign(i)
            case _:
                self._stream(i)

    def _join(self, i: int) -> bool:
        """Unblock a non-voting instance that cannot follow the primary, as real agents do. Return True after a step."""
        instance, leader = self.instances[i], self._leader()
        if leader is None or i < leader.members or not self._is_confirmed(leader):
            return False
        if instance.foreign:
            self.put(i, self.system.steps[i].discard(instance))
            return True
        barred = isinstance(instance.record, Record) and why_not_follow(
            instance.record, Epoch(leader.primary_in_epoch)
        )
        if not barred or not self._quiet or self._switched_over:
            return False
        owner, self._switched_over = self.instances.index(leader), True
        self.put(owner, self.system.steps[owner].step_down(leader))
        return True

    def _stream(self, i: int) -> None:
        instance = self.instances[i]
        for leader in self._living():
            if leader.primary_in_epoch == instance.upstream != NO_EPOCH:
                self.put(i, self.system.steps[i].finish(instance, leader))
                self.mute.discard(i)

    def _start_election(self, i: int) -> None:
        seen = max(n.record.highest for n in self._living() if isinstance(n.record, Record))
        self.put(i, self.system.steps[i].start_election(self.instances[i], (seen,), (), None))

    def _campaign(self, i: int) -> None:
        """Run a whole election in one step: request votes, count them, then promote or close the epoch."""
        votes, steps = self._win(i), self.system.steps[i]
        if votes is None:
            self._failed[i] += 1
            self.put(i, steps.close(self.instances[i]))
        else:
            self.put(i, steps.lead(self.instances[i], votes, False))

    def _win(self, i: int, forced: int | None = None) -> tuple[tuple[int, Granted], ...] | None:
        """Return the winning votes, or None. The candidate retries if refusals report cluster sizes that it lacks."""
        steps = self.system.steps[i]
        for _ in range(TRIES):
            instance = self.instances[i]
            request = Request(Epoch(instance.asks), sizes=sizes_of(instance.record))
            asked = self.system.asked(instance)
            answers = {j: self._ask(j, request) for j in self.alive if j != i and j < asked}
            verdict = count(steps.quorum(instance), instance.record, self.facts(i), answers, forced)
            step = next_try(verdict, answers, 0.0)
            if step is Next.LEAD:
                return tuple((j, a) for j, a in answers.items() if isinstance(a, Granted))
            refusals = [a for a in answers.values() if isinstance(a, Refused)]
            sizes = merged(*(refusal.sizes for refusal in refusals))
            if step is not Next.AGAIN or not sizes:
                break
            self.put(i, steps.start_election(instance, tuple(a.seen for a in refusals), sizes, None))
        return None

    def _ask(self, j: int, request: Request) -> Answer:
        instance, steps = self.instances[j], self.system.steps[j]
        bound = self.system.rules.consider(steps.quorum(instance), instance.record, self.facts(j), request)
        if not isinstance(bound, Bound):
            return bound
        self.put(j, steps.grant(instance, request.epoch, request.sizes))
        return answer(self.instances[j].record, self.facts(j), request.epoch)

    def _peers(self, i: int) -> list[Peer]:
        return [self._peer(j) for j in self.alive if j != i]

    def _peer(self, j: int) -> Peer:
        instance, replayed = self.instances[j], j not in self.mute
        confirming = self._confirming(instance) if instance.primary else 0
        key = (j, instance, replayed, confirming)
        if key not in self._described:
            self._described[key] = Peer(
                j,
                instance.record,
                Epoch(instance.primary_in_epoch) if instance.primary else None,
                self._position(instance),
                has_complete_data=instance.has_complete_data,
                replayed=replayed,
                confirming=confirming,
                lsn=len(instance.log) if replayed else 0,
                lost_earlier=isinstance(instance.record, Lost),
            )
        return self._described[key]

    def _position(self, instance: Instance) -> Position:
        record = instance.record
        return position(record, len(instance.log)) if isinstance(record, Record) else Position(NEVER, 0)

    def _living(self) -> list[Instance]:
        return [self.instances[i] for i in self.alive]

    def _leader(self) -> Instance | None:
        primaries = (n for n in self._living() if n.primary and n.primary_in_epoch != EARLIER)
        return max(primaries, key=lambda n: n.primary_in_epoch, default=None)

    def _confirming(self, leader: Instance) -> int:
        return sum(
            self.instances[i].upstream == leader.primary_in_epoch for i in self.alive if i < leader.members
        )

    def _sync_standbys(self, leader: Instance) -> int:
        return self.system.steps[0].quorum(leader).sync_standbys

    def _is_confirmed(self, leader: Instance) -> bool:
        return self._confirming(leader) >= self._sync_standbys(leader)
