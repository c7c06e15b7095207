"""The main loop's tick on a standby: follow a primary, start an election when due, and repair stalled replication.

A tick is one iteration of the agent's main loop.
"""

from __future__ import annotations

import logging
import time
from contextlib import closing

from ha.base.settings import Member, Settings
from ha.failover.election_timing import (
    DetectionTimes,
    PrimaryObservation,
    PrimaryState,
    candidacy_in_s,
    is_upgrade_under_way,
    next_step,
    pause_after_failure_s,
    would_lose,
)
from ha.failover.instance import Instance
from ha.failover.resizing import is_restart_due
from ha.postgres.limits.disk_space import should_defer_for_space
from ha.postgres.monitoring.disk_activity import waits_for_disk
from ha.postgres.monitoring.status import (
    Answers,
    ConditionTimer,
    NodeStatus,
    epochs_seen,
    peers_of,
    primary_of,
)
from ha.postgres.monitoring.status_from_files import awaited_segment
from ha.postgres.replication import awaits_wal, connect_to, receivers, startup_process
from ha.postgres.wal.wal_end import segment_of, segments
from ha.quorum.next_action import Follow, Release, StartElection, Stay, rank, release
from ha.quorum.record import NEVER, Epoch, Record
from ha.quorum.sizes import proposed
from ha.quorum.timeline import RejoinMethod, position
from ha.quorum.vote import Facts

__all__ = ["STUCK_S", "Standby", "oldest_segment"]

log = logging.getLogger("ha.node")
MISSING_WAL_S = 5.0
"""After this long without streaming, a standby checks whether the primary has removed the WAL that it needs.

This is shorter than the wait before an election for lack of progress (`DetectionTimes.no_progress_s`), because the
standby itself may be the reason why replication makes no progress.
"""
NO_WAL_S = 60.0
"""A standby is cloned when no WAL has arrived for this long, for whatever reason, although the primary accepts
connections. A walreceiver retries ten times a second. The old data is kept until the clone streams."""
LASTING_S = 5.0
"""A walreceiver counts as working once it has streamed for this long, even if the primary has written no WAL."""
FULL_S = 1.0
DAMAGED_S = 3.0
"""A standby is cloned when every login for this long has found its databases damaged."""
INCONSISTENT_S = 5.0
"""How long a standby that has not reached consistency may receive no WAL before that WAL counts as missing.

This is several times wal_retrieve_retry_interval.
"""
REREAD_BYTES = 1 << 20
"""A partial record up to this size does no harm: PostgreSQL rereads it in a few milliseconds, ten times a second
(wal_retrieve_retry_interval)."""
STUCK_S = 30.0
"""Replay counts as stuck after this long. No record should take longer, and a query delays replay by only a second."""
OUTDATED_S = 2.0
"""How long a standby waits before it restarts to apply a new number of voting instances.

By then the primary has reported whether another standby is down.
"""
BACKLOG_S = 1.0
"""The agent receives WAL itself if replay has kept the walreceiver from starting for this long while commits wait."""
NOW_S = 0.3
"""The timeout for fetching a responsive peer's status again. That takes 5 ms, or 100 ms under load."""


