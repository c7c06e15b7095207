"""What the agent does next: a pure function from the state and the snapshot to one action.

`RULES`, at the end of this file, lists each state's rules in order. The first rule that returns an action wins. So a
rule whose action may have no effect comes after those that it must not hide. A long operation waits while another runs.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace

from ha.backup.restore.restore_in_place import HELD
from ha.base import timeouts
from ha.corruption import repair_decision as repair
from ha.decider import conditions as when
from ha.decider.action import (
    Action,
    Cancel,
    Cause,
    Disown,
    Elect,
    Fetch,
    Follow,
    Persist,
    Reclone,
    Refuse,
    Restart,
    Start,
    Step,
    StepDown,
    SwitchOver,
    Verify,
    Wait,
    operation_of,
)
from ha.decider.requests import PrimaryLost, RestoreStep, SwitchoverRequest, TakeOver, Unlock, Upgrade
from ha.decider.snapshot import Snapshot
from ha.decider.state import State
from ha.failover import start_decision
from ha.failover.election_timing import next_step
from ha.failover.non_voting import may_have_unacknowledged_rows, why_foreign
from ha.failover.unlock import decide_unlock, with_names
from ha.postgres.limits.disk_space import MB
from ha.postgres.monitoring.status import epochs_seen, is_confirmed, primary_of
from ha.quorum import follow_or_elect as quorum
from ha.quorum.candidacy import close
from ha.quorum.record import NEVER, Record
from ha.quorum.recovery import all_back
from ha.quorum.sizes import MIN_CLUSTER_SIZE, largest
from ha.quorum.vote import Facts
from ha.site.decide import Do, SiteAction, next_action

__all__ = ["RULES", "decide"]

Rule = Callable[[Snapshot], Action | None]


def decide(state: State, now: Snapshot) -> Action:
    """Return the next action. If the snapshot has a request, the action is the answer to it."""
    if now.request is not None:
        return answer_request(state, now)
    for rule in RULES[state]:
        if action := rule(now):
            return Wait() if now.operation and operation_of(action) else action
    return Wait()


def answer_request(state: State, now: Snapshot) -> Action:
    """Carry out or refuse the request of an operator, another agent or repmgrd."""
    match request := now.request:
        case RestoreStep() if now.site and not now.site.record.is_active:
            return Refuse("this site is not the active one")
        case RestoreStep("begin") if now.operation:
            return Refuse(f"this instance is still {state.value}")
        case RestoreStep("stop") if state is State.UPGRADING:
            return Refuse("this instance is upgrading; see `kube-flask status`")
        case RestoreStep():
            return request
        case SwitchoverRequest() | Upgrade() | SiteAction() if now.operation:
            return Refuse(f"this instance is busy ({state.value}); see `kube-flask status`")
        case SwitchoverRequest() | Upgrade() | SiteAction() if state is not State.PRIMARY:
            return Refuse("this instance is not primary")
        case SwitchoverRequest(to):
            return SwitchOver(Cause.OPERATOR, to)
        case Upgrade() | SiteAction():
            return request
        case Unlock(voters, without):
            return _unlock(now, voters, without)
        case _ if not now.is_standby or now.is_terminating:
            return Refuse(f"this instance is {'terminating' if now.is_terminating else state.value}")
        case TakeOver(handoff=handoff) if not quorum.may_take_over(now.me.vote_record, handoff):
            return Refuse(f"this instance does not follow the primary of epoch {handoff}")
        case TakeOver(why, handoff, above, members):
            return Elect(why, (above, *epochs_seen(now.known)), handoff, members=members)
    assert isinstance(request, PrimaryLost)
    doubt = when.why_distrust_repmgrd(now)
    return (
        Refuse(doubt) if doubt else Elect("repmgrd has lost contact with the primary", epochs_seen(now.known))
    )


def _unlock(now: Snapshot, voters: tuple[int, ...], without: tuple[str, ...]) -> Action:
    """Promote without a quorum, if `voters` are still exactly the instances that can vote (failover.md, rule 16)."""
    decided = decide_unlock(now.settings, now.quorum, {**now.everyone, now.me.name: now.me}, without)
    if isinstance(decided, str):
        return Refuse(decided)
    if tuple(decided.voters) != voters:
        names = ", ".join(now.settings.member_at(ordinal).name for ordinal in decided.voters)
        return Refuse(f"the instances that can vote are now {names}; run the command again")
    return Elect(
        "forced by `ha unlock`",
        epochs_seen(now.known),
        forced=len(voters),
        members=decided.members,
        without=without,
    )


def exit_when_terminating(now: Snapshot) -> Action | None:
    """Exit after SIGTERM. A former primary first votes for its successor, and waits until that has standbys."""
    if not now.is_terminating or now.operation:
        return None
    if now.quorum.members == 1 or (not now.is_primary and Cause.TERMINATION not in now.attempts):
        return Step.EXIT
    successor = primary_of(now.known)
    is_served = successor is not None and is_confirmed(successor)
    is_late = now.held_s(when.has_finished_switchover) >= timeouts.SERVED_WITHIN_S
    return Step.EXIT if when.has_finished_switchover(now) and (is_served or is_late) else None


def serve_site(now: Snapshot) -> Action | None:
    """With the setting `site`: retire, follow the active site or take over from it (ha/site/decide.py)."""
    if now.site is None or (action := next_action(now.site)) is None:
        return None
    if action.do is Do.HOLD:
        return Wait(action.why)
    has_failed = now.last(action.do).failures and now.ago_s(action.do) < timeouts.SITE_AGAIN_S
    return Wait() if has_failed else action


def keep_out_of_new_cluster(now: Snapshot) -> Action | None:
    """Keep the data of an earlier cluster of three unused, so that it neither elects a second primary nor is lost."""
    if not when.is_first_instance_new(now):
        return None
    first, me = now.settings.member_at(0).name, now.me.name
    why = f"{first} began a new cluster alone, and this volume has an earlier one: delete data-{first} or data-{me}"
    return Wait(why) if when.is_down(now) else StepDown(why)


def discard_foreign_data(now: Snapshot) -> Action | None:
    """Discard the data of a non-voting instance if it is from another cluster. Otherwise copy the primary's lineage.

    A voting standby copies it too. As the next primary it would report an older one, and so disown the read replicas.
    """
    primary, me = primary_of(now.known), now.me
    if primary is None:
        return None
    may_be_foreign = now.quorum.ordinal >= min(largest(me.vote_record), MIN_CLUSTER_SIZE)
    if may_be_foreign and (why := why_foreign(now.settings.self_member, me, primary)):
        return Disown(why)
    lineage = primary.vote_record.lineage if isinstance(primary.vote_record, Record) else ""
    if now.record and now.followed and me.streaming and lineage not in ("", now.record.lineage):
        return Persist(replace(now.record, lineage=lineage))
    return None


# While PostgreSQL is down.


def report_exit(now: Snapshot) -> Action | None:
    """Report an unexpected exit of PostgreSQL."""
    return Step.REPORT_EXIT if now.has_exited else None


def stay_down(now: Snapshot) -> Action | None:
    """Stay down after repeated exits, during `ha restore`, or if this instance must not join the cluster."""
    if now.at < now.exits.start_at:
        return Wait()
    why = HELD if now.is_held_for_restore else when.why_not_join(now)
    return Wait(why) if why else None


def replace_data(now: Snapshot) -> Action | None:
    """Run the planned rewind or clone. Plan a clone if the data is missing, unusable or without a vote record."""
    if now.is_resync_planned:
        return Step.RESYNC
    if now.me.has_complete_data and now.record and not when.is_data_unusable(now):
        return None
    # A lost vote record is rebuilt from the records of all instances that respond, voting or not.
    match next_step(
        now.quorum, now.me.vote_record, Facts(has_complete_data=False), when.peers_for_rebuild(now)
    ):
        case quorum.Reclone(record, ordinal):
            return Follow(ordinal, record=record)
        case quorum.Follow(ordinal, epoch) if epoch != now.resync_blocked:
            return Follow(ordinal)
        case quorum.Release(closed) if now.record:
            return Persist(quorum.release(now.record, dict(closed)))
        case quorum.Stay(why) if not now.record and primary_of(now.known):
            return Wait(f"waiting: {with_names(now.settings, why)}")
    return None


def start_postgres(now: Snapshot) -> Action | None:
    """Start PostgreSQL, unless the standbys are about to elect a primary without this instance."""
    match how := when.how_to_start(now):
        case start_decision.Wait(why):
            return Wait(f"waiting: {why}")
        case start_decision.Bootstrap():
            has_failed = (
                now.last(Step.INITIALIZE).failures and now.ago_s(Step.INITIALIZE) < timeouts.RESTORE_AGAIN_S
            )
            return None if has_failed else Step.INITIALIZE
    return Start(how)


# On a standby.


def stop_or_resume_promotion(now: Snapshot) -> Action | None:
    """Stop a PostgreSQL that was promoted manually, and resume an interrupted promotion (failover.md, rule 13)."""
    if now.me.role == "primary":
        return Step.STOP_UNAUTHORISED
    return Step.RESUME_PROMOTION if now.is_resuming and now.me.has_replayed_all_wal else None


def reclone_damaged_data(now: Snapshot) -> Action | None:
    """Reclone a standby that cannot open its databases, or whose turn it is to be repaired."""
    primary = now.followed
    if primary is None or primary.primary_in_epoch == now.resync_blocked:
        return None
    if now.held_s(when.may_reclone_damaged) > timeouts.DAMAGED_S:
        return Reclone(f"it cannot open its databases: {now.me.damage}", primary)
    if now.held_s(when.is_turn_to_reclone) >= timeouts.RECLONE_SETTLE_S:
        return Reclone(f"corrupt pages in {', '.join(now.me.corrupt)}", primary, is_repair=True)
    return None


def restart_standby(now: Snapshot) -> Action | None:
    """Restart a standby that cannot replay, runs with outdated parameters, or must resume as the first primary."""
    if when.must_resume_first_epoch(now):
        return Restart("it resumes as primary, because its peers have yet to clone it")
    if when.rereads_partial_record(now.me, now.observation):
        return Step.DROP_PARTIAL_RECORD
    if now.held_s(when.stuck_lsn) > timeouts.STUCK_S:
        return Restart("WAL replay is stuck")
    if now.evidence.has_lower_limits:
        return Restart("its primary runs with more connections than it was started with")
    if now.held_s(when.has_outdated_standby_list) > timeouts.OUTDATED_S:
        return Restart("its list of synchronous standbys is for another number of voting instances")
    return None


def restart_for_logins(now: Snapshot) -> Action | None:
    """Restart a standby whose postmaster accepts no connection. It would ignore a fast shutdown too."""
    why = f"its postmaster has accepted no connection for {now.logins.failing_s:.0f} s"
    return Restart(why, immediate=True) if when.may_restart_for_logins(now) else None


def release_reserve(now: Snapshot) -> Action | None:
    """On a full volume, make space for a promotion or for the next WAL segment, which may hold a DROP TABLE."""
    if not when.is_volume_full(now) or now.ago_s(Step.RELEASE_RESERVE) < timeouts.FULL_S:
        return None
    is_needed = now.held_s(when.is_disconnected) >= timeouts.FULL_S or when.election_in_s(now) <= 0
    return Step.RELEASE_RESERVE if is_needed else None


def follow_or_elect(now: Snapshot) -> Action | None:
    """Follow the newest primary that the vote record allows, or start an election when one is due."""
    facts, is_due = Facts(following=now.me.following), when.election_in_s(now) <= 0
    match next_step(now.quorum, now.me.vote_record, facts, now.peers(now.known), election_due=is_due):
        case quorum.Release(closed) if now.record:
            return Persist(quorum.release(now.record, dict(closed)))
        case quorum.Follow(ordinal):
            return Follow(ordinal, lacks_wal=now.held_s(when.is_inconsistent) > timeouts.INCONSISTENT_S)
        case quorum.StartElection() if not when.has_space_to_promote(now):
            return Wait("this instance cannot be a candidate: its volume is too full for a promotion")
        case quorum.StartElection() if now.me.promotion_error or now.me.lacks_initial_data:
            return Wait(f"this instance leaves the election to the others: {now.me.why_unfit}")
        case quorum.StartElection(why):
            why = f"{now.observation.state.value}; {why}"
            return Elect(why, epochs_seen(now.known), is_requested=False)
    return None


def fetch_missing_wal(now: Snapshot) -> Action | None:
    """Between elections, copy WAL from a standby that has more but cannot become primary (failover.md, rule 22)."""
    source = when.wal_source(now)
    if now.receives_in_agent:
        return None if source else Step.DETACH
    return Fetch(source) if source and now.me.has_replayed_all_wal else None


def admit_readers(now: Snapshot) -> Action | None:
    """Admit clients once this standby streams. Before that, it could show rows that a failover has discarded.

    A walreceiver that fails, as without its slot, is also "streaming" for a moment. Only one that works receives WAL
    beyond the replay position. An idle primary writes a probe record twice a second.
    """
    is_receiving = now.me.streaming and now.me.received >= now.me.lsn
    is_safe = is_receiving and not may_have_unacknowledged_rows(now.me)
    return Step.ADMIT_CLIENTS if is_safe and now.may_admit else None


def reclone_for_missing_wal(now: Snapshot) -> Action | None:
    """Reclone a standby if the primary has removed its next WAL segment, or if no WAL has arrived for a long time."""
    primary, needed, oldest = now.followed, now.evidence.next_segment, now.evidence.oldest_segment
    no_wal_s = now.held_s(when.last_wal_received)
    if no_wal_s < timeouts.MISSING_WAL_S or now.me.streaming:
        return None
    if primary is None or needed is None or oldest is None:
        return None
    if needed < oldest:
        return Reclone(f"{primary.name} has removed WAL that this standby needs", primary)
    why = f"{primary.name} responds but has sent no WAL for {no_wal_s:.0f} s"
    return Reclone(why, primary) if no_wal_s >= timeouts.NO_WAL_S else None


def keep_receiving(now: Snapshot) -> Action | None:
    """Reconnect after a password rotation, and receive WAL in the agent while commits wait for a replay backlog."""
    if now.has_outdated_login:
        return Step.RENEW_LOGIN
    is_needed = now.receives_in_agent or now.held_s(when.has_replay_backlog) >= timeouts.BACKLOG_S
    return Step.RECEIVE_WAL if is_needed else None


def wait_as_standby(now: Snapshot) -> Action | None:
    """Wait until an election is due, and say why this standby does not stream."""
    if now.me.streaming:
        return Wait(within_s=when.election_in_s(now))
    stay = next_step(now.quorum, now.me.vote_record, Facts(following=now.me.following), now.peers(now.known))
    return Wait(stay.why if isinstance(stay, quorum.Stay) else "", when.election_in_s(now))


def close_election(now: Snapshot) -> Action | None:
    """Give up an election that an error has left open. An election otherwise begins and ends within one tick."""
    return Persist(close(now.record)) if now.record else None


# On a primary.


def stop_if_superseded(now: Snapshot) -> Action | None:
    """Stop a PostgreSQL that is still starting as primary, or being promoted, once there is a newer primary."""
    why = when.why_superseded(now)
    return StepDown(why) if why else None


def finish_promotion(now: Snapshot) -> Action | None:
    """Complete a promotion, or a start as primary. A terminating pod does not wait for that without a limit."""
    is_late = now.held_s(when.is_terminating) >= timeouts.LEAVE_WITHIN_S
    return Step.EXIT if is_late and not now.operation else Step.FINISH_PROMOTION


def step_down(now: Snapshot) -> Action | None:
    """Stop a primary that is deposed, is isolated or accepts no logins."""
    why = when.why_step_down(now)
    return StepDown(why) if why else None


def admit_writers(now: Snapshot) -> Action | None:
    """Admit clients once enough standbys acknowledge, and end a forced promotion once all instances are back."""
    if now.may_admit and not now.is_held_for_reindex and now.me.confirming >= now.quorum.sync_standbys:
        return Step.ADMIT_CLIENTS
    if now.record and now.record.is_forced and all_back(now.quorum, now.peers(now.voters)):
        return Persist(replace(now.record, forced=NEVER))
    return None


def request_verification(now: Snapshot) -> Action | None:
    """Before a repair, have an intact instance verify its checksums."""
    step = when.repair_step(now)
    is_due = now.ago_s(Verify) >= timeouts.VERIFY_EVERY_S
    return Verify(step.names) if is_due and isinstance(step, repair.Verify) else None


def switch_over_to_terminate(now: Snapshot) -> Action | None:
    """Switch over after SIGTERM, and retry for a few seconds while no standby streams."""
    if not now.is_terminating:
        return None
    is_due = when.may_retry_switchover(now) and now.ago_s(Cause.TERMINATION) >= timeouts.SWITCHOVER_RETRY_S
    return SwitchOver(Cause.TERMINATION) if is_due else Wait()


def switch_over_for_space(now: Snapshot) -> Action | None:
    """Switch over to a streaming standby with more free space when the volume fills up."""
    space = now.me.disk_space
    if space is None or not space.is_short or when.why_not_switch_over_for_space(now):
        return None
    why = f"{space.free // MB} MB are left on this volume"
    return SwitchOver(Cause.DISK_SPACE, when.successor_with_more_space(now), why)


def switch_over_for_damage(now: Snapshot) -> Action | None:
    """Switch over to an intact standby if this primary cannot open its databases. It is then recloned."""
    is_lasting = now.held_s(when.intact_successor) > timeouts.DAMAGED_S
    has_just_tried = now.ago_s(Cause.DAMAGE) < timeouts.REPAIR_AGAIN_S
    if not is_lasting or has_just_tried:
        return None
    return SwitchOver(Cause.DAMAGE, when.intact_successor(now), now.me.damage)


def switch_over_for_repair(now: Snapshot) -> Action | None:
    """Switch over to a verified standby, so that this instance can be recloned."""
    step, last = when.repair_step(now), now.last(Cause.CORRUPTION)
    has_just_failed = last.failures and now.at - last.at < timeouts.REPAIR_AGAIN_S
    if not isinstance(step, repair.SwitchOver) or has_just_failed:
        return None
    return SwitchOver(Cause.CORRUPTION, step.to, f"corrupt pages in {', '.join(now.me.corrupt)}")


def switch_over_for_scaling(now: Snapshot) -> Action | None:
    """Switch over to apply another number of voting instances (failover.md, rule 21)."""
    has_failed = now.last(Cause.SCALING).failures and now.ago_s(Cause.SCALING) < timeouts.SWITCHOVER_AGAIN_S
    if has_failed or now.held_s(when.scaling_switchover) < now.scaling.after_s:
        return None
    return SwitchOver(Cause.SCALING, now.scaling.successor, scaling=now.scaling)


# During a long operation.


def cancel_operation(now: Snapshot) -> Action | None:
    """Cancel the long operation for SIGTERM and for `ha restore`."""
    if now.is_cancelled:
        return None
    if now.is_terminating:
        return Cancel("the pod is terminating")
    return Cancel("the cluster is being restored") if now.is_held_for_restore else None


def elect_upgraded_data(now: Snapshot) -> Action | None:
    """Keep PostgreSQL down while its data is upgraded, and then start the election that the standbys wait for."""
    if now.is_held_for_upgrade:
        return Wait()
    epoch = now.upgraded_in
    if epoch is None or now.is_terminating or not (now.is_standby and now.me.has_replayed_all_wal):
        return None
    why = f"upgraded to PostgreSQL {now.me.major}"
    return (
        Elect(why, epochs_seen(now.known), epoch) if quorum.may_take_over(now.me.vote_record, epoch) else None
    )


def as_postgres_state(now: Snapshot) -> Action | None:
    """Apply the rules of PostgreSQL's own state: a primary is still fenced, and a stopped one restarts to vote."""
    return decide(now.postgres, now)


