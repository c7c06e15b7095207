"""From a built history to the findings and the rows of the table."""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import pytest

from chaos.checkers.tests.made import RUN, fault, holds, op, primary, well
from kube_flask.chaos.checkers.judge import judge
from kube_flask.chaos.events import LOGIN_FAILED, SESSION_ENDED, Event, Operation
from kube_flask.chaos.pairs.plan import Round
from kube_flask.chaos.pairs.summary import COLUMNS, Played
from kube_flask.chaos.progress import FOUND, INVALID, PASSED

ROUND = Round("idle", ("reload", "switchover", "backup"), 1)
MARKS = [
    *fault(2, 35, "idle"),
    *fault(5, 10, "idle+reload"),
    *fault(11, 25, "idle+switchover"),
    *fault(26, 30, "idle+backup"),
]


def played(
    client: str = "",
    waits: Sequence[tuple[float, float]] = (),
    failed: Sequence[Operation] = (),
    lost: int = 0,
) -> Played:
    """Play 40 s in which each client writes 8 times a second. One has `waits`, each a start and a length."""
    writes = [
        op(f"{name}-{at}", at, workload=name)
        for name in COLUMNS
        for at in (number / 8 for number in range(320))
        if name != client or not any(begin < at < begin + length for begin, length in waits)
    ]
    rows = holds(*(write.value for write in writes[lost:]))
    events: list[Event] = [RUN, primary("a", 0), *MARKS, *writes, *failed, well(41), *rows]
    return Played(ROUND, Path(), judge(events))


def verdicts(result: Played) -> list[str]:
    return [row.verdict for row in result.rows()]


def only(event: str | None, checker: str) -> list[str]:
    return [checker if one == event else "passed" for one in ROUND.events]


@pytest.mark.parametrize("client", COLUMNS)
@pytest.mark.parametrize(
    ("waits", "fails"),
    [
        pytest.param([(6, 1)], None, id="1 s"),
        pytest.param([(6, 1.125)], "reload", id="over 1 s"),
        pytest.param([(6, 0.5), (7, 0.5), (8, 0.5)], "reload", id="short waits add up"),
        pytest.param([(at, 0.375) for at in range(3, 10)], None, id="ordinary latency"),
        pytest.param([(6, 1), (12, 1), (14, 3), (27, 1)], None, id="each pair has its own sum"),
        pytest.param([(12, 2), (15, 2.5)], "switchover", id="over 4 s"),
        pytest.param([(9.5, 3)], "reload", id="a wait belongs to the pair in which it begins"),
        pytest.param([(2, 2)], "reload", id="the condition begins"),
        pytest.param([(36, 2)], "backup", id="the condition has ended"),
    ],
)
def test_the_sum_of_each_clients_waits_is_bounded(
    client: str, waits: list[tuple[float, float]], fails: str | None
) -> None:
    result = played(client, waits)
    assert verdicts(result) == only(fails, "client-wait")
    assert [found.checker for found in result.verdict.findings] == (["client-wait"] if fails else [])


@pytest.mark.parametrize(
    ("client", "at", "error", "fails"),
    [
        ("pgpool-login", 6, LOGIN_FAILED, "reload"),
        ("pgpool-login", 12, LOGIN_FAILED, "switchover"),
        ("pgpool-patient", 12, SESSION_ENDED, None),
        ("pgpool-patient", 27, SESSION_ENDED, "backup"),
        ("pooled-patient", 12, SESSION_ENDED, "switchover"),
    ],
)
def test_the_only_allowed_error_is_a_session_that_a_switchover_closes_at_port_5432(
    client: str, at: float, error: str, fails: str | None
) -> None:
    result = played(failed=[replace(op("failed", at, "fail", workload=client), error=error)])
    assert verdicts(result) == only(fails, "client-error")
    assert [found.checker for found in result.verdict.findings] == (["client-error"] if fails else [])


def test_a_lost_write_fails_every_pair_of_its_round() -> None:
    assert [row.code for row in played(lost=1).rows()] == [FOUND] * 3


def test_a_pair_that_was_not_verified_has_not_passed() -> None:
    result = replace(played(), why="the backup failed")
    assert [row.code for row in result.rows()] == [PASSED, PASSED, INVALID]
    assert verdicts(result)[-1] == "invalid: the backup failed"


def test_no_pair_of_an_invalid_history_has_passed() -> None:
    result = played()
    invalid = replace(result.verdict, valid=False, invalid_because=("The generator was late.",))
    assert [row.code for row in replace(result, verdict=invalid).rows()] == [INVALID] * 3
