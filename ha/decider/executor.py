"""Execute the decider's actions: short ones within the tick, and at most one long operation in a thread of its own."""

from __future__ import annotations

import logging
import math
import random
import threading
import time
from collections import defaultdict
from concurrent.futures import Future
from dataclasses import replace
from functools import partial

import psycopg2

from ha.backup.pgbackrest import failed
from ha.base import timeouts
from ha.base.logs import LASTING_FAILURES, LASTING_S, Crashes, FailureLog, one_line
from ha.base.process import STABLE_S, restart_in_s
from ha.base.settings import SettingsError
from ha.decider import action as do
from ha.decider.action import Action, Cause, Step, kind_of, operation_of
from ha.decider.conditions import has_more_wal, is_data_unusable, rereads_partial_record
from ha.decider.requests import Reply, RestoreStep, Upgrade
from ha.decider.snapshot import NEVER_TRIED, Attempt, Exits, Snapshot
from ha.decider.state import State
from ha.failover.acknowledged_wal import is_other_lineage, other_copy
from ha.failover.election import ElectionResult
from ha.failover.instance import Instance
from ha.failover.peers import TIMEOUT_S
from ha.failover.start_decision import Bootstrap, Resume, StartStandby
from ha.failover.switchover import Resize
from ha.postgres.data_removal import NoKnownCopy
from ha.postgres.limits.cpu_load import CALM_WITHIN_S
from ha.postgres.monitoring.status import brief, epochs_seen, primary_of
from ha.quorum.record import GENESIS, Record
from ha.quorum.timeline import RejoinMethod
from ha.quorum.vote import Facts
from ha.site.decide import SiteAction
from ha.site.site import Site
from ha.upgrade.link_standby import link_or_clone
from ha.upgrade.major_upgrade import MajorUpgrade

__all__ = ["FAILURES", "Executor"]

log = logging.getLogger("ha.node")
FAILURES = (psycopg2.Error, RuntimeError, OSError)
"""The errors after which the next tick decides again. Any other error within a tick ends the agent."""
DONE = Reply(True)
ERROR_SHOWN_S = 5.0
"""`ha status` shows the error of an action that has failed this recently, and LASTING_FAILURES times in a row."""


