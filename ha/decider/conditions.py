"""The conditions that the rules in decide.py test. Each is a pure function of the snapshot."""

from __future__ import annotations

import math
from dataclasses import replace

from ha.base import timeouts
from ha.corruption.repair_decision import Reclone, RepairStep, decide_repair
from ha.decider.action import Cause, Elect
from ha.decider.snapshot import Snapshot, timed
from ha.decider.state import State
from ha.failover.candidate_order import rank
from ha.failover.election_timing import (
    PrimaryObservation,
    PrimaryState,
    candidacy_in_s,
    is_repmgrd_mistaken,
    is_upgrade_under_way,
    next_step,
    pause_after_failure_s,
    progressing_standbys,
    would_lose,
)
from ha.failover.fencing import is_isolated
from ha.failover.scaling import is_restart_due
from ha.failover.start_decision import Resume, Start, StartStandby, decide_start
from ha.postgres.limits.disk_space import standby_with_more_space
from ha.postgres.monitoring.login_check import BLOCKED_S, SLOW_LOGIN_S, why_replace
from ha.postgres.monitoring.status import NodeStatus, is_confirmed, primary_of, standbys_needed, witnesses
from ha.quorum.follow_or_elect import StepDown
from ha.quorum.record import GENESIS, Record
from ha.quorum.sizes import MIN_CLUSTER_SIZE, is_majority, largest, proposed, sizes_that_count
from ha.quorum.timeline import continues
from ha.quorum.vote import Facts, Peer

REREAD_BYTES = 1 << 20
"""A partial record up to this size does no harm: PostgreSQL rereads it in a few milliseconds, ten times a second."""
MAX_FAILED_STARTS = 4
"""After this many consecutive exits right after a start, over about 4 s, the data is considered unusable."""


@timed
def is_volume_full(now: Snapshot) -> bool:
    """Return whether the volume is full."""
    return now.me.disk_space is not None and now.me.disk_space.is_full


@timed
def is_terminating(now: Snapshot) -> bool:
    """Return whether the agent has received SIGTERM."""
    return now.is_terminating


@timed
def has_finished_switchover(now: Snapshot) -> bool:
    """Return whether a terminating primary's switchover is over, and it has a successor or has waited long enough."""
    if not now.is_terminating or now.operation or (now.is_primary and may_retry_switchover(now)):
        return False
    last = now.last(Cause.TERMINATION)
    waited_s = now.at - last.failing_since if last.failures else now.held_s(is_terminating)
    return primary_of(now.known) is not None or waited_s >= timeouts.LEAVE_WITHIN_S


def may_retry_switchover(now: Snapshot) -> bool:
    """Return whether a terminating primary still tries to switch over. The first refusal may come after minutes."""
    return now.at - now.last(Cause.TERMINATION).failing_since <= timeouts.STANDBY_WITHIN_S


@timed
def has_corrupt_pages(now: Snapshot) -> bool:
    """Return whether there are corrupt pages to repair."""
    return bool(now.me.corrupt) and not now.is_terminating


def repair_step(now: Snapshot) -> RepairStep | None:
    """Return the next step of the repair of corrupt pages, if there are any."""
    if not has_corrupt_pages(now) or now.me.role not in ("primary", "standby"):
        return None
    known_s = now.held_s(has_corrupt_pages)
    return decide_repair(now.me, now.everyone, now.voters, known_s, now.evidence.repair_attempts)


@timed
def is_turn_to_reclone(now: Snapshot) -> bool:
    """Return whether this standby is the next to be recloned because of corrupt pages."""
    return isinstance(repair_step(now), Reclone)


@timed
def writes_wait(now: Snapshot) -> bool:
    """Return whether no primary acknowledges writes, after this instance has worked as a primary or standby."""
    primary = primary_of({**now.known, now.me.name: now.me})
    has_worked = now.streamed is not None or now.acknowledged is not None
    return has_worked and not (primary and is_confirmed(primary))


