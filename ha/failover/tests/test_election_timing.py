"""When an instance starts an election, and when it holds back."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ha.base.timeouts import (
    BACK_OFF_S,
    CANDIDACY_S,
    CUT_S,
    DOWN_S,
    ELECTING_S,
    GONE_S,
    NO_PRIMARY_S,
    PROMOTING_S,
    RANK_S,
    STICKY_S,
    SWITCHOVER_S,
    DetectionTimes,
)
from ha.failover.election_timing import (
    ElectionBackOff,
    PrimaryObservation,
    PrimaryState,
    candidacy_in_s,
    is_repmgrd_mistaken,
    is_settling,
    open_candidacies,
    pause_after_failure_s,
    rival,
    state_of,
    sticks_to,
    would_lose,
)
from ha.postgres.monitoring.status import Gone, NodeStatus
from ha.quorum.record import Epoch, Lost, Memory, Quorum, Record

THREE = Quorum(1, 3, 1)
FAST = DetectionTimes.of("fast")
LEADER = NodeStatus("a", "primary", primary_in_epoch=Epoch(3), confirming=1, started_with=3)


@pytest.mark.parametrize(
    ("answer", "what"),
    [
        (LEADER, PrimaryState.HEALTHY),
        (replace(LEADER, confirming=0), PrimaryState.NO_PROGRESS),
        (NodeStatus("a", "primary", primary_in_epoch=Epoch(6), confirming=1), PrimaryState.DOWN),
        (NodeStatus("a", "primary"), PrimaryState.DOWN),
        (NodeStatus("a", "stopped", handing_over=True), PrimaryState.SWITCHOVER),
        (NodeStatus("a", "stopped"), PrimaryState.DOWN),
        (Gone(), PrimaryState.GONE),
        (None, PrimaryState.SILENT),
    ],
)
def test_a_response_is_classified_as_a_primary_state(
    answer: NodeStatus | Gone | None, what: PrimaryState
) -> None:
    assert state_of(answer, Epoch(3)) is what


@pytest.mark.parametrize(
    ("what", "streaming", "after_s"),
    [
        pytest.param(PrimaryState.DOWN, True, DOWN_S, id="its agent reports that PostgreSQL is down"),
        pytest.param(
            PrimaryState.GONE, False, GONE_S, id="connections are refused and replication has ended"
        ),
        pytest.param(PrimaryState.SILENT, False, CUT_S, id="no response, and replication has ended"),
        pytest.param(
            PrimaryState.SILENT, True, FAST.silent_s, id="no response, and the replication connection is open"
        ),
        pytest.param(PrimaryState.NO_PROGRESS, True, FAST.no_progress_s, id="no replication progress"),
        pytest.param(PrimaryState.SWITCHOVER, False, SWITCHOVER_S, id="switchover"),
    ],
)
def test_how_long_a_standby_waits_before_an_election(
    what: PrimaryState, streaming: bool, after_s: float
) -> None:
    def starts_election(unhealthy_s: float, rank: int = 0, back_off_s: float = 0) -> bool:
        left = candidacy_in_s(
            PrimaryObservation(what, unhealthy_s),
            streaming=streaming,
            leaderless_s=0,
            rank=rank,
            back_off_s=back_off_s,
            times=FAST,
        )
        return left <= 0

    assert [starts_election(after_s - 0.01), starts_election(after_s)] == [False, True]
    assert [starts_election(after_s + RANK_S - 0.01, 1), starts_election(after_s + RANK_S, 1)] == [
        False,
        True,
    ]
    assert not starts_election(after_s + 99, back_off_s=0.1)


@pytest.mark.parametrize(
    ("began_s", "disconnected_s", "left_s"),
    [
        pytest.param(SWITCHOVER_S, 0, SWITCHOVER_S, id="the primary is still shutting down"),
        pytest.param(SWITCHOVER_S + 1, 1, SWITCHOVER_S - 1, id="a slow shutdown has just ended"),
        pytest.param(SWITCHOVER_S + FAST.no_progress_s, 0, 0, id="the shutdown hangs"),
        pytest.param(1, 99, SWITCHOVER_S - 1, id="this standby was disconnected before"),
    ],
)
def test_a_slow_shutdown_does_not_use_up_the_time_for_a_switchover(began_s, disconnected_s, left_s):
    assert left_s == candidacy_in_s(
        PrimaryObservation(PrimaryState.SWITCHOVER, began_s),
        streaming=not disconnected_s,
        leaderless_s=0,
        rank=0,
        back_off_s=-1,
        times=FAST,
        disconnected_s=disconnected_s,
    )


@pytest.mark.parametrize(
    ("what", "leaderless_s", "starts_election"),
    [
        (PrimaryState.NO_PRIMARY, NO_PRIMARY_S, True),
        (PrimaryState.NO_PRIMARY, NO_PRIMARY_S - 0.1, False),
        (PrimaryState.HEALTHY, 99, False),
    ],
)
def test_a_cold_start_waits_briefly_for_the_other_instances(
    what: PrimaryState, leaderless_s: float, starts_election: bool
) -> None:
    left = candidacy_in_s(
        PrimaryObservation(what, 99),
        streaming=False,
        leaderless_s=leaderless_s,
        rank=0,
        back_off_s=0,
        times=FAST,
    )
    assert (left <= 0) is starts_election


@pytest.mark.parametrize(
    ("followed", "assured", "vouched"),
    [
        (Epoch(3), Epoch(3), True),
        (Epoch(3), Epoch(5), True),
        (Epoch(3), Epoch(0), False),
        (Epoch(3), None, False),
        (None, None, False),
        (None, Epoch(3), True),
    ],
)
def test_no_election_starts_while_another_standby_sees_a_healthy_primary(
    followed: Epoch | None, assured: Epoch | None, vouched: bool
) -> None:
    peers = {"postgres-0": None, "postgres-2": NodeStatus("postgres-2", "standby", progressing_epoch=assured)}
    assert would_lose(THREE, followed, peers) is vouched


def test_no_election_starts_while_too_few_peers_respond() -> None:
    alone = {"postgres-0": None, "postgres-2": None}
    assert would_lose(THREE, None, alone)


def test_the_safe_profile_waits_longer_than_the_fast_one() -> None:
    assert DetectionTimes.of("safe").silent_s > FAST.silent_s


@pytest.mark.parametrize(
    ("what", "followed", "wrong"),
    [
        (PrimaryState.HEALTHY, 5, True),
        (PrimaryState.NO_PROGRESS, 5, True),
        (PrimaryState.SWITCHOVER, 5, True),
        (PrimaryState.NO_PRIMARY, 5, True),
        (PrimaryState.DOWN, 5, False),
        (PrimaryState.GONE, 5, False),
        (PrimaryState.SILENT, 5, False),
        (PrimaryState.NO_PRIMARY, None, False),
    ],
)
def test_repmgrd_may_promote_only_if_the_agent_sees_no_primary_either(
    what: PrimaryState, followed: int | None, wrong: bool
) -> None:
    assert (
        is_repmgrd_mistaken(PrimaryObservation(what, 9.0), None if followed is None else Epoch(followed))
        is wrong
    )


FREE = Record(promise=Epoch(3))
BOUND_TO_OTHER = Record(promise=Epoch(4), holds=frozenset({Epoch(4)}))
STANDS = Record(promise=Epoch(5), holds=frozenset({Epoch(5)}), asking=Epoch(5))
WON = Record(promise=Epoch(5), leading=Epoch(5), floor=Epoch(5))
PEER = {"postgres-2": NodeStatus("postgres-2", "standby", vote_record=STANDS)}
QUIET = {"postgres-2": NodeStatus("postgres-2", "standby", vote_record=FREE), "postgres-0": None}


@pytest.mark.parametrize(
    ("memory", "peers", "open_to"),
    [
        pytest.param(FREE, QUIET, set(), id="no election"),
        pytest.param(BOUND_TO_OTHER, QUIET, {4}, id="it has voted"),
        pytest.param(FREE, PEER, {5}, id="a peer is a candidate"),
        pytest.param(STANDS, QUIET, set(), id="its own candidacy is no reason"),
        pytest.param(Lost("torn"), PEER, set(), id="its vote record is lost"),
        pytest.param(
            FREE, {"b": NodeStatus("b", "primary", vote_record=WON)}, {5}, id="a peer is being promoted"
        ),
        pytest.param(
            FREE, {"b": NodeStatus("b", "stopped", vote_record=WON)}, set(), id="the winner has stopped"
        ),
        pytest.param(
            FREE,
            {"b": NodeStatus("b", "standby", vote_record=replace(WON, promise=Epoch(6)))},
            set(),
            id="the winner has voted for a newer epoch",
        ),
        pytest.param(
            replace(FREE, promise=Epoch(5), floor=Epoch(5)),
            {"b": NodeStatus("b", "standby", vote_record=WON)},
            set(),
            id="this instance has already followed that epoch",
        ),
    ],
)
def test_which_open_elections_delay_this_instance(
    memory: Memory, peers: dict[str, NodeStatus | None], open_to: set[int]
) -> None:
    assert open_candidacies(memory, peers) == open_to


def test_the_back_off_runs_once_for_each_open_election() -> None:
    now = iter([100.0, 101.0, 102.0, 103.0])
    back_off = ElectionBackOff(lambda: next(now))
    assert back_off.left_s(BOUND_TO_OTHER, QUIET) == CANDIDACY_S
    assert back_off.left_s(BOUND_TO_OTHER, QUIET) == CANDIDACY_S - 1
    assert back_off.left_s(FREE, QUIET) < 0
    assert back_off.left_s(FREE, PEER) == CANDIDACY_S


def test_a_winner_gets_time_for_its_promotion_while_its_agent_responds() -> None:
    winner = NodeStatus("postgres-2", "standby", vote_record=Record(promise=Epoch(4), leading=Epoch(4)))
    back_off = ElectionBackOff(lambda: 100.0)
    assert back_off.left_s(BOUND_TO_OTHER, {"postgres-2": winner}) == PROMOTING_S
    assert back_off.left_s(BOUND_TO_OTHER, {"postgres-2": None}) == CANDIDACY_S


SEVEN, EIGHT = Epoch(7), Epoch(8)
VOTED = Record(promise=SEVEN, holds=frozenset({SEVEN}))
STANDS_LOYALTY = Record(promise=SEVEN, holds=frozenset({SEVEN}), asking=SEVEN)
LEADS = Record(promise=SEVEN, floor=SEVEN, leading=SEVEN)


def status_of(role: str, memory: Memory, leads: Epoch | None = None) -> NodeStatus:
    return NodeStatus("postgres-1", role, vote_record=memory, primary_in_epoch=leads)


@pytest.mark.parametrize(
    ("status", "for_s"),
    [
        pytest.param(status_of("standby", STANDS_LOYALTY), ELECTING_S, id="it is a candidate"),
        pytest.param(None, ELECTING_S, id="it is silent"),
        pytest.param(status_of("standby", LEADS), STICKY_S, id="it has won and is being promoted"),
        pytest.param(
            status_of("standby", replace(STANDS_LOYALTY, asking=None, closed=SEVEN)), 0, id="it withdrew"
        ),
        pytest.param(status_of("stopped", LEADS), 0, id="it won, and its PostgreSQL exited"),
        pytest.param(
            status_of("standby", replace(LEADS, promise=EIGHT)), 0, id="it won, and has voted since"
        ),
        pytest.param(status_of("primary", LEADS, SEVEN), 0, id="it is primary already"),
    ],
)
def test_how_long_a_voter_stays_with_its_candidate(status: NodeStatus | None, for_s: float) -> None:
    assert sticks_to(SEVEN, status, for_s - 0.01) is (for_s > 0)
    assert not sticks_to(SEVEN, status, for_s)


@pytest.mark.parametrize(
    ("memory", "asked"),
    [
        pytest.param(VOTED, Epoch(10), id="the same candidate retries"),
        pytest.param(VOTED, Epoch(5), id="a lower epoch takes nothing away"),
        pytest.param(replace(VOTED, holds=frozenset()), EIGHT, id="it has followed a primary since"),
        pytest.param(STANDS_LOYALTY, EIGHT, id="the candidacy is its own"),
        pytest.param(Lost("torn"), EIGHT, id="its vote record is lost"),
    ],
)
def test_cases_in_which_no_rival_holds_the_vote(memory: Memory, asked: Epoch) -> None:
    assert rival(memory, asked, 3) is None


def test_a_candidate_that_holds_the_vote_is_a_rival_of_the_next() -> None:
    assert rival(VOTED, EIGHT, 3) == SEVEN


def test_a_candidate_that_loses_again_waits_longer_up_to_16_s() -> None:
    assert [pause_after_failure_s(failures, 1.0) for failures in (0, 1, 2, 5, 9)] == [0, 1, 2, 16, 16]
    assert pause_after_failure_s(1, 0.0) == BACK_OFF_S[0]


def test_a_new_primary_is_protected_for_as_long_as_an_election_takes() -> None:
    assert (is_settling(CANDIDACY_S - 0.1), is_settling(CANDIDACY_S)) == (True, False)
