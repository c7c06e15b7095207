import json
from collections.abc import Callable
from dataclasses import replace
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from chaos.checkers.tests.plants import PLANTS, Plant, bound, of
from chaos.checkers.tests.system import good
from kube_flask.chaos.checkers.gaps import LATE_S
from kube_flask.chaos.checkers.judge import CHECKERS, Verdict, judge
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.events import (
    Budget,
    Event,
    FaultMark,
    Health,
    Machine,
    Operation,
    Present,
    Read,
    Run,
    Sample,
)

RANDOMS = st.integers(0, 10_000).map(Random)
FEW = max(1, settings().max_examples // 3)
"""The number of random histories that are tested with each deliberately inserted violation."""


@given(RANDOMS, st.integers(0, 3))
def test_a_history_without_violations_passes(rng: Random, failovers: int) -> None:
    verdict = judge(good(rng, failovers))
    assert verdict.invalid_because == ()
    assert verdict.findings == ()
    assert verdict.passed
    assert verdict.figures["lateness_p99"] <= 0.011


@pytest.mark.parametrize("plant", PLANTS, ids=lambda plant: plant.__name__)
@settings(max_examples=FEW)
@given(RANDOMS, st.integers(1, 3))
def test_a_violation_is_reported_by_exactly_the_expected_checkers(
    plant: Plant, rng: Random, failovers: int
) -> None:
    events = good(rng, failovers)
    plant(rng, events)
    verdict = judge(events)
    assert verdict.invalid_because == ()
    assert {found.checker for found in verdict.findings} == PLANTS[plant]


def test_every_checker_has_a_planted_violation() -> None:
    assert set().union(*PLANTS.values()) == set(CHECKERS)


@given(RANDOMS)
def test_a_verdict_is_valid_json(rng: Random) -> None:
    events = good(rng, 1)
    next(plant for plant in PLANTS if "never_served" in plant.__name__)(rng, events)
    verdict = judge(events)
    said = json.loads(json.dumps(verdict.to_json(), allow_nan=False))
    assert verdict.figures["write_gap.pgpool"] == float("inf")
    assert said["figures"]["write_gap.pgpool"] is None
    assert said["findings"][0]["checker"] == "write-gap"


Events = list[Event]


def without(*kinds: type[Event]) -> Callable[[Events], Events]:
    return lambda events: [event for event in events if not isinstance(event, kinds)]


def changed(kind: type[Event], **fields: object) -> Callable[[Events], Events]:
    return lambda events: [replace(e, **fields) if isinstance(e, kind) else e for e in events]  # type: ignore[arg-type]


def late(events: Events) -> Events:
    return [
        replace(e, intended=e.intended - LATE_S) if isinstance(e, Operation | Read) else e for e in events
    ]


def served_only_after_the_fault(events: Events) -> Events:
    inject = of(events, FaultMark)[0].at
    early = [e for e in of(events, Operation) if e.workload == "todos" and e.completed <= inject]
    return [replace(e, outcome="unknown") if isinstance(e, Operation) and e in early else e for e in events]


def bounded(**bounds: float) -> Callable[[Events], Events]:
    def change(events: Events) -> Events:
        bound(events, **bounds)
        return events

    return change


def one_part_lost(events: Events) -> Events:
    last = [part for part in of(events, Present) if part.last][-1]
    return [event for event in events if event is not last]


@pytest.mark.parametrize(
    ("change", "why"),
    [
        (without(Run), "The history has no run event"),
        (lambda events: [*events, of(events, Run)[0]], "The history has 2 runs"),
        (changed(Run, members=()), "The run lists no instances"),
        (lambda events: [*events, of(events, Operation)[0]], "was written by two operations"),
        (without(Present), "The table ledger on postgres-0 was not read back completely"),
        (one_part_lost, "The table todos on postgres-2 was not read back completely"),
        (changed(Present, at=101.0), "was read back while clients still wrote"),
        (lambda events: events[: len(events) // 2], "was not read back completely"),
        (without(Operation), "No client wrote anything"),
        (changed(Read, outcome="fail"), "Nothing of pgpool-read was acknowledged at all"),
        (served_only_after_the_fault, "Nothing of todos was acknowledged before the fault"),
        (without(Read), "The experiment bounds read_gap, but no client read anything"),
        (
            bounded(**{"write_gap.direct": 5}),
            "The experiment bounds write_gap of direct, but that workload did not run",
        ),
        (
            bounded(**{"write_gap.pgpool-read": 5}),
            "The experiment bounds write_gap of pgpool-read, but that workload did not run",
        ),
        (without(Sample), "No instance was seen as primary"),
        (without(Budget), "The disruption budget was never sampled"),
        (without(Health), "health was not checked"),
        (changed(Health, at=101.0), "health was not checked"),
        (late, "The generator was late: 1 of 100 attempts began 0.060 s or more"),
        (changed(Machine, restored=True), "The virtual machine was moved or restored from a snapshot"),
    ],
)
def test_a_run_with_missing_observations_is_invalid(change: Callable[[Events], Events], why: str) -> None:
    verdict: Verdict = judge(change(good(Random(1), 1)))
    assert not verdict.valid
    assert not verdict.passed
    assert why in " ".join(verdict.invalid_because)


def test_an_instance_that_never_recovers_fails_the_run_instead_of_invalidating_it() -> None:
    events = without(Present)(good(Random(1), 1))
    last = max(mark.at for mark in of(events, FaultMark))
    early, late = (Health(last + s, ("Nobody is primary.",)) for s in (1, DEADLINES.healthy))
    assert not judge([*events, early]).valid
    verdict = judge([*events, early, late])
    assert verdict.valid
    assert {found.checker for found in verdict.findings} == {"health"}


def test_an_empty_history_is_invalid() -> None:
    assert judge([]).invalid_because[0].startswith("The history has no run event")
    assert judge([]).to_json()["run"]["experiment"] == "unknown"