def is_first_instance_new(now: Snapshot) -> bool:
    """Return whether ordinal 0 has always been alone, although this instance belongs to a larger cluster.

    A cluster never shrinks to one instance, so ordinal 0 was initialized again, with `postgres.nodes: 1`.
    """
    first = now.everyone.get(now.settings.member_at(0).name)
    has_voted = (
        now.quorum.ordinal < MIN_CLUSTER_SIZE and min(sizes_that_count(now.me.vote_record), default=1) > 1
    )
    return has_voted and first is not None and largest(first.vote_record) == 1


# While PostgreSQL is down.


@timed
def is_down(now: Snapshot) -> bool:
    """Return whether PostgreSQL is not running."""
    return now.postgres is State.STOPPED


def is_data_unusable(now: Snapshot) -> bool:
    """Return whether PostgreSQL keeps exiting on this data, so that a clone must replace it.

    The data is replaced only once: if the clone does not start either, the data is not the cause. The data is not
    replaced on a full volume, which explains the exits and has no space for a clone.
    """
    exits = now.exits
    return exits.failed_starts >= MAX_FAILED_STARTS and not exits.was_recloned and not exits.was_disk_full


@timed
def peers_without_record(now: Snapshot) -> frozenset[str]:
    """Return the other instances that answer without a vote record, if this one has none either."""
    if now.record:
        return frozenset()
    return frozenset(name for name, one in now.everyone.items() if one and one.has_lost_record)


def peers_for_rebuild(now: Snapshot) -> list[Peer]:
    """Return all instances that answer. Mark those that had no record before the others' statuses were taken."""
    # A cached status may have been taken seconds before it arrived.
    oldest_s = timeouts.SILENT_LINK_S + timeouts.FRESH_S
    names = peers_without_record(now) if now.held_s(peers_without_record) > oldest_s else ()
    lost = {now.settings.member(name).ordinal for name in names}
    return [replace(peer, lost_earlier=peer.ordinal in lost) for peer in now.peers(now.everyone)]


def why_not_join(now: Snapshot) -> str | None:
    """Return why an instance without a vote record must not clone the current primary."""
    members, me = now.evidence.primary_members, now.wanted.self_member
    if now.record or primary_of(now.known) is None:
        return None
    if not members:
        return "the primary's number of voting instances is not known yet"
    if me.ordinal >= members and me not in now.wanted.instances:
        return (
            f"the settings do not include {me.name}: set postgres.nodes or postgres.readers, and apply them"
        )
    return None


def how_to_start(now: Snapshot) -> Start:
    """Return how PostgreSQL starts, or why it does not start yet."""
    me, sizes = now.me, sizes_that_count(now.me.vote_record)
    running = [now.settings.member(name).ordinal for name, one in now.everyone.items() if one and one.lsn]
    has_switched = me.handing_over or min(map(now.ago_s, Cause)) < timeouts.ELECTION_GRACE_S
    how = decide_start(
        now.quorum,
        me.vote_record,
        now.local_data,
        now.voters if now.local_data.present else now.everyone,
        now.held_s(is_down),
        yielding=me.handing_over or now.is_terminating,
        missed=len(sizes) > 1 and not is_majority(now.quorum, sizes, running),
        switched=has_switched and not now.is_terminating,
    )
    electors = sum(
        bool(a and a.in_recovery and isinstance(a.vote_record, Record)) for a in now.voters.values()
    )
    has_alternative = electors >= now.quorum.needed or not has_space_to_promote(now)
    if isinstance(how, Resume) and now.exits.was_disk_full and has_alternative:
        # As primary, PostgreSQL would crash again at the next WAL segment. As a standby, this instance can vote for a
        # candidate that has free space.
        return StartStandby(how.record)
    return how


def has_space_to_promote(now: Snapshot) -> bool:
    """Return whether there is enough free space for a promotion."""
    return now.me.disk_space is None or now.me.disk_space.can_lead


