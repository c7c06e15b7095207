"""When a primary counts as isolated. ha/decider/tests/test_primary.py tests when that stops it."""

from __future__ import annotations

import pytest

from ha.failover.fencing import is_isolated
from ha.quorum.record import Quorum

THREE, FIVE = Quorum(0, 3, 1), Quorum(0, 5, 2)


@pytest.mark.parametrize(
    ("quorum", "confirming", "heard", "isolated"),
    [
        pytest.param(THREE, 0, 0, True, id="cut off"),
        pytest.param(THREE, 1, 0, False, id="a standby acknowledges although its agent is unreachable"),
        pytest.param(THREE, 0, 1, False, id="both standbys restart, one agent answers"),
        pytest.param(FIVE, 1, 1, True, id="cut off with one of four"),
        pytest.param(FIVE, 0, 2, False, id="a majority of agents answers"),
        pytest.param(FIVE, 2, 0, False, id="two standbys acknowledge"),
    ],
)
def test_when_a_primary_counts_as_isolated(
    quorum: Quorum, confirming: int, heard: int, isolated: bool
) -> None:
    assert is_isolated(quorum, confirming, heard) is isolated
