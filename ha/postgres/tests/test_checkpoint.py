"""When the checkpoint before a planned shutdown is repeated."""

import pytest

from ha.postgres.checkpoint import is_worth_repeating


@pytest.mark.parametrize(
    ("durations", "repeats"),
    [
        pytest.param([0.2], False, id="little was dirty"),
        pytest.param([80], True, id="clients wrote meanwhile"),
        pytest.param([80, 8], True, id="the disk gains on the clients"),
        pytest.param([80, 8, 0.8], False, id="little is left"),
        pytest.param([80, 60], False, id="the clients write as fast as the disk"),
        pytest.param([80, 8, 7], False, id="no further gain"),
    ],
)
def test_a_checkpoint_is_repeated_while_that_shortens_the_next(durations, repeats):
    assert is_worth_repeating(durations) is repeats