# On a standby.


@timed
def may_reclone_damaged(now: Snapshot) -> bool:
    """Return whether this standby cannot open its databases, and its primary is intact and can spare it.

    All of that must last: a standby does not stream for a moment after an election, and the primary notices late that
    another standby has stopped.
    """
    if not now.is_standby or not now.me.damage or (primary := now.followed) is None:
        return False
    return not primary.damage and not _commits_need_me(now, primary)


def _commits_need_me(now: Snapshot, primary: NodeStatus) -> bool:
    """Return whether commits would wait while this damaged standby is cloned. Damaged ones go in name order."""
    if not (now.me.streaming or now.receives_in_agent) or now.quorum.ordinal >= now.quorum.members:
        return False
    earlier = [one for one in now.voters.values() if one and one.name < now.me.name]
    leaving = {now.me.name, *(one.name for one in earlier if one.streaming and one.damage)}
    # A standby that is still catching up is not among those that acknowledge.
    leaving -= {replica.name for replica in primary.replicas if replica.state == "catchup"}
    return primary.confirming - len(leaving) < standbys_needed(primary)


def has_more_wal(other: NodeStatus | None, me: NodeStatus) -> bool:
    """Return whether another standby's WAL continues this one's (failover.md, rule 22)."""
    if other is None or not (other.in_recovery and other.has_complete_data and other.has_replayed_all_wal):
        return False
    if not (isinstance(other.vote_record, Record) and isinstance(me.vote_record, Record)):
        return False
    return continues(me.vote_record.history, me.lsn, other.vote_record.history, other.lsn)


def unfit_standby_ahead(now: Snapshot) -> str | None:
    """Return the standby that has the most WAL beyond this one's, among those that cannot become primary."""
    ahead = [one for one in now.voters.values() if one and one.why_unfit and has_more_wal(one, now.me)]
    return max(ahead, key=lambda one: one.lsn).name if ahead else None


def why_not_fetch_wal(now: Snapshot) -> str | None:
    """Return why this instance must not fetch WAL from another standby now, or None."""
    if not now.me.in_recovery:
        return "PostgreSQL does not run as a standby"
    if now.settings.self_member.is_reader:
        return "a read replica takes only acknowledged WAL, from the primary"
    if now.me.why_unfit:
        return f"this instance cannot become primary either: {now.me.why_unfit}"
    if primary := primary_of(now.known):
        return f"{primary.name} is primary"
    if now.other_election_s > 0:
        return "another election is running"
    return None


def wal_source(now: Snapshot) -> str | None:
    """Return the standby to fetch WAL from now, or None."""
    return None if why_not_fetch_wal(now) else unfit_standby_ahead(now)


@timed
def is_inconsistent(now: Snapshot) -> bool:
    """Return whether PostgreSQL waits for WAL before it accepts connections. One that is merely slow does not count."""
    return now.is_standby and now.evidence.awaits_wal


@timed
def stuck_lsn(now: Snapshot) -> tuple[int] | None:
    """Return the LSN at which replay stands, although more WAL was received and streaming has ended."""
    me = now.me
    waits = (
        now.is_standby and me.received > me.lsn and not (me.has_replayed_all_wal or me.streaming or me.paused)
    )
    return (me.lsn,) if waits and not now.evidence.replay_waits_for_disk else None


@timed
def has_outdated_standby_list(now: Snapshot) -> bool:
    """Return whether this standby is the next to restart with another number of voting instances."""
    return now.is_standby and is_restart_due(now.wanted, now.me, now.known)


def must_resume_first_epoch(now: Snapshot) -> bool:
    """Return whether the first primary, which was cut off and started as a standby, could not win an election.

    Its peers cannot vote before they have cloned it, and its candidacy would end its right to resume.
    """
    if not now.record or now.record.promise != GENESIS.leading:
        return False
    electors = sum(
        bool(one and one.has_complete_data and isinstance(one.vote_record, Record))
        for one in now.voters.values()
    )
    return electors + 1 < now.quorum.needed and isinstance(how_to_start(now), Resume)


