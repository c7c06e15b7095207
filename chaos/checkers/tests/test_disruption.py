from dataclasses import replace
from random import Random

import pytest

from chaos.checkers.tests.made import indexed, op, primary
from chaos.checkers.tests.plants import bound
from chaos.checkers.tests.system import good
from kube_flask.chaos.checkers.disruption import bulk_load, ended_session, failover
from kube_flask.chaos.checkers.judge import judge
from kube_flask.chaos.events import SESSION_ENDED, Decision, Event


def election(at: float) -> Decision:
    return Decision("b", at, "ha.node: decision stand with 4.1: the primary is silent")


FIRST = primary("a", 0, epoch=3)
# The new epoch is written a moment after the promotion.
FAILOVER = [election(1), election(2), primary("b", 3, 2, epoch=3), primary("b", 4, 2, epoch=4)]


@pytest.mark.parametrize(
    ("events", "allowed", "found"),
    [
        ([primary("a", 1, epoch=3)], 0, 0),
        ([Decision("b", 1, "ha.node: decision start StartStandby")], 0, 0),
        ([election(1)], 0, 1),
        ([primary("a", 1, epoch=4)], 0, 1),
        (FAILOVER, 0, 3),
        (FAILOVER, None, 0),
        (FAILOVER, 1, 0),
        ([*FAILOVER, primary("a", 5, epoch=3), primary("b", 6, 2, epoch=4)], 1, 0),
        ([*FAILOVER, election(9)], 1, 1),
        ([*FAILOVER, primary("a", 9, 3, epoch=5)], 1, 1),
    ],
)
def test_elections_and_epochs_beyond_the_required_failovers(
    events: list[Event], allowed: int | None, found: int
) -> None:
    history = indexed(FIRST, events, bounds={} if allowed is None else {"failovers": allowed})
    assert sum(finding.count for finding in failover(history)) == found


@pytest.mark.parametrize(
    ("error", "bounds", "found"),
    [
        (SESSION_ENDED + "57P01", {"ended_sessions": 0}, 1),
        (SESSION_ENDED + "57P01", {"ended_sessions": 1}, 0),
        (SESSION_ENDED + "57P01", {}, 0),
        ("deadline", {"ended_sessions": 0}, 0),
        ("connection: refused", {"ended_sessions": 0}, 0),
    ],
)
def test_only_sessions_that_the_platform_closed_count(
    error: str, bounds: dict[str, float], found: int
) -> None:
    assert len(ended_session(indexed(replace(op("v", 1, "fail"), error=error), bounds=bounds))) == found


def test_a_session_bound_without_a_long_lived_client_invalidates_the_run() -> None:
    events = good(Random(1), 0)
    bound(events, ended_sessions=0)
    assert judge(events).invalid_because == (
        "The experiment bounds ended_sessions, but no -patient workload ran.",
    )


@pytest.mark.parametrize(("workload", "found"), [("bulk@index", 1), ("load@ddl", 0)])
def test_only_a_bulk_load_must_succeed(workload: str, found: int) -> None:
    history = indexed(op("v", 1, workload=workload), op("w", 2, "unknown", workload=workload))
    assert sum(finding.count for finding in bulk_load(history)) == found
