import math
from dataclasses import replace

import pytest

from chaos.checkers.tests.made import acks, fault, indexed, op, well
from kube_flask.chaos.checkers.gaps import gaps, phases, redundancy, steps_of, waits
from kube_flask.chaos.events import Decision, Event, Health, PoolView

END = well(50)


@pytest.mark.parametrize(
    ("times", "fault_at", "gap", "rto"),
    [
        ((1, 2, 5, 6), 2.5, 3, 2.5),
        ((6, 5, 2, 1), 2.5, 3, 2.5),  # the order of the file does not matter
        ((1, 9, 10, 11), 9.5, 1, 0.5),  # downtime before the fault does not count
        ((1, 2, 3, 7), 1.5, 4, 4),  # downtime may begin after the fault
        ((1, 2), 2.5, math.inf, math.inf),  # nothing was acknowledged any more
    ],
)
def test_downtime_is_the_longest_gap_that_ends_after_the_fault(
    times: tuple[float, ...], fault_at: float, gap: float, rto: float
) -> None:
    _, figures = gaps(indexed(acks(*times), fault(fault_at), END), "write_gap")
    assert figures == {"write_gap.w": gap, "rto.w": rto}


@pytest.mark.parametrize(
    ("every_s", "stalls", "total"),
    [
        pytest.param(0.1, (), 0, id="no stall"),
        pytest.param(0.1, (3, 6, 9), 6, id="three stalls of 2 s"),
        pytest.param(0.1, (0, 3), 2, id="a stall before the fault"),
        pytest.param(1.5, (), 0, id="a slow schedule"),
    ],
)
def test_the_waits_of_a_client_add_up(every_s: float, stalls: tuple[int, ...], total: float) -> None:
    times = [round(n * every_s, 1) for n in range(1, 150)]
    served = [at for at in [0.01, *times] if not any(begin < at < begin + 2 for begin in stalls)]
    assert waits(indexed(acks(*served), fault(2.5), END)) == ([], {"write_wait.w": pytest.approx(total)})


def test_a_wait_that_never_ends_makes_the_sum_infinite() -> None:
    assert waits(indexed(acks(1, 2), fault(2.5), END))[1] == {"write_wait.w": math.inf}


def test_without_a_fault_the_longest_gap_counts() -> None:
    found, figures = gaps(indexed(acks(1, 2, 6, 7), END, bounds={"write_gap": 3}), "write_gap")
    assert figures == {"write_gap.w": 4}
    assert found[0].examples == ("w: 4.000 s from +2.000 s on, at most 3 s are allowed",)


def test_an_answer_that_is_no_acknowledgement_does_not_shorten_the_gap() -> None:
    history = indexed(acks(1, 5), op("x", 2, "unknown"), op("y", 3, "fail"), fault(1.5), END)
    assert gaps(history, "write_gap")[1]["write_gap.w"] == 4


def test_a_gap_that_lasts_until_the_clients_stop_counts_too() -> None:
    history = indexed(acks(1, 2), op("x", 9, "fail"), fault(1.5), END)
    assert gaps(history, "write_gap")[1]["write_gap.w"] == 7


def test_a_client_that_is_not_served_after_the_heal_has_infinite_downtime() -> None:
    history = indexed(acks(1, 2.1), op("x", 9, "fail", sent=8), fault(2, healed=7), END)
    found, figures = gaps(history, "write_gap")
    assert figures["write_gap.w"] == math.inf
    assert found[0].examples == ("w: nothing was acknowledged any more after +0.100 s",)


@pytest.mark.parametrize(
    ("late", "newest", "gap"), [("ok", "fail", math.inf), ("ok", "ok", 3), ("unknown", "ok", 3)]
)
def test_a_late_reply_neither_ends_an_outage_nor_makes_one(late, newest, gap):
    events = acks(1, 2), op("x", 13, late, sent=3), op("y", 5, newest, sent=4.5), fault(2, healed=4)
    assert gaps(indexed(*events, END), "write_gap")[1]["write_gap.w"] == gap


def test_downtime_ends_with_the_last_attempt_if_none_follows_the_heal() -> None:
    history = indexed(acks(1, 3), op("x", 6.5, "fail", sent=6), fault(2, healed=7), END)
    assert gaps(history, "write_gap")[1]["write_gap.w"] == 3.5


