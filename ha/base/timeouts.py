"""The timeouts of failure detection, elections, fencing and switchovers, in seconds.

They affect downtime, never safety. ha/decider/tests/test_timeouts.py checks the inequalities between them. A
candidate's own limits are part of the model-checked rules, in ha/quorum/candidacy.py.
"""

from __future__ import annotations

from dataclasses import dataclass

# Detecting that the primary has failed.

TICK_S = 0.25
"""The longest pause of the main loop after a recent event."""
FRESH_S = 2.25
"""How long a peer's status stays valid. Heartbeats are a second apart, and under heavy load an agent needs most of
another second to send one."""
SILENT_LINK_S = 4.0
"""A link without a heartbeat for this long is replaced, so no status arrives later than this. Its peer counts as silent
much sooner."""
ASSURED_S = 2.0
"""How long a standby refuses votes after its primary has reported progress."""
ADVANCED_FOR_S = 1.5
"""How long a standby counts as advancing after its flush LSN last moved. Two polls in a row may see no change."""
REFUSE_VOTES_S = 3.0
"""For this long after a standby's flush LSN last advanced, the primary refuses to vote for a candidate.

A primary that votes must stop at once. That would be needless if the candidate is only a standby that has not yet heard
of this primary. Refusing a vote never endangers data.
"""
DOWN_S = 0.05
"""The delay before an election when the primary's own agent reports that PostgreSQL is down, which is conclusive."""
GONE_S = 0.3
"""The delay before an election when replication has ended and the primary's agent refuses connections.

It allows one more poll. The agent is PID 1 of PostgreSQL's container, so both have exited.
"""
CUT_S = 1.0
"""The delay before an election when replication has ended and requests to the primary's agent time out.

It allows a few more polls, because overload can cause the same symptoms.
"""
SWITCHOVER_S = 6.0
"""The delay after the primary's shutdown for a switchover. It outlasts one attempt (a vote and a promotion), because a
second candidate would depose the first. If the attempt fails or the agent exits, another state and its delay apply."""
NO_PRIMARY_S = 1.5
"""The delay before an election when no primary has been seen yet. In a cold start the others may still be starting."""


@dataclass(frozen=True)
class DetectionTimes:
    """The failure detection times of a timing profile, in seconds.

    silent_s: the primary's agent does not respond but the replication connection is still open, as when the primary's
    node is cut off.
    no_progress_s: the primary responds and reports no progress, although this standby could accept its WAL. The primary
    needs 2 to 3 s to notice a stall, so `safe` replaces it after about 15 s.
    """

    silent_s: float
    no_progress_s: float

    @classmethod
    def of(cls, profile: str) -> DetectionTimes:
        """Return a profile's times: `fast` tolerates pauses of a loaded machine, `safe` those of a cloud network."""
        return cls(4.0, 9.0) if profile == "fast" else cls(6.0, 13.0)


# Elections.

FINAL_POSITION_S = 3.0
"""How long a standby waits for the others to report that they have stopped streaming from a primary that has exited.
That takes milliseconds, and seconds on a saturated node."""
RANK_S = 5.0
"""How long a standby waits for each better candidate that responds but starts no election, as with a stalled disk."""
ROUND_S = 12.0
"""The longest election, which lasts as long as enough voters work on their answers."""
CANDIDACY_S = 6.0
"""How long an election (2 to 4 s) and a promotion may take."""
PROMOTING_S = 20.0
"""How long a winner's promotion may take under load. Other instances wait, as an election would depose the winner."""
STAND_BACK_S = (4.0, 32.0)
"""How long an instance whose promotion has failed starts no election: after one failure, and at most after several.

The first is short, because no other instance may be able to win. An older agent waits PROMOTING_S for that promotion.
"""
BACK_OFF_S = (0.3, 1.0)
"""The range of the delay after a lost election, doubled by each further consecutive loss."""
ELECTING_S = 2.0
"""How long a voter refuses other candidates while its own candidate's result is open. An election takes 0.1 to 2 s."""
STICKY_S = PROMOTING_S
"""How long a voter refuses other candidates while its own candidate has won and is being promoted."""
VOTE_TIMEOUT_S = 2.0
"""The timeout of one vote request. A voter needs 0.1 s to stop receiving WAL, and may wait 0.5 s for its vote lock; on
a machine with threefold overload that takes up to 2.1 s. A candidate does not wait for votes that it does not need, so
a long timeout costs nothing."""
LOCK_S = 0.5
"""How long a voter waits for its vote lock. The candidate waits 2 s for an answer, and then repeats the request."""
SWITCHOVER_GRACE_S = 1.0
"""Replaces ELECTION_GRACE_S after the shutdown for a switchover, where a start needs no crash recovery.

A successor that takes longer probably lacks the vote or the acknowledgements of a sick standby.
"""
ELECTION_GRACE_S = 4.0
"""How long a primary whose PostgreSQL exited stays down, so that its standbys can elect a successor.

This is three times as long as an election and a promotion take. Without a successor by then, it resumes as primary.
"""
ALONE_S = 2.0
"""After this long without acknowledging standbys, the primary may have to be replaced by an election.

That election may need the vote of an instance that is being cloned.
"""
UNLED_S = 10.0
"""A clone is abandoned after this long without a primary, which is longer than any poll takes. Usually the copy fails
by itself when its primary does."""

