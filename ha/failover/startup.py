"""The main loop's tick while PostgreSQL is down: report why it exited, rewind or clone if necessary, and start it.

A tick is one iteration of the agent's main loop.
"""

from __future__ import annotations

import logging
import time
from contextlib import closing

import psycopg2

from ha.backup.pgbackrest import failed
from ha.backup.restore_from_backup import Unreachable
from ha.base.process import STABLE_S, CommandFailed, restart_in_s
from ha.base.settings import SettingsError
from ha.failover.election_timing import next_step
from ha.failover.instance import Instance
from ha.failover.start_decision import Bootstrap, Resume, StartStandby, Wait, decide_start
from ha.postgres.limits.disk_space import MB
from ha.postgres.monitoring.status import Answers, ConditionTimer, brief, peers_of, primary_of
from ha.postgres.replication import connect_to, members_listed
from ha.quorum.next_action import Follow, Reclone, Release, release
from ha.quorum.record import Record
from ha.quorum.sizes import is_majority, sizes_that_count
from ha.quorum.vote import Facts

__all__ = ["Startup"]

log = logging.getLogger("ha.node")
RESTORE_AGAIN_S = 30.0
MAX_FAILED_STARTS = 4
"""After this many consecutive exits right after a start, over about 4 s, the data is considered unusable."""


