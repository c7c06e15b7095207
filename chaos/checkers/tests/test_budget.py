import pytest

from chaos.checkers.tests.made import fault, indexed, well
from kube_flask.chaos.checkers.budget import BLIND, SETTLED_S, budget, eviction
from kube_flask.chaos.events import Budget, Event, Eviction, Health


def look(at: float, current: int = 3, expected: int = 3) -> Budget:
    return Budget("postgres", at, current, 2, current - 2, expected)


NO_PODS = Budget("postgres", 1, 0, 0, 0, 0)
ALL_LOST = fault(0.5, on="a,b")


def asked(at: float, status: int, ready: int) -> Eviction:
    return Eviction("a", at, status, True, ready)


@pytest.mark.parametrize(
    ("events", "count"),
    [
        ([look(1)], 0),
        ([look(1, current=2)], 0),
        ([look(1, current=1)], 1),
        ([look(1, expected=0)], 1),  # the budget's selector matches no pod
        ([*fault(0.5), look(1, current=1), well(2)], 0),  # an involuntary fault may violate the budget
        ([*fault(0.5, name="node-drained"), look(1, current=1), well(2)], 1),  # a drain must respect it
        ([*fault(0.5), well(2), look(3, current=1)], 1),
        ([*fault(0.5), Health(0.8, ("x",)), look(1, current=1), well(2)], 0),  # still recovering
        ([*ALL_LOST, NO_PODS, well(2)], 0),  # no replacement pod exists yet
        ([*fault(0.5, on="a"), *fault(0.6, on="b"), NO_PODS, well(2)], 0),
        ([*fault(0.5, on="a"), NO_PODS, well(2)], 1),
        ([*ALL_LOST, well(0.8), NO_PODS], 1),
        ([*ALL_LOST, look(1, current=2, expected=2), well(2)], 1),
    ],
)
def test_the_budget_counts_its_pods_and_voluntary_disruptions_respect_it(
    events: list[Event], count: int
) -> None:
    assert sum(found.count for found in budget(indexed(events, expected_pods=3))) == count


def test_without_expected_pods_the_count_is_not_checked() -> None:
    assert budget(indexed(look(1, expected=0))) == []


@pytest.mark.parametrize(
    ("events", "count"),
    [
        ([asked(1, 201, 3)], 0),
        ([asked(1, 429, 2)], 0),
        ([asked(1, 201, 2)], 1),
        ([asked(1, 201, 3), asked(1 + SETTLED_S / 2, 201, 2)], 0),  # the budget's status lags the pods
        ([asked(1, 201, 2), asked(1 + SETTLED_S / 2, 201, 3)], 0),  # the pod may just have become ready
        ([asked(1, 201, 3), asked(1.2, 429, 2), asked(1 + SETTLED_S / 2, 201, 2)], 0),
        ([asked(1, 429, 2), asked(3, 201, 2), asked(6, 201, 3)], 0),  # samples are rare on a busy machine
        ([asked(1, 201, 3), asked(3, 429, 2), asked(6, 201, 2)], 1),
        ([*fault(0.5, name=BLIND), asked(1, 201, 2), well(2)], 0),  # the budget's status is not updated
        ([*fault(0.5, name=BLIND), well(2), asked(3, 201, 2)], 1),
        ([*fault(0.5), asked(1, 201, 2), well(2)], 1),  # no other fault is an excuse
    ],
)
def test_an_eviction_is_allowed_only_while_all_pods_are_ready(events: list[Event], count: int) -> None:
    assert sum(found.count for found in eviction(indexed(events, expected_pods=3))) == count


def test_evictions_of_other_pods_than_instances_are_ignored() -> None:
    assert eviction(indexed(Eviction("coredns-1", 1, 201, False, 0), asked(2, 429, 2), expected_pods=3)) == []
