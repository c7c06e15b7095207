"""Schedules of faults: from a seed, and from a history."""

from __future__ import annotations

from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kube_flask.chaos.events import Event, FaultMark, Run, Sample
from kube_flask.chaos.experiment import FaultStep
from kube_flask.chaos.faults.kinds import KINDS
from kube_flask.chaos.faults.plan import (
    HOLD_S,
    ROLES,
    SPREAD_S,
    Plan,
    clash,
    plan_of,
    random_plan,
    single_plan,
)

SEEDS = st.integers(0, 2**32)


def test_rounds_of_a_seed_differ() -> None:
    assert len({random_plan(1, number) for number in range(50)}) > 45


def test_the_plan_of_a_known_seed_never_changes() -> None:
    assert random_plan(7, kinds=("pod-lost", "node-cut"), at_once=1) == (
        FaultStep(kind="pod-lost", on="primary"),
    )


@given(SEEDS, st.integers(0, 100), st.integers(1, 3))
def test_a_plan_is_reproducible_bounded_ordered_and_without_conflicts(seed, number, at_once):
    assert 1 <= len(random_plan(seed, at_once=at_once)) <= at_once
    plan = random_plan(seed, number)
    assert plan == random_plan(seed, number)
    assert all(
        s.hold_s == 0 if KINDS[s.kind].heals_itself else HOLD_S[0] <= s.hold_s <= HOLD_S[1] for s in plan
    )
    times = [step.after_s for step in plan]
    assert (times[0], times) == (0.0, sorted(times))
    assert times[-1] <= SPREAD_S
    assert not any(clash((a.kind, a.on), (b.kind, b.on)) for i, a in enumerate(plan) for b in plan[:i])


@given(SEEDS)
def test_a_plan_uses_only_the_chosen_kinds_and_matching_roles(seed: int) -> None:
    steps = random_plan(seed, kinds=("node-cut", "link-cut"))
    assert all(
        step.kind in ("node-cut", "link-cut") and step.on in ROLES[KINDS[step.kind].aims_at] for step in steps
    )


@given(SEEDS)
def test_the_api_server_is_stopped_last(seed: int) -> None:
    kinds = [
        step.kind for step in random_plan(seed, kinds=("api-server-stopped", "agent-paused", "dns-stopped"))
    ]
    assert kinds.count("api-server-stopped") == 0 or kinds[-1] == "api-server-stopped"


@given(SEEDS)
def test_single_fault_plans_use_every_kind_equally_often(seed: int) -> None:
    plans = [single_plan(seed, number) for number in range(1, 2 * len(KINDS) + 1)]
    assert {len(plan) for plan in plans} == {1}
    assert Counter(plan[0].kind for plan in plans) == dict.fromkeys(KINDS, 2)


def test_an_unknown_kind_is_refused() -> None:
    with pytest.raises(ValueError, match="There is no fault meteor; there are postmaster-killed, "):
        random_plan(1, kinds=("meteor",))


@pytest.mark.parametrize(
    ("one", "other", "clashing"),
    [
        (("node-killed", "primary"), ("postmaster-killed", "primary"), True),
        (("node-killed", "primary"), ("postmaster-killed", "standby"), False),
        (("node-paused", "standby"), ("link-cut", "primary<>standbys"), True),
        (("node-paused", "standby"), ("pgpool-killed", "pgpool-a"), True),
        (("node-drained", "primary"), ("node-cut", "standby"), True),
        (("node-cut", "primary"), ("agent-paused", "primary"), False),
        (("node-cut", "primary"), ("node-cut", "primary"), True),
        (("api-server-stopped", "cluster"), ("node-drained", "primary"), True),
        (("api-server-stopped", "cluster"), ("postgres-paused", "primary"), False),
    ],
)
def test_which_faults_conflict(one: tuple[str, str], other: tuple[str, str], clashing: bool) -> None:
    assert (clash(one, other), clash(other, one)) == (clashing, clashing)


def test_every_kind_has_a_summary_and_a_target_with_roles() -> None:
    assert all(kind.name == name and kind.summary and kind.aims_at in ROLES for name, kind in KINDS.items())


RUN = Run("r", "soak", "kind", ("postgres-0", "postgres-1", "postgres-2"), 1, "v", "2026-01-01T00:00:00", 0.0)


def history(plan: Plan, began: float) -> list[Event]:
    marks = [FaultMark(s.kind, "inject", began + s.after_s, s.on) for s in plan]
    marks += [FaultMark(s.kind, "heal", began + s.after_s + s.hold_s, s.on) for s in plan]
    return [RUN, *sorted(marks, key=lambda mark: mark.at)]


def sample(at: float, member: str) -> Sample:
    return Sample(member, at, 0.01, "primary")


@given(SEEDS, st.floats(0, 1e6))
def test_a_plan_can_be_recovered_from_its_history(seed: int, began: float) -> None:
    plan = random_plan(seed)
    assert plan_of(history(plan, began)) == plan


def test_instance_names_are_replaced_by_their_roles_at_injection_time() -> None:
    events: list[Event] = [
        RUN,
        sample(0.5, "postgres-0"),
        sample(1.0, "postgres-1"),
        FaultMark("postmaster-killed", "inject", 2.0, "postgres-1"),
        FaultMark("link-cut", "inject", 3.0, "postgres-1<>postgres-2"),
        sample(3.5, "postgres-2"),
        FaultMark("node-cut", "inject", 4.0, "worker2"),
        FaultMark("pgpool-killed", "inject", 5.0, "pgpool-6f5-x"),
        FaultMark("todo-pod-lost", "inject", 6.0, "todo-79-x"),
    ]
    replayed = [step.on for step in plan_of(events)]
    assert replayed == ["primary", "primary<>other-standby", "worker2", "pgpool-a", "cluster"]


def test_instance_names_are_kept_when_the_roles_are_unknown() -> None:
    mark = FaultMark("postmaster-killed", "inject", 2.0, "postgres-1")
    assert plan_of([RUN, mark])[0].on == "postgres-1"


def test_a_fault_that_was_never_healed_has_no_hold_time() -> None:
    assert plan_of([RUN, FaultMark("node-cut", "inject", 9.0, "w")]) == (FaultStep(kind="node-cut", on="w"),)


def test_a_history_without_faults_is_an_empty_plan() -> None:
    assert plan_of([RUN]) == plan_of([]) == ()