class Startup:
    """Runs the ticks while PostgreSQL is down. None of its state has to survive a restart."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._down = ConditionTimer()
        self._started, self._not_before, self._failed_starts = 0.0, 0.0, 0
        self._replaced, self._was_disk_full = False, False
        self._restore_at = 0.0

    def tick(self) -> None:
        """Start PostgreSQL, rewind or clone, or wait. Errors propagate, and the next tick tries again."""
        instance = self._instance
        self._on_exit()
        waited = self._down.update(True)
        if time.monotonic() < self._not_before or instance.in_place_restore.holds:
            return
        instance.actions.sampler.idle("empty" if instance.volume.empty else "stopped", instance.once.last)
        # A lost vote record is rebuilt from the records of all instances that respond, voting or not.
        answers = instance.peers.all_statuses()
        if not isinstance(instance.voter.record, Record) and (why := self._why_not_clone()):
            return instance.once.say(why)
        with instance.voter.locked():
            if instance.server.running:
                return
            if instance.rejoin.planned is None and not self._plan_clone(answers):
                return self._start(answers, waited)
        self._resync()

    def runs(self) -> None:
        """Reset the downtime counter. Called at each tick in which PostgreSQL runs."""
        self._down.update(False)

    def _why_not_clone(self) -> str | None:
        """Return why an instance without a vote record must not clone the current primary. Raises psycopg2.Error."""
        instance, wanted = self._instance, self._instance.wanted()
        answers = instance.peers.voter_statuses()
        primary, me = primary_of(answers), wanted.self_member
        if primary is None:
            return None
        members = primary.started_with
        if not members:
            with closing(connect_to(wanted, wanted.member(primary.name))) as session:
                members = members_listed(session)
        if me.ordinal >= members and me not in wanted.instances:
            return f"the settings do not include {me.name}: set postgres.nodes or postgres.readers, and apply them"
        # Older agents take the number of instances from their settings, and do not report it.
        if members != len(instance.settings.members) and any(
            a and not a.started_with for a in answers.values()
        ):
            return f"an older agent runs; set postgres.nodes back to {members} until the upgrade is complete"
        return None

    def _on_exit(self) -> None:
        """If PostgreSQL exited unexpectedly, report that, and delay its restart with a growing back-off."""
        instance = self._instance
        # A deliberate stop holds the vote lock. Without the lock, a switchover could be mistaken for a crash here.
        with instance.voter.locked():
            code = instance.server.forget()
            if code is None:
                return
            log.error("decision report crash: postgres exited unexpectedly with code %s", code)
            instance.actions.ended()
        instance.once.last = f"PostgreSQL exited unexpectedly with code {code}"
        instance.actions.sampler.idle("stopped", instance.once.last)
        self._check_disk_full()
        if time.monotonic() - self._started > STABLE_S:
            self._failed_starts, self._replaced = 0, False
        else:
            self._failed_starts += 1
        self._not_before = time.monotonic() + restart_in_s(self._failed_starts)

    @property
    def _is_data_unusable(self) -> bool:
        """Whether PostgreSQL keeps exiting on this data, so that a clone must replace it.

        The data is replaced only once: if the clone does not start either, the data is not the cause. The data is not
        replaced on a full volume, which explains the exits and has no space for a clone.
        """
        return self._failed_starts >= MAX_FAILED_STARTS and not self._replaced and not self._was_disk_full

    def _plan_clone(self, answers: Answers) -> bool:
        """Plan a clone if the data is missing, incomplete, unusable or without a vote record. Return whether it did."""
        instance, facts = self._instance, Facts(whole=False)
        voter = instance.voter
        if instance.volume.whole and isinstance(voter.record, Record) and not self._is_data_unusable:
            return False
        decided = next_step(voter.quorum, voter.record, facts, peers_of(instance.settings, answers))
        match decided:
            case Reclone(record, ordinal):
                # Mark the data as unusable first: data that lost its vote record must never vote, even if the clone
                # fails.
                instance.volume.note(rewinding=True)
                voter.persist(record)
                return instance.rejoin.follow(ordinal, answers, facts)
            case Follow(ordinal):
                return instance.rejoin.follow(ordinal, answers, facts)
            case Release(words) if isinstance(voter.record, Record):
                voter.persist(release(voter.record, dict(words)))
        return False

    def _resync(self) -> None:
        """Run the planned rewind or clone. A clone may take hours, so it takes the vote lock only for its decisions."""
        rejoin, was_unusable = self._instance.rejoin, self._is_data_unusable
        plan = rejoin.planned
        if plan is None:
            return
        try:
            self._instance.resync.run(plan)
        except (RuntimeError, psycopg2.Error, OSError) as error:
            return rejoin.done(plan, error)
        rejoin.done(plan)
        if was_unusable:
            log.warning(
                "replaced the old data: PostgreSQL exited right after its start %d times", self._failed_starts
            )
            self._replaced = True

    def _start(self, answers: Answers, waited_s: float) -> None:
        instance = self._instance
        local = instance.volume.inspect()
        yielding = instance.voter.handing_over or instance.ending.is_set()
        running = [instance.settings.member(name).ordinal for name, one in answers.items() if one and one.lsn]
        numbers = sizes_that_count(instance.voter.record)
        missed = len(numbers) > 1 and not is_majority(instance.voter.quorum, numbers, running)
        if local.present:
            answers = instance.of_voters(answers)
        else:
            instance.actions.next_members = len(instance.wanted().members)
        decision = decide_start(
            instance.voter.quorum,
            instance.voter.record,
            local,
            answers,
            waited_s,
            yielding=yielding,
            missed=missed,
        )
        if (
            isinstance(decision, Resume)
            and self._was_disk_full
            and (self._can_elect(answers) or not self._has_space_to_promote())
        ):
            # As primary, PostgreSQL would crash again at the next WAL segment. As a standby, this instance can vote for
            # a candidate that has free space.
            decision = StartStandby(decision.record)
        if isinstance(decision, Wait):
            return instance.once.say(f"waiting: {decision.why}")
        if (
            isinstance(decision, Bootstrap)
            and instance.actions.restoring
            and instance.actions.restoring.target
        ):
            return self._restore(decision)
        log.info("decision start %s from %s and %s", decision, local, brief(answers))
        instance.once.last, self._started = "", time.monotonic()
        if isinstance(decision, Bootstrap):
            instance.failovers.restart_epochs()
        return instance.actions.start(decision)

    def _restore(self, decision: Bootstrap) -> None:
        """Restore the initial data from a backup, and start PostgreSQL on it.

        A failure is due to the settings or the backup repository. `ha status` shows it until the next attempt.
        """
        if time.monotonic() < self._restore_at:
            return
        self._instance.failovers.restart_epochs()
        try:
            self._instance.actions.start(decision)
        except (Unreachable, CommandFailed, SettingsError, psycopg2.Error, OSError) as error:
            self._restore_at = time.monotonic() + RESTORE_AGAIN_S
            self._instance.once.say(
                f"the restore failed, retrying in {RESTORE_AGAIN_S:.0f} s: {failed(error)}"
            )
            return
        self._instance.once.last, self._started = "", time.monotonic()

    def _check_disk_full(self) -> None:
        """Record whether PostgreSQL exited on a full volume. If so, release space preallocated for emergencies."""
        volume = self._instance.volume
        self._was_disk_full = self._is_full()
        if self._was_disk_full and (freed := volume.reserve.spend() or volume.reserve.spend(last=True)):
            log.warning("the volume is full: released %d MB of the disk reserve", freed // MB)

    def _is_full(self) -> bool:
        space = self._instance.volume.disk_space()
        return space is not None and space.is_full

    def _has_space_to_promote(self) -> bool:
        space = self._instance.volume.disk_space()
        return space is None or space.can_lead

    def _can_elect(self, answers: Answers) -> bool:
        """Return whether the other instances can elect a primary without this one's vote."""
        voters = [a for a in answers.values() if a and a.role == "standby" and isinstance(a.memory, Record)]
        return len(voters) >= self._instance.voter.quorum.needed