@timed
def is_streaming(now: Snapshot) -> bool:
    """Return whether a walreceiver is connected."""
    return now.is_standby and now.me.streaming


@timed
def is_disconnected(now: Snapshot) -> bool:
    """Return whether this standby follows a primary but does not stream."""
    return now.postgres is State.FOLLOWING and not now.me.streaming


@timed
def last_wal_received(now: Snapshot) -> object:
    """Return the position at which WAL has stopped arriving from a primary that responds.

    The state "streaming" alone does not show that WAL arrives. A walreceiver also has it briefly in each attempt that
    fails at a timeline fork or at a removed segment.
    """
    is_working = now.held_s(is_streaming) >= timeouts.LASTING_S or now.receives_in_agent
    waits = now.followed and now.evidence.next_segment is not None and not now.is_silent
    return now.received if waits and not is_working else None


@timed
def has_replay_backlog(now: Snapshot) -> bool:
    """Return whether replay keeps the walreceiver from starting, while the primary lacks synchronous standbys."""
    me, is_voting = now.me, now.quorum.ordinal < now.quorum.members
    is_needed = is_voting and now.observation.state is PrimaryState.NO_PROGRESS
    return is_needed and me.in_recovery and not (me.streaming or me.has_replayed_all_wal)


def rereads_partial_record(me: NodeStatus, observation: PrimaryObservation) -> bool:
    """Return whether the primary died while sending a long WAL record, which PostgreSQL now rereads in a loop.

    That keeps the startup process so busy that it misses the request to stop receiving, so this instance cannot vote.
    """
    is_lost = observation.state not in (PrimaryState.HEALTHY, PrimaryState.NO_PROGRESS)
    return is_lost and me.has_replayed_all_wal and not me.streaming and me.received - me.lsn > REREAD_BYTES


@timed
def has_no_primary(now: Snapshot) -> bool:
    """Return whether this standby follows no primary."""
    return now.is_standby and now.me.following is None


@timed
def blames_primary(now: Snapshot) -> bool:
    """Return whether replication makes no progress, although this standby could accept WAL.

    Otherwise this standby may be the cause of the stall, and it would be no better as primary.
    """
    is_able = now.evidence.has_quick_disk and (now.me.streaming or now.me.has_replayed_all_wal)
    return now.observation.state is PrimaryState.NO_PROGRESS and is_able


def lacks_voters(now: Snapshot) -> bool:
    """Return whether so many instances report that they cannot vote that only `ha unlock` leads to a primary."""
    unable = sum(not one.can_vote for one in now.voters.values() if one)
    return now.quorum.members - unable < now.quorum.needed and not now.settings.failpoints.on("gate-open")


def election_in_s(now: Snapshot) -> float:
    """Return the seconds until this standby starts an election: 0 or less for now, infinity if it starts none."""
    me, seen, failpoints = now.me, now.observation, now.settings.failpoints
    if seen.state is PrimaryState.HEALTHY or not (now.record and me.in_recovery and me.has_replayed_all_wal):
        return math.inf
    if proposed(now.quorum, now.record) is None or is_upgrade_under_way(now.known) or lacks_voters(now):
        return math.inf
    # The failpoint gate-open bypasses the vote, so it must bypass this prediction of the vote, too.
    is_certain = seen.state in (PrimaryState.DOWN, PrimaryState.SWITCHOVER) or failpoints.on("gate-open")
    if failpoints.on("detection-off") or (
        not is_certain and would_lose(now.quorum, me.following, now.voters)
    ):
        return math.inf
    if seen.state is PrimaryState.NO_PROGRESS:
        seen = PrimaryObservation(seen.state, min(seen.unhealthy_s, now.held_s(blames_primary)))
    # If the primary is unreachable, the cached status may be outdated. Then a walreceiver process must exist, too.
    is_there = seen.state not in (PrimaryState.GONE, PrimaryState.SILENT) or now.evidence.has_walreceiver
    lost, place = now.last(Elect), candidate_rank(now)
    own_pause_s = pause_after_failure_s(lost.failures, lost.jitter) - now.ago_s(Elect)
    return candidacy_in_s(
        seen,
        streaming=(me.streaming and is_there) or me.following != now.streamed,
        leaderless_s=now.held_s(has_no_primary),
        rank=place,
        # The wait for a dead candidate ends at the same time on all standbys, so they take turns after it, too.
        back_off_s=max(
            own_pause_s, now.other_election_s + place * timeouts.RANK_S, final_positions_in_s(now)
        ),
        disconnected_s=now.held_s(is_disconnected),
        times=timeouts.DetectionTimes.of(now.settings.timing.profile),
    )