@pytest.mark.parametrize(
    ("events", "judged"),
    [
        ([*fault(2, healed=3), END], True),
        ([*fault(2), END], True),  # a fault without a heal event ends by itself
        ([*fault(2, healed=3), *fault(4, on="b"), END], False),
        (
            [*(replace(mark, name="archive-stopped") for mark in fault(2, healed=3)), *fault(4, on="b"), END],
            True,
        ),
        ([*fault(2, healed=3), *fault(20, on="b"), END], True),  # the second fault comes later
        ([*fault(0.5, healed=0.6), *fault(2, on="b"), END], False),  # not seen healthy in between
        ([*fault(0.5, healed=0.6), well(0.9), *fault(2, on="b"), END], True),
        (
            [*fault(0.5, healed=1.8), well(0.9), *fault(2, on="b"), END],
            False,
        ),  # the cluster was seen healthy only before the first fault was healed
    ],
)
def test_downtime_is_bounded_only_if_faults_do_not_overlap(events: list[Event], judged: bool) -> None:
    found, _ = gaps(
        indexed(acks(1, 9, 10, 30), events, bounds={"write_gap": 7, "write_gap.w": 21}), "write_gap"
    )
    assert not found
    found, _ = gaps(indexed(acks(1, 9, 10, 11, 12, 21), events, bounds={"write_gap": 7}), "write_gap")
    assert sum("8.000 s from" in example for one in found for example in one.examples) == judged


def test_a_workload_may_have_a_bound_of_its_own() -> None:
    other = [op(f"x{at}", at, workload="x") for at in (1.0, 9.0)]
    found, _ = gaps(
        indexed(acks(1, 9), other, fault(2), END, bounds={"write_gap": 10, "write_gap.x": 5}), "write_gap"
    )
    assert [example[:2] for example in found[0].examples] == ["x:"]


def test_a_workload_pinned_to_one_instance_has_no_downtime_bound() -> None:
    probe = [op(f"p{at}", at, workload="probe@a") for at in (1.0, 90.0)]
    assert gaps(indexed(probe, fault(2), END, bounds={"write_gap": 10}), "write_gap") == ([], {})


@pytest.mark.parametrize(
    ("marks", "looks", "took"),
    [
        (fault(2, healed=5), [Health(6, ("x",)), well(8), well(9)], 3),
        (fault(2), [well(8)], 6),  # without a heal event, the time counts from the injection
        (fault(2, healed=5), [well(6), Health(7, ("x",)), well(9)], 4),  # only lasting health counts
        (fault(2, healed=5), [well(6), Health(7, ("x",))], math.inf),
        (fault(2, healed=5), [well(4)], 0),
    ],
)
def test_redundancy_counts_until_the_platform_stays_healthy(
    marks: list[Event], looks: list[Event], took: float
) -> None:
    found, figures = redundancy(indexed(marks, looks, bounds={"redundancy": 3.5}))
    assert figures == {"redundancy": took}
    assert bool(found) == (3.5 < took < math.inf)  # the checker `health` reports an infinite time


SAID = '{"stood": 0.5, "won": 0.25, "promoted": 0.125, "led": 0.125, "confirmed": 1.0, "total": 2.0}'
LED = Decision("b", 12.5, f"ha.phases: phases of 7, seconds: {SAID}")
STEPS = {"noticed": 0.5, "stood": 1, "won": 1.25, "promoted": 1.375, "led": 1.5, "confirmed": 2.5}


def sees(pod: str, at: float, primary: str) -> PoolView:
    return PoolView(pod, at, {"a": "up", "b": "up"}, {primary: "primary"})


def figures(*events: object) -> dict[str, float]:
    return phases(indexed(*events))[1]  # type: ignore[arg-type]


def test_each_step_is_timed_from_the_fault() -> None:
    assert figures(fault(10), LED) == {f"until.{step}": at for step, at in STEPS.items()}


def test_a_switchover_has_no_detection_phase() -> None:
    line = Decision("b", 9, 'ha.phases: phases of 7, seconds: {"won": 1, "promoted": 2, "total": 3}')
    assert steps_of(line) == {"stood": 6, "won": 7, "promoted": 9}


def test_the_last_reachable_pooler_counts() -> None:
    views = [sees("p", 11, "a"), sees("p", 12, "b"), sees("q", 13, "b"), sees("p", 14, "b")]
    assert figures(fault(10), LED, views)["until.pools"] == 3
    assert figures(fault(10, healed=12.5), LED, views)["until.pools"] == 2


def test_the_first_acknowledgement_of_the_new_primary_counts() -> None:
    acks = [
        op("x", 11, workload="direct"),
        op("y", 12, "fail", workload="direct"),
        op("z", 13, workload="direct"),
    ]
    assert figures(fault(10), LED, acks)["until.direct"] == 3


@pytest.mark.parametrize("events", [[LED], [fault(10)], [fault(13), LED], [fault(10), fault(11), LED]])
def test_phases_are_measured_only_for_a_single_fault(events: list[object]) -> None:
    assert figures(*events) == {}


def test_of_two_election_winners_the_last_one_is_timed() -> None:
    again = Decision("c", 15.5, LED.text)
    assert figures(fault(10), LED, again)["until.confirmed"] == 5.5


@pytest.mark.parametrize("took", ['"confirmed": 1, "total": 1', '"led": 1, "confirmed": 1, "total": 2'])
def test_a_primary_that_restarts_in_place_has_no_phases(took: str) -> None:
    in_place = Decision("a", 11, f"ha.phases: phases of 6, seconds: {{{took}}}")
    assert figures(fault(10), in_place) == {}
    assert figures(fault(10), LED, in_place) == figures(fault(10), LED)
