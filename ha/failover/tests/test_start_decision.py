"""How PostgreSQL starts: never read-write without a majority, and not while standbys can elect a successor."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from ha.base.timeouts import ELECTION_GRACE_S, SWITCHOVER_GRACE_S
from ha.failover.start_decision import Bootstrap, Resume, StartStandby, Wait, decide_start
from ha.postgres.data_directory import LocalData
from ha.postgres.monitoring.status import NodeStatus
from ha.quorum.record import GENESIS, Epoch, Lost, Memory, Quorum, Record, Term

SEAT = Quorum(0, 3, 1)
NONE = LocalData(present=False)
DATA = LocalData(present=True, timeline=3)
DAMAGED = LocalData(present=True, damaged=True, timeline=3)
BLANK = Lost("there is none", blank=True)
LED = Record(Epoch(3), Epoch(3), leading=Epoch(3), history=(Term(Epoch(3), 5, timeline=2),))
UNPROMOTED = Record(Epoch(3), Epoch(3), leading=Epoch(3), history=(Term(Epoch(3), 5),))
FOLLOWED = Record(Epoch(3), Epoch(3), history=LED.history)
PROMISED = Record(Epoch(4), Epoch(3), frozenset({Epoch(4)}), leading=Epoch(3), history=LED.history)


def node(name: str, role: str, memory: Memory = FOLLOWED) -> NodeStatus:
    return NodeStatus(
        name, role, timeline=3, lsn=5, has_replayed_all_wal=True, vote_record=memory, started_with=3
    )


EMPTY = {"a": node("a", "empty", BLANK), "b": node("b", "empty", BLANK)}
SILENT = {"a": None, "b": None}
STANDBYS = {"a": node("a", "standby"), "b": node("b", "standby")}
STARTING = {"a": node("a", "starting"), "b": node("b", "starting")}
ELECTING = {"a": node("a", "standby", PROMISED), "b": node("b", "standby", PROMISED)}
UNACKNOWLEDGED = {**ELECTING, "a": replace(node("a", "primary", PROMISED), primary_in_epoch=Epoch(4))}
REPLACED = {**ELECTING, "a": replace(node("a", "primary", PROMISED), primary_in_epoch=Epoch(4), confirming=1)}
BOUND = {"a": node("a", "standby", PROMISED), "b": None}


@pytest.mark.parametrize(
    ("memory", "local", "peers", "expected"),
    [
        pytest.param(BLANK, NONE, EMPTY, Bootstrap, id="the very first start"),
        pytest.param(GENESIS, NONE, EMPTY, Bootstrap, id="the first initdb was interrupted"),
        pytest.param(LED, NONE, EMPTY, Wait, id="a former primary has lost its data"),
        pytest.param(BLANK, NONE, {**EMPTY, "b": None}, Wait, id="empty, one silent: it may have data"),
        pytest.param(BLANK, NONE, STANDBYS, Wait, id="empty, the peers have data"),
        pytest.param(
            BLANK, NONE, {**EMPTY, "b": node("b", "empty", FOLLOWED)}, Wait, id="a peer lost its data"
        ),
        pytest.param(FOLLOWED, DAMAGED, STANDBYS, Wait, id="an unfinished rewind never runs"),
        pytest.param(Lost("torn"), DATA, STANDBYS, Wait, id="a lost record never runs"),
        pytest.param(FOLLOWED, DATA, SILENT, StartStandby, id="a standby"),
        pytest.param(LED, DATA, SILENT, StartStandby, id="a former primary without reachable peers"),
        pytest.param(PROMISED, DATA, STARTING, StartStandby, id="it has voted for a newer epoch"),
        pytest.param(LED, DATA, BOUND, StartStandby, id="a peer has voted for a newer epoch"),
        pytest.param(LED, DATA, STANDBYS, Wait, id="the standbys elect first"),
        pytest.param(PROMISED, DATA, ELECTING, Wait, id="the election runs"),
        pytest.param(PROMISED, DATA, UNACKNOWLEDGED, Wait, id="the successor's standby connects"),
        pytest.param(PROMISED, DATA, REPLACED, StartStandby, id="the successor acknowledges writes"),
        pytest.param(FOLLOWED, DATA, ELECTING, StartStandby, id="a standby waits for no election"),
        pytest.param(LED, DATA, STARTING, Resume, id="no other instance can be primary"),
        pytest.param(GENESIS, DATA, EMPTY, Resume, id="initdb done, no standby has cloned yet"),
    ],
)
def test_the_start_decision(
    memory: Memory, local: LocalData, peers: dict[str, NodeStatus | None], expected: Any
) -> None:
    assert type(decide_start(SEAT, memory, local, peers, waited_s=0)) is expected


def test_only_ordinal_0_bootstraps_the_cluster() -> None:
    assert isinstance(decide_start(Quorum(1, 3, 1), BLANK, NONE, EMPTY, waited_s=0), Wait)


def test_a_former_primary_resumes_after_the_grace_period() -> None:
    assert decide_start(SEAT, LED, DATA, STANDBYS, ELECTION_GRACE_S) == Resume(LED, promoted=True)


def test_a_former_primary_starts_if_its_successor_gets_no_standby() -> None:
    assert decide_start(SEAT, PROMISED, DATA, UNACKNOWLEDGED, ELECTION_GRACE_S) == StartStandby(PROMISED)


def test_an_interrupted_promotion_is_repeated() -> None:
    assert decide_start(SEAT, UNPROMOTED, DATA, STARTING, 0) == Resume(UNPROMOTED, promoted=False)


def test_a_primary_in_a_switchover_restarts_only_as_a_standby() -> None:
    assert decide_start(SEAT, LED, DATA, STARTING, 0, yielding=True) == StartStandby(LED)


@pytest.mark.parametrize(
    ("peers", "waited_s", "expected"),
    [
        pytest.param(STANDBYS, 0, Wait, id="both standbys vote"),
        pytest.param({**STANDBYS, "a": node("a", "primary", PROMISED)}, 1, Wait, id="one is promoted"),
        pytest.param(STANDBYS, ELECTION_GRACE_S, StartStandby, id="it takes too long"),
        pytest.param({**STANDBYS, "a": None}, 0, StartStandby, id="one is silent: its own vote is needed"),
    ],
)
def test_a_primary_in_a_switchover_restarts_when_its_vote_is_needed(
    peers: dict[str, NodeStatus | None], waited_s: float, expected: Any
) -> None:
    assert type(decide_start(SEAT, PROMISED, DATA, peers, waited_s, yielding=True)) is expected


@pytest.mark.parametrize("peers", [ELECTING, UNACKNOWLEDGED], ids=["its vote", "its acknowledgements"])
@pytest.mark.parametrize(
    ("other", "switched", "waited_s", "expected"),
    [
        pytest.param({"login_s": 9}, False, 0, StartStandby, id="the other standby's logins hang"),
        pytest.param({"free_bytes": 0, "size_bytes": 1 << 30}, False, 0, StartStandby, id="it is full"),
        pytest.param({}, True, SWITCHOVER_GRACE_S, StartStandby, id="it only looks healthy"),
        pytest.param({}, True, 0.5, Wait, id="an ordinary switchover"),
        pytest.param({}, False, SWITCHOVER_GRACE_S, Wait, id="a crash recovery would slow the election"),
    ],
)
def test_a_former_primary_starts_early_if_its_successor_needs_it_beside_a_sick_standby(
    peers: dict[str, NodeStatus], other: dict[str, Any], switched: bool, waited_s: float, expected: Any
) -> None:
    peers = {**peers, "b": replace(peers["b"], **other)}
    assert type(decide_start(SEAT, PROMISED, DATA, peers, waited_s, switched=switched)) is expected


def test_an_early_start_never_resumes_a_primary_that_its_standbys_can_replace() -> None:
    peers = {**STANDBYS, "b": replace(STANDBYS["b"], login_s=9)}
    assert isinstance(decide_start(SEAT, LED, DATA, peers, SWITCHOVER_GRACE_S, switched=True), Wait)


def test_a_restart_abandons_an_open_candidacy() -> None:
    asking = Record(Epoch(6), Epoch(3), frozenset({Epoch(6)}), asking=Epoch(6))
    decision = decide_start(SEAT, asking, DATA, STANDBYS, 0)
    assert isinstance(decision, StartStandby)
    assert (decision.record.asking, decision.record.closed, decision.record.holds) == (None, 6, frozenset())
