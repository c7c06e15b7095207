"""The inequalities between the failover timeouts, each with what goes wrong without it."""

import pytest

from ha.backup.restore.restore_in_place import BATCH_S, HOLD_S, PUSH_S
from ha.base import timeouts as t
from ha.base.poll_interval import CALM_PERIOD_S
from ha.commands import restore_steps, upgrade
from ha.failover import peers
from ha.postgres.monitoring.progress import CALM_POLL_S
from ha.postgres.server import FAST_STOP_S
from ha.quorum.candidacy import RETRY_FOR_S, WAIT_FOR_S, YIELD_AFTER_S

FAST, SAFE = t.DetectionTimes.of("fast"), t.DetectionTimes.of("safe")
ASCENDING = {
    "weaker evidence of a failure waits longer": (
        t.DOWN_S,
        t.GONE_S,
        t.CUT_S,
        FAST.silent_s,
        FAST.no_progress_s,
    ),
    "the safe profile waits longer": (FAST.silent_s, SAFE.silent_s, FAST.no_progress_s, SAFE.no_progress_s),
    "a refused connection is polled again before an election": (peers.PERIOD_S, t.GONE_S),
    "a status outlives the pause and one slow heartbeat": (CALM_PERIOD_S + peers.TIMEOUT_S, t.FRESH_S),
    "a standby counts as advancing through two polls without a change": (2 * CALM_POLL_S, t.ADVANCED_FOR_S),
    "a primary refuses votes for longer than its standbys": (t.ADVANCED_FOR_S, t.ASSURED_S, t.REFUSE_VOTES_S),
    "a candidate retries until its voters stop refusing": (t.ASSURED_S, t.CUT_S + RETRY_FOR_S),
    "a busy voter answers before the request times out": (t.LOCK_S, t.VOTE_TIMEOUT_S, WAIT_FOR_S),
    "others wait for an election and its promotion": (
        YIELD_AFTER_S,
        WAIT_FOR_S,
        t.CANDIDACY_S,
        t.PROMOTING_S,
    ),
    "the best candidate starts before a crashed primary or the next candidate": (
        t.FINAL_POSITION_S,
        t.ELECTION_GRACE_S,
        t.RANK_S,
    ),
    "a peer counts as silent before its link is replaced": (t.FRESH_S, peers.SILENT_LINK_S),
    "a request outlasts an election, and is answered in time": (WAIT_FOR_S, t.PEER_REQUEST_S, t.TAKE_OVER_S),
    "ha upgrade gets its answer": (t.PEER_REQUEST_S, upgrade.TIMEOUT_S),
    "a switchover has time for a second attempt": (t.TAKE_OVER_S, t.TRY_FOR_S),
    "a command outlasts a fast shutdown, and is answered in time": (
        FAST_STOP_S,
        t.COMMAND_S,
        restore_steps.STEP_S,
    ),
    "a batch of uploads ends while the other instances are held": (
        BATCH_S + PUSH_S,
        restore_steps.STEP_S,
        HOLD_S,
    ),
    "the main loop gets several ticks before a deposed primary is killed": (2 * t.TICK_S, t.DEPOSED_S),
    "an isolated primary stops before the safe profile replaces it": (
        t.FRESH_S + t.FENCE_AFTER_S,
        SAFE.silent_s,
    ),
    "a terminating primary can still vote after its last attempt": (
        t.STANDBY_WITHIN_S + t.TRY_FOR_S,
        t.LEAVE_WITHIN_S,
    ),
    "a standby that lacks WAL is cloned before it blames the primary": (t.MISSING_WAL_S, FAST.no_progress_s),
    "a stuck replay is restarted before the data is cloned": (t.STUCK_S, t.NO_WAL_S),
    "two standbys see each other's reclone": (2 * t.FRESH_S, t.RECLONE_SETTLE_S),
    "one missed poll does not abandon a clone": (t.FRESH_S + peers.TIMEOUT_S, t.UNLED_S),
    "an election does not fail the liveness probe": (
        WAIT_FOR_S,
        t.ROUND_S,
        t.HEARTBEAT_LIMIT_S,
        t.DISK_LIMIT_S,
    ),
    "a volume that stays full overrides the cooldown": (
        t.STILL_FULL_S,
        t.SWITCHOVER_AGAIN_S,
        t.FULL_COOLDOWN_S,
    ),
}


@pytest.mark.parametrize("reason", ASCENDING)
def test_the_timeouts_ascend(reason):
    assert list(ASCENDING[reason]) == sorted(set(ASCENDING[reason]))


def test_a_standby_waits_for_one_whole_attempt_of_a_switchover():
    assert t.SWITCHOVER_S >= t.TAKE_OVER_S