REWIND_GRACE_S = 20.0
"""How long pg_rewind may go on once its result is no longer wanted. After an interruption, only a clone helps."""

# Fencing.

FENCE_AFTER_S = 1.75
"""How long a primary keeps running after it has noticed its isolation. Noticing takes about 2 s, until the standbys'
last progress and the other agents' last responses have expired."""
DEPOSED_S = 1.0
"""How long the main loop gets to stop a primary that has a successor, before PostgreSQL is killed."""
PAUSED_S = 2.5
"""A postmaster counts as paused if every poll for this long found it stopped by a signal. Open sessions still work."""
HEARTBEAT_LIMIT_S = 20.0
"""The liveness probe fails when the main loop has sent no heartbeat for this long.

The loop sends one at every iteration and during long commands. No single blocking call takes 20 s.
"""
DISK_LIMIT_S = 300.0
"""The heartbeat limit while the agent waits for its disk, as when it writes the vote record during a checkpoint."""

# Switchovers.

SLOT_COPIES_S = 10.0
"""How long a switchover waits for the standbys' copies of the logical slots, while clients are served. A copy takes
under a second, unless the standby lacks the slot's WAL."""
HURRIED_SLOT_COPIES_S = 1.0
"""Replaces SLOT_COPIES_S when the primary's volume is about to fill."""
TAKE_OVER_S = 6.0
"""The timeout of one attempt: the standby's election (2 s at most) and its promotion."""
TRY_FOR_S = 8.0
"""How long the old primary tries to find a successor. After that any instance may start an election."""
PEER_REQUEST_S = 4.5
"""How long a request of another agent or repmgrd waits for the main loop, which may be running an election."""
COMMAND_S = 55.0
"""How long an operator's command waits for the main loop, which a fast shutdown can block for 45 s."""
SWITCHOVER_AGAIN_S = 30.0
"""The delay after a failed switchover for space or for scaling, because each attempt briefly stops PostgreSQL."""
FULL_COOLDOWN_S = 600.0
"""The delay after a successful switchover for lack of disk space.

A recurring query may fill the primary's volume with temporary files and free them when it ends. Such a query must not
cause one switchover after another.
"""
STILL_FULL_S = 20.0
"""A volume that stays full for this long overrides FULL_COOLDOWN_S.

If temporary files had filled it, their query would have failed and freed them by then.
"""

# A terminating pod.

DRAIN_LOAD_S = 30.0
"""How long a terminating primary serves clients while it waits for low CPU load. The pods that a drain evicts keep two
slow cores busy for up to 30 s, and a switchover in that time took five times as long."""
STANDBY_WITHIN_S = 8.0
"""How long a terminating primary retries the switchover while no standby streams. Under full CPU load standbys are
disconnected after 2 s of silence and return seconds later. Without a switchover, clients wait for a failover."""
SWITCHOVER_RETRY_S = 0.25
LEAVE_WITHIN_S = 20.0
"""How long a terminating primary stays to vote after its switchover first failed. The grace period is longer."""
SERVED_WITHIN_S = 2.0
"""How long a terminating former primary waits until the new primary has a synchronous standby.

Commits wait for that standby, and Kubernetes' cleanup of an exited pod would take CPU from it.
"""
SCALE_DOWN_S = 45.0
"""During a scale-down, how long a removed voting instance keeps running until the primary no longer needs it. The
pod's grace period is longer."""

# Restarting or recloning an instance.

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
"""How long a standby on a full volume may fail to stream before it releases the disk reserve."""
DAMAGED_S = 3.0
"""A primary switches over, and a standby is cloned, when every login for this long has found its databases damaged."""
INCONSISTENT_S = 5.0
"""How long a standby that has not reached consistency may receive no WAL before that WAL counts as missing.

This is several times wal_retrieve_retry_interval.
"""
STUCK_S = 30.0
"""Replay counts as stuck after this long. No record should take longer, and a query delays replay by only a second."""
OUTDATED_S = 2.0
"""How long a standby waits before it restarts to apply a new number of voting instances.

By then the primary has reported whether another standby is down.
"""
BACKLOG_S = 1.0
"""The agent receives WAL itself if replay has kept the walreceiver from starting for this long while commits wait."""
RECLONE_SETTLE_S = 2 * FRESH_S + 0.5
"""How long a reclone must have been due before it starts. Another standby may have begun its own before it saw this
one's damage, and each of the two statuses can be FRESH_S old."""
VERIFY_EVERY_S = 10.0
"""How often an instance with corrupt pages asks others to verify their checksums."""
REPAIR_AGAIN_S = 60.0
"""The delay after a failed switchover because of corrupt pages, and after any because of damaged databases."""
SITE_AGAIN_S = 5.0
"""The delay after a failed step of a switch between sites. Clients may be waiting for it."""
RESTORE_AGAIN_S = 30.0
"""The delay after a failed initdb or restore. The cause is usually in the settings or the backup repository."""