def candidate_rank(now: Snapshot) -> int:
    """Return how many instances should start an election before this one."""
    return rank(now.quorum, now.me, [one for one in now.known.values() if one])


def final_positions_in_s(now: Snapshot) -> float:
    """Return how much longer to wait for the standbys that still stream from a primary that has exited."""
    has_exited = now.observation.state in (PrimaryState.DOWN, PrimaryState.GONE)
    is_pending = has_exited and any(one and one.streaming for one in now.voters.values())
    return timeouts.FINAL_POSITION_S - now.observation.unhealthy_s if is_pending else 0.0


def why_distrust_repmgrd(now: Snapshot) -> str | None:
    """Return why no election starts although repmgrd has lost contact with the primary, or None."""
    if now.me.progressing_epoch is not None:
        return f"the primary of epoch {now.me.progressing_epoch} reports that replication makes progress"
    if is_repmgrd_mistaken(now.observation, now.me.following):
        return f"this instance follows epoch {now.me.following}: {now.observation.state.value}"
    if is_upgrade_under_way(now.known):
        return "the primary is down for a major upgrade"
    is_certain = now.observation.state is PrimaryState.DOWN
    if lacks_voters(now) or (not is_certain and would_lose(now.quorum, now.me.following, now.voters)):
        return "too few instances can vote, or one of them sees a healthy primary"
    if is_volume_full(now):
        return "the volume of this instance is full"
    if now.me.promotion_error or now.me.lacks_initial_data:
        return f"this instance cannot become primary: {now.me.why_unfit}"
    if now.other_election_s > 0:
        return f"another election is running; this instance may start one in {now.other_election_s:.1f} s"
    if 0 < election_in_s(now) < math.inf and (candidate_rank(now) or final_positions_in_s(now) > 0):
        return "another standby may be the better candidate"
    return None


# On a primary.


@timed
def lacks_standbys(now: Snapshot) -> bool:
    """Return whether replication makes progress to too few standbys."""
    return now.is_primary and progressing_standbys(now.me) < now.quorum.sync_standbys


@timed
def is_cut_off(now: Snapshot) -> bool:
    """Return whether this primary is isolated. That is expected after `ha unlock`, until it has had standbys."""
    may_be_alone = (
        now.record is not None and now.record.is_forced and now.acknowledged != now.me.primary_in_epoch
    )
    reached = {name: one for name, one in now.voters.items() if name not in now.unreached}
    heard = witnesses(now.record, reached) if now.record else 0
    return now.is_primary and is_isolated(now.quorum, now.me.confirming, heard) and not may_be_alone


@timed
def intact_successor(now: Snapshot) -> str | None:
    """Return the standby to switch over to, if this primary cannot open its databases.

    Enough others must be left to acknowledge commits while this instance is cloned.
    """
    if not (now.is_primary and now.me.damage):
        return None
    intact = [one for one in now.voters.values() if one and one.streaming and not one.why_unfit]
    if len(intact) <= now.quorum.sync_standbys:
        return None
    return min(intact, key=lambda one: (bool(one.corrupt), one.login_rank, one.name)).name