class Executor:
    """Executes actions, and records how they ended for later snapshots.

    The caller holds the vote lock, except for an election. Elections and long operations take the lock for each step
    that needs it, and check the vote record again.
    """

    def __init__(self, instance: Instance, site: Site | None = None) -> None:
        self._instance, self._site = instance, site
        self._started_at = 0.0
        self.operation: State | None = None
        """The one slot for a long operation."""
        self.attempts: dict[object, Attempt] = {}
        self._failures = defaultdict[object, FailureLog](lambda: FailureLog(log))
        self._crashes = Crashes()
        self.exits = Exits()
        self.is_finished = False
        self._error: tuple[object, str] = (None, "")
        """The kind of the last action that has raised an error, and that error."""
        self.upgrade = MajorUpgrade(instance)

    @property
    def lasting_error(self) -> str:
        """The error of an action that keeps failing; otherwise empty. Any thread may read it."""
        kind, error = self._error
        last = self.attempts.get(kind, NEVER_TRIED)
        is_recent = time.monotonic() - last.at < ERROR_SHOWN_S
        return error if is_recent and last.failures >= LASTING_FAILURES else ""

    def execute(self, action: Action, now: Snapshot, reply: Future[Reply] | None) -> None:
        """Run the action, or start it if it is a long operation. Its result goes to `reply`."""
        operation = operation_of(action)
        if operation is None:
            return self._attempt(action, now, reply)
        replies_at_once = isinstance(action, Upgrade)
        run = partial(self._run_operation, action, now, None if replies_at_once else reply)
        self.operation = operation
        try:
            threading.Thread(target=run, name=operation.value, daemon=True).start()
        except RuntimeError as error:
            # The container has reached its limit of processes.
            self.operation, self._error = None, (kind_of(action), str(error))
            self._record(kind_of(action), succeeded=False)
            if reply:
                reply.set_result(Reply(False, str(error)))
            raise
        if reply and replies_at_once:
            reply.set_result(DONE)
        return None

    def _run_operation(self, action: Action, now: Snapshot, reply: Future[Reply] | None) -> None:
        ended: Future[Reply] = Future()
        try:
            self._attempt(action, now, ended)
        finally:
            # Free the slot before the reply, so that the requester's next command finds it free.
            self.operation = None
            self._instance.wake.set()
            if reply:
                reply.set_result(ended.result())

    def _attempt(self, action: Action, now: Snapshot, reply: Future[Reply] | None) -> None:
        result: Reply | None = Reply(False, "the agent failed unexpectedly; see its log")
        # An action that was no longer needed has ended its series of failures without a success.
        if time.monotonic() - self.attempts.get(kind_of(action), NEVER_TRIED).at > LASTING_S:
            self._failures[kind_of(action)].reset()
        try:
            result = self._run(action, now)
        except FAILURES as error:
            result = Reply(False, str(error).strip())
            name = action.name if isinstance(action, Step) else type(action).__name__
            self._failures[kind_of(action)].report(f"will retry the action {name}", error)
            self._error = kind_of(action), one_line(error)
        else:
            self._failures[kind_of(action)].reset()
        finally:
            if result is not None:
                self._record(kind_of(action), succeeded=result.succeeded)
            if reply:
                reply.set_result(result or Reply(False, "the situation has changed; nothing was done"))

    def _record(self, kind: object, *, succeeded: bool) -> None:
        at, last = time.monotonic(), self.attempts.get(kind, NEVER_TRIED)
        failing = (0, math.inf) if succeeded else (last.failures + 1, min(at, last.failing_since))
        self.attempts[kind] = Attempt(at, *failing, random.random())

    def _run(self, action: Action, now: Snapshot) -> Reply | None:
        """Run one action to its end. Return None if it should not count as an attempt."""
        instance, control = self._instance, self._instance.control
        match action:
            case Step():
                return self._step(action, now)
            case do.Elect():
                return self._elect(action, now)
            case do.SwitchOver():
                return self._switch_over(action, now)
            case do.Refuse(why):
                return Reply(False, why)
            case RestoreStep():
                return Reply(False, refusal) if (refusal := self._restore(action)) else DONE
            case SiteAction() if self._site:
                return Reply(False, refusal) if (refusal := self._site.run(action)) else DONE
            case Upgrade(waivers):
                self.upgrade.run(waivers)
            case do.Cancel(why):
                instance.cancelled = why
            case do.Wait(why) if why:
                instance.once.say(why)
            case do.Persist(record):
                instance.voter.persist(record)
            case do.Start(how):
                self._log_start(how, now)
                self._start(how)
            case do.Restart(why, immediate):
                log.warning("decision restart: %s", why)
                control.stop(why, immediate=immediate)
            case do.StepDown(why):
                log.warning("decision step down: %s; immediate stop", why)
                control.stop(why, immediate=True)
            case do.Follow():
                self._follow(action, now)
            case do.Fetch(source):
                self._fetch(source, now)
            case do.Reclone(why, primary, is_repair):
                if is_repair:
                    instance.repair_attempts.add(now.me.role, time.time())
                log.warning("decision clone: %s", why)
                instance.rejoin.plan(primary, RejoinMethod.CLONE)
            case do.Disown(why):
                self._disown(why, now)
            case do.Verify(names):
                for name in names:
                    instance.peers.post(now.settings.member(name), "verify", {}, TIMEOUT_S)
        return DONE

    def _step(self, step: Step, now: Snapshot) -> Reply | None:
        instance, control = self._instance, self._instance.control
        match step:
            case Step.INITIALIZE:
                return self._initialize(now)
            case Step.RESYNC:
                self._resync(now)
            case Step.REPORT_EXIT:
                self._report_exit()
            case Step.RESUME_PROMOTION if now.record:
                control.promote(now.record.leading)
            case Step.FINISH_PROMOTION:
                control.finish_promotion()
            case Step.STOP_UNAUTHORISED:
                control.stop_unauthorised()
            case Step.DROP_PARTIAL_RECORD:
                control.drop_partial_record(now.me.lsn, "it keeps rereading a long partial WAL record")
            case Step.ADMIT_CLIENTS if now.me.primary_in_epoch is not None:
                log.info("decision let clients in: %d standbys have acknowledged", now.me.confirming)
                control.admission.publish(now.me.primary_in_epoch, is_open=True)
            case Step.ADMIT_CLIENTS if now.me.following is not None:
                log.info("decision let clients in: streaming in epoch %s", now.me.following)
                control.admission.publish(now.me.following, is_open=True)
            case Step.RENEW_LOGIN:
                log.info("the walreceiver reconnects as another role for a password rotation")
                control.upstream.reconnect_with_current_role()
            case Step.RECEIVE_WAL:
                control.upstream.receive_during_replay()
            case Step.DETACH:
                control.detach()
            case Step.RELEASE_RESERVE:
                # The rest stays allocated, so that the agent can still record its votes.
                instance.volume.reserve.spend()
                control.sampler.measure_free_space()
            case Step.EXIT:
                self.is_finished = True
        return DONE

    def _report_exit(self) -> None:
        """Log the exit, and delay the next start. On a full volume, release the space that is kept for this case."""
        instance = self._instance
        code = instance.server.forget()
        level = self._crashes.level(time.monotonic())
        log.log(level, "decision report crash: postgres exited unexpectedly with code %s", code)
        instance.control.ended()
        instance.once.last = f"PostgreSQL exited unexpectedly with code {code}"
        instance.control.sampler.idle("stopped", instance.once.last)
        at, is_full = time.monotonic(), instance.volume.release_reserve_if_full()
        failed_starts = 0 if at - self._started_at > STABLE_S else self.exits.failed_starts + 1
        was_recloned = self.exits.was_recloned and failed_starts > 0
        self.exits = Exits(failed_starts, was_recloned, is_full, at + restart_in_s(failed_starts))
        instance.control.sampler.measure_free_space()

    def _log_start(self, how: Bootstrap | Resume | StartStandby, now: Snapshot) -> None:
        data = self._instance.volume.inspect()
        timeline = f" on timeline {data.timeline}" if data.timeline else ""
        log.info("decision start %s%s: %s", _role(how), timeline, brief(now.everyone) or "it has no peers")
        log.debug("starting with %s from %s, beside %s", how, data, now.everyone)

    def _start(self, how: Bootstrap | Resume | StartStandby) -> None:
        instance = self._instance
        instance.control.start(how)
        instance.once.last, self._started_at = "", time.monotonic()

    def _initialize(self, now: Snapshot) -> Reply | None:
        """Create the cluster's first data. `ha status` shows a failure until the next attempt."""
        instance = self._instance
        instance.failovers.restart_epochs()
        try:
            self._create_data(now)
        except (*FAILURES, SettingsError) as error:
            if instance.cancelled or instance.in_place_restore.holds:
                log.warning("stopped creating the first data: %s", error)
                self._failures[Bootstrap].reset()
                return None
            restoring = instance.control.restoring
            what = "the restore" if restoring and restoring.target else "initdb"
            retrying = f"{what} failed, retrying in {timeouts.RESTORE_AGAIN_S:.0f} s"
            self._failures[Bootstrap].report(retrying, failed(error))
            instance.once.last = f"{retrying}: {failed(error)}"
            return Reply(False)
        self._failures[Bootstrap].reset()
        return DONE

    def _create_data(self, now: Snapshot) -> None:
        instance, members = self._instance, len(now.wanted.members)
        with instance.voter.locked():
            instance.control.next_members = members
            instance.voter.persist(replace(GENESIS, sizes=((members, GENESIS.leading),)))
        self._log_start(Bootstrap(), now)
        instance.control.create_data()
        with instance.voter.locked():
            # Complete data can vote. After a vote or `ha restore`, the loop decides, as it would after a crash here.
            record = instance.voter.record
            has_voted = not isinstance(record, Record) or record.promise != GENESIS.leading
            if not (has_voted or instance.in_place_restore.holds):
                self._start(Bootstrap())

    def _follow(self, action: do.Follow, now: Snapshot) -> None:
        instance = self._instance
        if action.record is not None:
            # Mark the data as unusable first: data that lost its vote record must never vote, even if the clone fails.
            instance.volume.note(rewinding=True)
            instance.voter.persist(action.record)
        facts = instance.control.facts() if now.is_standby else Facts(has_complete_data=False)
        instance.rejoin.follow(action.ordinal, now.everyone, facts, lacks_wal=action.lacks_wal)

    def _fetch(self, name: str, now: Snapshot) -> None:
        instance, source = self._instance, now.settings.member(name)
        assert now.record
        last = now.record.history[-1]

        def is_same_history(timeline: int) -> bool:
            # The LSN in a status is cached, so the source may have reached a newer timeline since.
            return timeline == last.timeline and has_more_wal(
                instance.peers.fetch_status(source, TIMEOUT_S), now.me
            )

        if not instance.control.upstream.receiving:
            # No primary sends this WAL, so an election can still remove its rows (I6).
            instance.control.shut_out_clients(now.record.floor)
        instance.control.upstream.fetch_from(source, is_same_history)

    def _restore(self, request: RestoreStep) -> str | None:
        """Run one step of `ha restore`. Return an error message or None."""
        restore = self._instance.in_place_restore
        if request.step == "stop":
            restore.stop()
        elif request.target is None:
            restore.release()
        else:
            # A plan from before the restore names a primary that no longer exists.
            self._instance.rejoin.planned = None
            return restore.begin(request.target)
        return None

    def _resync(self, now: Snapshot) -> None:
        rejoin = self._instance.rejoin
        plan = rejoin.planned
        assert plan is not None
        try:
            if plan.way is RejoinMethod.LINK:
                link_or_clone(self._instance, plan)
            else:
                self._instance.resync.run(plan)
        except Exception as error:  # noqa: BLE001 - without the back-off, any error would repeat the clone at once
            return rejoin.done(plan, error)
        if is_data_unusable(now):
            starts = self.exits.failed_starts
            log.warning("replaced the old data: PostgreSQL exited right after its start %d times", starts)
            self.exits = replace(self.exits, was_recloned=True)
        return rejoin.done(plan)

    def _disown(self, why: str, now: Snapshot) -> None:
        instance = self._instance
        log.warning("decision clone: %s", why)
        instance.control.stop(why, immediate=True)
        instance.rejoin.planned = None
        primary = primary_of(now.known)
        assert primary is not None
        # Judge the data now: the clone that follows no longer has its vote record.
        copy = other_copy(primary, now.me.vote_record, instance.volume)
        if is_other_lineage(now.me, primary):
            copy = NoKnownCopy(why)
        if isinstance(copy, NoKnownCopy):
            instance.volume.drop_data(copy, instance.control.beat)
        instance.volume.disown()
        instance.failovers.forget()
        instance.voter.load(empty=False)

    def _elect(self, action: do.Elect, now: Snapshot) -> Reply | None:
        instance = self._instance
        if now.me.streaming and not action.is_requested:
            # That status is older than the primary's failure, which may have left a long partial record.
            me = instance.control.sampler.query_status()
            if me is not None and rereads_partial_record(me, now.observation):
                return None
        if action.forced is not None:
            log.warning(
                "decision unlock: an operator forces this instance's promotion with %d votes", action.forced
            )
        result = instance.campaign.run(
            action.why, action.seen, action.handoff, action.forced, action.members, action.without
        )
        return _reply(result)._replace(is_lost=action.forced is not None and result.epoch is None)

    def _switch_over(self, action: do.SwitchOver, now: Snapshot) -> Reply | None:
        instance, cause, resize = self._instance, action.cause, None
        if action.why:
            log.warning("decision hand over to %s: %s", action.to, action.why)
        if cause is Cause.CORRUPTION:
            instance.repair_attempts.add(now.me.role, time.time())
        if plan := action.scaling:
            above = max(epochs_seen(now.everyone), default=0)
            resize = Resize(
                plan.announced or None, above, lambda: instance.scaling_plan(instance.status()) == plan
            )
        calm_s = timeouts.DRAIN_LOAD_S if cause is Cause.TERMINATION else CALM_WITHIN_S
        result = instance.switchover.run(
            action.to, hurry=cause is Cause.DISK_SPACE, calm_s=calm_s, resize=resize
        )
        if not (cause is Cause.TERMINATION and now.last(cause).failures and result.epoch is None):
            log.info("switchover %s: %s", cause.value, result.why)
        # A scaling switchover that has not stopped PostgreSQL has cost nothing, so the next one need not wait.
        return (
            None if resize and instance.voter.primary_in_epoch == now.me.primary_in_epoch else _reply(result)
        )


def _role(how: Bootstrap | Resume | StartStandby) -> str:
    if isinstance(how, Resume):
        return f"as the primary of epoch {how.record.leading} again"
    return "a new cluster" if isinstance(how, Bootstrap) else "as a standby"


def _reply(result: ElectionResult) -> Reply:
    return Reply(result.epoch is not None, result.why, result.epoch)