class Standby:
    """Runs the ticks of a standby. None of its state has to survive a restart."""

    def __init__(self, instance: Instance) -> None:
        self._instance = instance
        self._leaderless, self._inconsistent = ConditionTimer(), ConditionTimer()
        self._not_streaming, self._no_wal = ConditionTimer(), ConditionTimer()
        self._streaming, self._received = ConditionTimer(), (NEVER, 0)
        self._stuck, self._stuck_at = ConditionTimer(), -1
        self._streamed: Epoch | None = None
        self._back_off_until, self._failures = 0.0, 0
        self._rank = 0
        self._outdated, self._damaged, self._could_accept_wal = (
            ConditionTimer(),
            ConditionTimer(),
            ConditionTimer(),
        )
        self._backlog = ConditionTimer()

    def tick(self, answers: Answers) -> None:
        """Take at most one action. Errors propagate, and the next tick tries again."""
        instance, voter, actions = self._instance, self._instance.voter, self._instance.actions
        me = instance.status()
        if me.role == "primary":
            with voter.locked():
                if actions.stop_unauthorised():
                    return None
        if actions.resuming and me.settled:
            return self._resume()
        if self._damaged.update(bool(me.damage)) > DAMAGED_S and self._replace_damaged(me, answers):
            return None
        peers = peers_of(instance.settings, answers)
        election_due = self._is_election_due(me, answers)
        # Only a connection that PostgreSQL rejects counts: a standby that is merely slow must not be cloned.
        is_waiting = me.role == "starting" and not actions.sampler.is_silent and awaits_wal()
        lacks_wal = self._inconsistent.update(is_waiting) > INCONSISTENT_S
        if self._rereads(me):
            return self._drop_partial_record(me)
        if self._is_stuck(me):
            return self._restart("WAL replay is stuck")
        if me.paused and actions.has_lower_limits_than_primary():
            return self._restart("its primary runs with more connections than it was started with")
        if self._outdated.update(is_restart_due(instance.wanted(), me, answers)) > OUTDATED_S:
            return self._restart("its list of synchronous standbys is for another number of voting instances")
        facts = Facts(following=voter.following)
        match next_step(voter.quorum, voter.record, facts, peers, election_due=election_due):
            case Release(words):
                with voter.locked():
                    if isinstance(voter.record, Record):
                        voter.persist(release(voter.record, dict(words)))
            case Follow(ordinal):
                with voter.locked():
                    if actions.standby:
                        instance.rejoin.follow(ordinal, answers, actions.facts(), lacks_wal=lacks_wal)
                if not actions.standby:
                    instance.sleep_s = 0.0
                    return None
            case StartElection() if not self._has_space_to_promote(me):
                instance.once.say(
                    "this instance cannot be a candidate: its volume is too full for a promotion"
                )
            case StartElection(why) if self._rank == 0 or not self._has_rival_candidate(answers):
                return self._start_election(why, answers)
            case Stay(why) if not me.streaming:
                instance.once.say(why)
        if instance.watcher.observation.state is PrimaryState.HEALTHY:
            instance.phases.forget()
        self._admit_clients(me)
        self._renew_login()
        self._receive_during_replay(me)
        self._get_missing_wal(me, answers)
        return None

    def _replace_damaged(self, me: NodeStatus, answers: Answers) -> bool:
        """Plan a clone from the followed primary if its databases are intact, and return whether one is planned."""
        instance, voter = self._instance, self._instance.voter
        primary = primary_of(answers)
        with voter.locked():
            if primary is None or primary.damage or primary.leads != voter.following:
                return False
            if not instance.actions.standby or not instance.rejoin.is_due(primary):
                return False
            log.warning("decision clone: it cannot open its databases: %s", me.damage)
            instance.rejoin.plan(primary, RejoinMethod.CLONE)
        self._damaged = ConditionTimer()
        return True

    def _rereads(self, me: NodeStatus) -> bool:
        """Return whether the primary died while sending a long WAL record, which PostgreSQL now rereads in a loop.

        That keeps the startup process so busy that it misses the request to stop receiving, so this instance cannot
        vote.
        """
        lost = self._instance.watcher.observation.state not in (
            PrimaryState.HEALTHY,
            PrimaryState.NO_PROGRESS,
        )
        return lost and me.settled and not me.streaming and me.received - me.lsn > REREAD_BYTES

    def _is_stuck(self, me: NodeStatus) -> bool:
        """Return whether replay is stuck at one LSN, although more WAL was received and streaming has ended."""
        waits = me.received > me.lsn and not (me.settled or me.streaming or me.paused)
        before, self._stuck_at = self._stuck_at, me.lsn
        return (
            self._stuck.update(waits and me.lsn == before and not waits_for_disk(startup_process())) > STUCK_S
        )

    def _drop_partial_record(self, me: NodeStatus) -> None:
        with self._instance.voter.locked():
            if self._instance.actions.standby:
                why = "it keeps rereading a long partial WAL record"
                self._instance.actions.drop_partial_record(me.lsn, why)

    def _restart(self, why: str) -> None:
        with self._instance.voter.locked():
            if self._instance.actions.standby:
                log.warning("decision restart: %s", why)
                self._instance.actions.stop(why)

    def _resume(self) -> None:
        """Finish an interrupted promotion, unless this instance has voted for a newer epoch (failover.md, rule 13)."""
        voter, actions = self._instance.voter, self._instance.actions
        with voter.locked():
            memory = voter.record
            if actions.resuming and isinstance(memory, Record):
                actions.promote(memory.leading)

    def _is_election_due(self, me: NodeStatus, answers: Answers) -> bool:
        """Return whether to start an election now. If not, make the loop wake up when one is due."""
        instance, voter = self._instance, self._instance.voter
        memory = voter.record
        if me.streaming and me.receiving_from is not None:
            self._streamed = voter.following
        leaderless_s = self._leaderless.update(voter.following is None)
        observation = self._observe_primary(me)
        if not isinstance(memory, Record) or me.role != "standby" or not me.settled:
            return False
        if proposed(voter.quorum, memory) is None or is_upgrade_under_way(answers):
            return False
        if observation.state not in (PrimaryState.DOWN, PrimaryState.SWITCHOVER) and self._would_lose(
            answers
        ):
            return False
        rivals = {n: a for n, a in answers.items() if a and not a.damage and (me.corrupt or not a.corrupt)}
        self._rank = rank(voter.quorum, position(memory, me.lsn), peers_of(instance.settings, rivals))
        self._rank += self._low_space_penalty(me, answers) + self._corruption_penalty(me, answers)
        left = candidacy_in_s(
            observation,
            streaming=self._is_connected(me, observation) or voter.following != self._streamed,
            leaderless_s=leaderless_s,
            rank=self._rank,
            back_off_s=max(
                self._back_off_until - time.monotonic(), instance.back_off.left_s(memory, answers)
            ),
            times=DetectionTimes.of(instance.settings.timing.profile),
        )
        if left > 0:
            instance.sleep_s = min(instance.sleep_s, left)
        return left <= 0

    def _observe_primary(self, me: NodeStatus) -> PrimaryObservation:
        """Return the primary's state. A lack of replication progress counts only while this standby could accept WAL.

        Otherwise this standby may be the cause of the stall, and it would be no better as primary.
        """
        observation = self._instance.watcher.observation
        is_stalled = observation.state is PrimaryState.NO_PROGRESS
        able_s = self._could_accept_wal.update(is_stalled and self._can_accept_wal(me))
        return (
            PrimaryObservation(observation.state, min(observation.unhealthy_s, able_s))
            if is_stalled
            else observation
        )

    def _can_accept_wal(self, me: NodeStatus) -> bool:
        is_disk_quick = self._instance.write_check.is_quick and not any(map(waits_for_disk, receivers()))
        return is_disk_quick and (me.streaming or me.settled)

    def _low_space_penalty(self, me: NodeStatus, answers: Answers) -> int:
        """Return how many places this standby moves back in the order of candidates because it is low on disk space.

        As primary it would soon have to switch over again.
        """
        spaces = {
            name: status.disk_space
            for name, status in self._instance.of_voters(answers).items()
            if status and status.role == "standby"
        }
        return len(spaces) if should_defer_for_space(me.disk_space, spaces) else 0

    def _corruption_penalty(self, me: NodeStatus, answers: Answers) -> int:
        """Return how many places this standby moves back in the order of candidates because it has corrupt pages.

        It remains a candidate, because it may have the only copy of an acknowledged write.
        """
        others = self._instance.of_voters(answers).values()
        return sum(1 for other in others if me.corrupt and other and other.in_recovery and not other.corrupt)

    def _has_space_to_promote(self, me: NodeStatus) -> bool:
        """Return whether there is enough free space for a promotion.

        On a full volume, this first releases part of the space that the agent preallocated for emergencies. The rest
        stays allocated, so that the agent can still record its votes.
        """
        if me.disk_space is None or not me.disk_space.is_full:
            return True
        volume = self._instance.volume
        volume.reserve.spend()
        space = volume.disk_space()
        return space is None or space.can_lead

    def _is_connected(self, me: NodeStatus, observation: PrimaryObservation) -> bool:
        """Return whether the replication connection to the primary is still open.

        If the primary is unreachable, the cached status may be outdated. Then a walreceiver process must exist, too.
        """
        is_there = observation.state not in (PrimaryState.GONE, PrimaryState.SILENT)
        return me.streaming and (is_there or bool(receivers()))

    def _would_lose(self, answers: Answers) -> bool:
        # The failpoint gate-open bypasses the vote, so it must bypass this prediction of the vote, too.
        voter, is_open = self._instance.voter, self._instance.settings.failpoints.on("gate-open")
        return not is_open and would_lose(voter.quorum, voter.following, self._instance.of_voters(answers))

    def _has_rival_candidate(self, answers: Answers) -> bool:
        """Fetch the peers' statuses again, and return whether one of them has started an election meanwhile.

        Under load the cached statuses are a second old, and two candidates cancel each other's votes.
        """
        instance = self._instance
        peers = [instance.settings.member(name) for name, answer in answers.items() if answer is not None]
        now = {**answers, **{peer.name: instance.peers.fetch_status(peer, NOW_S) for peer in peers}}
        return instance.back_off.left_s(instance.voter.record, now) > 0

    def _start_election(self, why: str, answers: Answers) -> None:
        instance = self._instance
        now = instance.actions.sampler.query_status()
        if now is not None and self._rereads(now):
            return self._drop_partial_record(now)
        state = instance.watcher.observation.state
        outcome = instance.campaign.run(f"{state.value}; {why}", epochs_seen(answers))
        if outcome.epoch is not None:
            self._failures = 0
            return
        self._back_off_until = time.monotonic() + pause_after_failure_s(self._failures)
        self._failures += 1

    def _admit_clients(self, me: NodeStatus) -> None:
        """Admit clients once this standby streams from the newest primary.

        Before that, the standby could show rows that the failover has discarded.
        """
        voter, admission = self._instance.voter, self._instance.actions.admission
        epoch = voter.following
        if epoch is None or not me.streaming or admission.is_open:
            return
        with voter.locked():
            if voter.following == epoch:
                log.info("decision let clients in: streaming in epoch %s", epoch)
                admission.publish(epoch, is_open=True)

    def _renew_login(self) -> None:
        actions = self._instance.actions
        if actions.upstream.has_outdated_role:
            with self._instance.voter.locked():
                if actions.standby:
                    log.info("the walreceiver reconnects as another role for a password rotation")
                    actions.upstream.reconnect_with_current_role()

    def _receive_during_replay(self, me: NodeStatus) -> None:
        """Receive and acknowledge WAL in the agent during a replay backlog, if the primary lacks standbys."""
        instance, actions = self._instance, self._instance.actions
        is_needed = (
            instance.voter.is_member and instance.watcher.observation.state is PrimaryState.NO_PROGRESS
        )
        replays = me.in_recovery and not (me.streaming or me.settled)
        if self._backlog.update(is_needed and replays) >= BACKLOG_S or actions.upstream.in_agent:
            with instance.voter.locked():
                if actions.standby:
                    actions.upstream.receive_during_replay()

    def _gets_wal(self, me: NodeStatus, epoch: Epoch) -> bool:
        """Return whether new WAL has arrived since the last tick, or streaming has been stable.

        The state "streaming" alone is not enough. A walreceiver also shows it briefly in each attempt that fails at a
        timeline fork or at a removed segment.
        """
        before, self._received = self._received, max(self._received, (epoch, me.received))
        return self._streaming.update(me.streaming) >= LASTING_S or self._received > before

    def _get_missing_wal(self, me: NodeStatus, answers: Answers) -> None:
        """Plan a clone if the primary has removed the next WAL segment, or if no WAL has arrived for a long time."""
        instance, voter = self._instance, self._instance.voter
        epoch = voter.following
        missing_s = self._not_streaming.update(epoch is not None and not me.streaming)
        if missing_s >= FULL_S and me.disk_space is not None and me.disk_space.is_full:
            # Release part of the space preallocated for emergencies, so that the next WAL segment fits. That segment
            # may contain a DROP TABLE that frees space.
            instance.volume.reserve.spend()
        primary = next((a for a in answers.values() if a and a.leads == epoch), None)
        next_segment = segment_of(me.lsn) if me.settled else awaited_segment()
        lacks_wal = (
            epoch is not None
            and not self._gets_wal(me, epoch)
            and not instance.actions.sampler.is_silent
            and not instance.actions.upstream.in_agent
        )
        no_wal_s = self._no_wal.update(lacks_wal and primary is not None and next_segment is not None)
        if (
            me.streaming
            or no_wal_s < MISSING_WAL_S
            or primary is None
            or next_segment is None
            or not instance.rejoin.is_due(primary)
        ):
            return
        if next_segment < oldest_segment(instance.settings, instance.settings.member(primary.name)):
            why = f"{primary.name} has removed WAL that this standby needs"
        elif no_wal_s >= NO_WAL_S:
            why = f"{primary.name} responds but has sent no WAL for {no_wal_s:.0f} s"
        else:
            return
        with voter.locked():
            if voter.following == epoch:
                log.warning("decision clone: %s", why)
                instance.rejoin.plan(primary, RejoinMethod.CLONE)
                # Reset the timer, or the fresh clone would be cloned again in the tick in which it starts to follow.
                self._no_wal, self._received = ConditionTimer(), (NEVER, 0)


def oldest_segment(settings: Settings, primary: Member) -> int:
    """Return the primary's oldest WAL segment. Raises psycopg2.Error, and ValueError if it has none."""
    with closing(connect_to(settings, primary)) as connection, connection.cursor() as cursor:
        cursor.execute("SELECT name FROM pg_ls_waldir()")
        return min(segments(name for (name,) in cursor.fetchall()))
