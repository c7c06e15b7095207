"""The e2e suite runs every experiment exactly once: a few by default, and the others with `-m full`."""

import re

import pytest

from chaos.experiment import names
from cluster.tests.collecting import collected
from e2e.test_experiments import ELSEWHERE, IN_CI, NO_FAILOVER

PLAYED = re.compile(r"e2e/test_experiments\.py::\w+\[(.+)\]")


def played(lines: list[str]) -> list[str]:
    return sorted(found[1] for found in map(PLAYED.fullmatch, lines) if found)


@pytest.mark.parametrize("chosen", [IN_CI, ELSEWHERE, NO_FAILOVER])
def test_e2e_selections_name_existing_experiments(chosen: set[str]) -> None:
    assert chosen - set(names()) == set()


def test_default_e2e_run_has_only_the_ci_experiments() -> None:
    lines = collected()
    assert played(lines) == sorted(IN_CI)
    assert any("test_routing.py" in line for line in lines)
    assert not any("test_cold_start.py" in line for line in lines)


def test_full_e2e_run_has_each_other_experiment_once() -> None:
    lines = collected("-m", "full")
    assert played(lines) == sorted(set(names()) - IN_CI - ELSEWHERE)
    assert any("test_cold_start.py" in line for line in lines)
