"""Run a tick while PostgreSQL is down: note why it exited, fill its volume if need be, and start it."""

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
from ha.postgres.disk_space import MB
from ha.postgres.replication import connect_to, members_listed
from ha.postgres.status import Answers, Since, brief, leader_of, peers_of
from ha.quorum.next_action import Follow, Reclone, Release, release
from ha.quorum.record import Record
from ha.quorum.sizes import counting, is_majority
from ha.quorum.vote import Facts

__all__ = ["Startup"]

log = logging.getLogger("ha.node")
RESTORE_AGAIN_S = 30.0
HOPELESS = 4
"""After so many immediate exits in a row, over some 4 s, PostgreSQL is taken to refuse the data."""


class Startup:
    """Runs the ticks while PostgreSQL is down. None of its state has to survive a restart."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._down = Since()
        self._started, self._not_before, self._deaths = 0.0, 0.0, 0
        self._replaced, self._ran_out = False, False
        self._restore_at = 0.0

    def tick(self) -> None:
        """Start PostgreSQL, fill the volume, or wait. Errors pass through, and the next tick tries again."""
        instance = self._instance
        self._on_exit()
        waited = self._down.update(True)
        if time.monotonic() < self._not_before or instance.resetting.holds:
            return
        instance.actions.sampler.idle("empty" if instance.volume.empty else "stopped", instance.once.last)
        # A lost record is rebuilt from those of all that answer, members or not.
        answers = instance.peers.ask_all()
        if not isinstance(instance.voter.memory, Record) and (why := self._why_unwelcome()):
            return instance.once.say(why)
        with instance.voter.alone():
            if instance.server.running:
                return
            if instance.rejoin.planned is None and not self._plans(answers):
                return self._start(answers, waited)
        self._fill()

    def runs(self) -> None:
        """Note that PostgreSQL runs, which resets the time counted as down."""
        self._down.update(False)

    def _why_unwelcome(self) -> str | None:
        """Return why an instance without a record must not clone from the present primary. Raises psycopg2.Error."""
        instance, wanted = self._instance, self._instance.wanted()
        answers = instance.peers.ask()
        primary, me = leader_of(answers), wanted.self_member
        if primary is None:
            return None
        members = primary.started_with
        if not members:
            with closing(connect_to(wanted, wanted.member(primary.name))) as session:
                members = members_listed(session)
        if me.ordinal >= members and me not in wanted.instances:
            return f"the settings have no {me.name}: set postgres.nodes or postgres.readers, and apply them"
        # Older agents go by the settings, and tell no number.
        if members != len(instance.settings.members) and any(
            a and not a.started_with for a in answers.values()
        ):
            return f"an older agent runs; set postgres.nodes back to {members} until the upgrade is complete"
        return None

    def _on_exit(self) -> None:
        """If PostgreSQL exited by itself, report that, and delay its start the longer the more often it exits."""
        instance = self._instance
        # Under the lock, which is held to stop PostgreSQL: else a switchover would be taken for a crash.
        with instance.voter.alone():
            code = instance.server.forget()
            if code is None:
                return
            log.error("decision tell everybody: postgres ended by itself with code %s", code)
            instance.actions.ended()
        instance.once.last = f"PostgreSQL ended by itself with code {code}"
        instance.actions.sampler.idle("stopped", instance.once.last)
        self._note_room()
        if time.monotonic() - self._started > STABLE_S:
            self._deaths, self._replaced = 0, False
        else:
            self._deaths += 1
        self._not_before = time.monotonic() + restart_in_s(self._deaths)

    @property
    def _is_hopeless(self) -> bool:
        """Whether PostgreSQL refuses this data, so that a clone is to replace it.

        Only once: if the clone does not start either, the data is not the cause. Nor is it on a full volume, where a
        clone would have no room either.
        """
        return self._deaths >= HOPELESS and not self._replaced and not self._ran_out

    def _plans(self, answers: Answers) -> bool:
        """Plan a clone if the volume is empty, unfinished, hopeless or lacks its record; return whether it did."""
        instance, facts = self._instance, Facts(whole=False)
        voter = instance.voter
        if instance.volume.whole and isinstance(voter.memory, Record) and not self._is_hopeless:
            return False
        decided = next_step(voter.quorum, voter.memory, facts, peers_of(instance.settings, answers))
        match decided:
            case Reclone(record, ordinal):
                # First, as data without its record must never vote, whatever becomes of the clone.
                instance.volume.note(rewinding=True)
                voter.keep(record)
                return instance.rejoin.follow(ordinal, answers, facts)
            case Follow(ordinal):
                return instance.rejoin.follow(ordinal, answers, facts)
            case Release(words) if isinstance(voter.memory, Record):
                voter.keep(release(voter.memory, dict(words)))
        return False

    def _fill(self) -> None:
        """Run the planned rewind or clone. It may take hours, so it takes the lock only for its decisions."""
        rejoin, hopeless = self._instance.rejoin, self._is_hopeless
        plan = rejoin.planned
        if plan is None:
            return
        try:
            self._instance.resync.run(plan)
        except (RuntimeError, psycopg2.Error, OSError) as error:
            return rejoin.done(plan, error)
        rejoin.done(plan)
        if hopeless:
            log.warning("gave the old data up: PostgreSQL ended at once %d times", self._deaths)
            self._replaced = True

    def _start(self, answers: Answers, waited_s: float) -> None:
        instance = self._instance
        local = instance.volume.inspect()
        yielding = instance.voter.handing_over or instance.ending.is_set()
        running = [instance.settings.member(name).ordinal for name, one in answers.items() if one and one.lsn]
        numbers = counting(instance.voter.memory)
        missed = len(numbers) > 1 and not is_majority(instance.voter.quorum, numbers, running)
        if local.present:
            answers = instance.of_members(answers)
        else:
            instance.actions.next_members = len(instance.wanted().members)
        decision = decide_start(
            instance.voter.quorum,
            instance.voter.memory,
            local,
            answers,
            waited_s,
            yielding=yielding,
            missed=missed,
        )
        if (
            isinstance(decision, Resume)
            and self._ran_out
            and (self._can_elect(answers) or not self._can_lead())
        ):
            # It would end again with the next segment of WAL; as a standby it votes for one that has room.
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
            instance.failovers.begin_anew()
        return instance.actions.start(decision)

    def _restore(self, decision: Bootstrap) -> None:
        """Start from a backup.

        A failure lies with the settings or the store, and `ha status` shows it until the retry.
        """
        if time.monotonic() < self._restore_at:
            return
        self._instance.failovers.begin_anew()
        try:
            self._instance.actions.start(decision)
        except (Unreachable, CommandFailed, SettingsError, psycopg2.Error, OSError) as error:
            self._restore_at = time.monotonic() + RESTORE_AGAIN_S
            self._instance.once.say(f"not restored, tried again in {RESTORE_AGAIN_S:.0f} s: {failed(error)}")
            return
        self._instance.once.last, self._started = "", time.monotonic()

    def _note_room(self) -> None:
        """Note whether PostgreSQL exited for lack of disk space, and if so free the reserve for its next start."""
        volume = self._instance.volume
        self._ran_out = self._is_full()
        if self._ran_out and (freed := volume.reserve.spend() or volume.reserve.spend(last=True)):
            log.warning("the volume is full: gave %d MB of the reserve up", freed // MB)

    def _is_full(self) -> bool:
        room = self._instance.volume.room()
        return room is not None and room.is_full

    def _can_lead(self) -> bool:
        room = self._instance.volume.room()
        return room is None or room.can_lead

    def _can_elect(self, answers: Answers) -> bool:
        """Return whether the others are enough for a vote without this instance."""
        voters = [a for a in answers.values() if a and a.role == "standby" and isinstance(a.memory, Record)]
        return len(voters) >= self._instance.voter.quorum.needed
