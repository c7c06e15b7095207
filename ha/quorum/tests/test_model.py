"""The real rules hold in every reachable state of small clusters, and each weakened rule has a counterexample."""

from __future__ import annotations

from dataclasses import replace

import pytest

from ha.quorum import follow_or_elect
from ha.quorum.follow_or_elect import NextAction, Release, StartElection, Stay, StepDown
from ha.quorum.model import healed
from ha.quorum.model.configs import UNIT, WEAK, same_bounds
from ha.quorum.model.explore import explore, show
from ha.quorum.model.healed import stuck
from ha.quorum.model.resize_configs import WEAK_LIVENESS
from ha.quorum.model.rules import REAL, Rules
from ha.quorum.model.state import Budget, Config
from ha.quorum.model.system import System
from ha.quorum.record import Memory, Quorum
from ha.quorum.vote import Facts, Peer

HEAL_EVERY = 97
MOST = 250
"""The limit on states in partial explorations. `python -m ha.quorum.model --deep` explores them all."""


@pytest.mark.parametrize("config", UNIT, ids=lambda config: config.name)
def test_no_acknowledged_write_is_lost_in_any_reachable_state_and_a_primary_can_always_return(
    config: Config,
) -> None:
    system = System(config)
    result = explore(system, every=HEAL_EVERY)
    assert result.complete, show(result)
    assert [why for state in result.sample for _, why in stuck(system, state) if why] == []


@pytest.mark.full
@pytest.mark.parametrize("config", WEAK.values(), ids=lambda config: config.name)
def test_each_weakened_rule_has_a_counterexample(config: Config) -> None:
    result = explore(System(config))
    assert result.why
    assert result.trace[-1][1].shared.acked


@pytest.mark.parametrize("config", WEAK_LIVENESS.values(), ids=lambda config: config.name)
def test_a_weakened_rule_blocks_elections_where_the_real_rule_does_not(config: Config) -> None:
    assert "get no primary" in str(explore(System(config), check_liveness=True).why)
    real = explore(System(replace(config, rules=REAL)), check_liveness=True)
    assert real.complete, show(real)


@pytest.mark.full
def test_the_real_rules_pass_the_first_states_of_the_weakened_configurations() -> None:
    for config in same_bounds():
        assert explore(System(config), most=MOST).why is None


def _unless(kind: type[NextAction]) -> Rules:
    def decide(
        quorum: Quorum, memory: Memory, facts: Facts, peers: list[Peer], *, election_due: bool
    ) -> NextAction:
        chosen = follow_or_elect.next_action(quorum, memory, facts, peers, election_due=election_due)
        return Stay("weakened") if isinstance(chosen, kind) else chosen

    return Rules(decide=decide)


@pytest.mark.parametrize("kind", [StartElection, Release, StepDown], ids=lambda kind: kind.__name__)
def test_each_kind_of_action_is_needed_for_recovery(kind: type[NextAction]) -> None:
    system = System(Config("weakened", 3, 1, Budget(elections=2), (0, 1, 2), rules=_unless(kind)))
    result = explore(system, most=MOST, every=1)
    assert any(why for state in result.sample for _, why in stuck(system, state))


def test_unlock_is_needed_when_one_instance_is_mute_and_another_is_gone(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(
        healed, "may_unlock", lambda *_: "2 of 3 instances can vote: they elect by themselves"
    )
    system = System(UNIT[0])
    state = system.start()
    # If the primary survives, it resumes. The mute instance, which cannot report its WAL position, is then cloned from
    # the primary.
    assert {way for way, why in stuck(system, state) if why} == {
        "instance 0 is mute, and 1 is gone",
        "instance 2 is mute, and 0 is gone",
    }