ALWAYS = (exit_when_terminating, serve_site, keep_out_of_new_cluster, discard_foreign_data)
STANDBY = (
    *ALWAYS,
    stop_or_resume_promotion,
    reclone_damaged_data,
    restart_standby,
    release_reserve,
    follow_or_elect,
)
RULES: Mapping[State, tuple[Rule, ...]] = {
    State.STOPPED: (*ALWAYS, report_exit, stay_down, replace_data, start_postgres),
    State.DETACHED: (*STANDBY, fetch_missing_wal, wait_as_standby),
    State.FOLLOWING: (
        *STANDBY,
        restart_for_logins,
        admit_readers,
        reclone_for_missing_wal,
        request_verification,
        keep_receiving,
        wait_as_standby,
    ),
    State.CANDIDATE: (*ALWAYS, close_election),
    State.PROMOTING: (stop_if_superseded, finish_promotion),
    State.PRIMARY: (
        *ALWAYS,
        step_down,
        admit_writers,
        request_verification,
        switch_over_to_terminate,
        switch_over_for_space,
        switch_over_for_damage,
        switch_over_for_repair,
        switch_over_for_scaling,
    ),
    State.SWITCHING_OVER: (as_postgres_state,),
    State.UPGRADING: (cancel_operation, elect_upgraded_data, as_postgres_state),
    State.RESYNCING: (cancel_operation,),
    State.INITIALIZING: (cancel_operation,),
    State.RETIRING: (as_postgres_state,),
    State.REPLAYING: (serve_site,),
    State.ACTIVATING: (cancel_operation,),
}