def successor_with_more_space(now: Snapshot) -> str | None:
    """Return the streaming standby with the most free space, if this primary is short of space and that one is not."""
    streaming = {replica.name for replica in now.me.replicas if replica.state == "streaming"}
    spaces = {name: one.disk_space for name, one in now.voters.items() if one and name in streaming}
    return standby_with_more_space(now.me.disk_space, spaces)


def why_not_switch_over_for_space(now: Snapshot) -> str | None:
    """Return why a primary that is short of space stays primary, or None."""
    has_failed = now.last(Cause.DISK_SPACE).failures > 0
    stays_full = now.held_s(is_volume_full) >= timeouts.STILL_FULL_S
    pause_s = timeouts.SWITCHOVER_AGAIN_S if has_failed or stays_full else timeouts.FULL_COOLDOWN_S
    if successor_with_more_space(now) is None:
        return "no streaming standby has enough free space"
    if now.ago_s(Cause.DISK_SPACE) < pause_s:
        return f"the last attempt was less than {pause_s:.0f} s ago"
    return None


@timed
def is_postmaster_paused(now: Snapshot) -> bool:
    """Return whether a signal has stopped the postmaster. Open sessions still work."""
    return now.evidence.is_postmaster_paused


def may_restart_for_logins(now: Snapshot) -> bool:
    """Return whether this standby's postmaster has long ignored all connections, and commits do not depend on it.

    A postmaster that accepts connections is only slow, or waits for a lock that a restart would replay again. The other
    standbys count only if their logins are quick, so that two sick ones never rely on each other. A read replica
    acknowledges nothing.
    """
    primary, logins = now.followed, now.logins
    if primary is None or primary.has_slow_logins or not logins.is_ignored or logins.failing_s <= BLOCKED_S:
        return False
    if now.settings.self_member.is_reader:
        return True
    streaming = {replica.name for replica in primary.replicas if replica.state == "streaming"}
    healthy = sum(name in streaming and not one.has_slow_logins for name, one in now.voters.items() if one)
    acknowledging = primary.confirming - (now.me.name in streaming)
    return min(healthy, acknowledging) >= standbys_needed(primary)


@timed
def scaling_switchover(now: Snapshot) -> object:
    """Return the scaling plan if its next step is a switchover."""
    return now.scaling if now.scaling.successor and not now.operation else None


def why_superseded(now: Snapshot, *, is_alone: bool = False) -> str | None:
    """Return why a primary must stop for a newer epoch (failover.md, rule 15). is_alone: it lacks standbys."""
    confirming = progressing_standbys(now.me) if is_alone else now.quorum.sync_standbys
    facts = Facts(primary=True, confirming=confirming)
    decided = next_step(now.quorum, now.me.vote_record, facts, now.peers(now.voters))
    return decided.why if isinstance(decided, StepDown) else None


def why_step_down(now: Snapshot) -> str | None:
    """Return why the primary must stop now, or None (failover.md, "Fencing")."""
    is_fenced = not now.settings.failpoints.on("fence-off")
    # A standby that has voted for a higher epoch stops acknowledging, but resumes if that candidate gives up. So
    # missing acknowledgements count only once an election would be over. A newer primary stops this one at once.
    is_alone = is_fenced and now.held_s(lacks_standbys) >= timeouts.CANDIDACY_S
    if why := why_superseded(now, is_alone=is_alone):
        return why
    if is_fenced and now.held_s(is_cut_off) >= timeouts.FENCE_AFTER_S:
        return "it is isolated, so the others may have elected a new primary"
    if (paused_s := now.held_s(is_postmaster_paused)) > timeouts.PAUSED_S:
        return f"its postmaster has been paused for {paused_s:.0f} s"
    better = (
        a for a in now.voters.values() if a and a.streaming and not a.damage and a.login_s < SLOW_LOGIN_S
    )
    return why_replace(now.logins, others_accept=any(better))
