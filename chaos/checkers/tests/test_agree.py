from functools import cache
from random import Random

import pytest
from hypothesis import given

from chaos.checkers.tests.arbitrary import SIZES, arbitrary, histories
from chaos.checkers.tests.compare import FAST, SLOW, fast, obvious
from chaos.checkers.tests.reference import Events
from kube_flask.chaos.checkers.judge import CHECKERS

SEEDS = 140
"""The number of random histories. This many were enough to detect every bug deliberately put into a checker."""


@cache
def made(seed: int) -> Events:
    return arbitrary(Random(seed), SIZES)


def test_every_checker_has_a_reference_implementation() -> None:
    assert tuple(FAST) == tuple(SLOW) == CHECKERS


@pytest.mark.parametrize("checker", CHECKERS)
def test_a_checker_agrees_with_its_reference_on_seeded_histories(checker: str) -> None:
    for seed in range(SEEDS):
        assert fast(checker, made(seed)) == obvious(checker, made(seed)), seed


@given(histories())
def test_the_checkers_agree_with_their_references_on_generated_histories(events: Events) -> None:
    assert {name: fast(name, events) for name in CHECKERS} == {
        name: obvious(name, events) for name in CHECKERS
    }
