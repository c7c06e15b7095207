"""What pgbench prints becomes a figure, or an error that says what it printed."""

import pytest

from e2e.support.pgbench import command, rate, share

PRINTED = """transaction type: <builtin: select only>
number of transactions actually processed: 37466
number of failed transactions: {failed} (0.000%)
latency average = 0.534 ms
initial connection time = 13.093 ms
tps = 7493.618128 (without initial connection time)
"""
RECONNECTING = "average connection time = 7.1 ms\ntps = 113.832357 (including reconnection times)\n"


@pytest.mark.parametrize(
    ("output", "figure"), [(PRINTED.format(failed=0), 7493.618128), (RECONNECTING, 113.832357)]
)
def test_the_rate_is_read(output: str, figure: float) -> None:
    assert rate(output) == figure


@pytest.mark.parametrize("output", [PRINTED.format(failed=3), "", "pgbench: error: connection refused"])
def test_no_rate_without_work(output: str) -> None:
    with pytest.raises(ValueError, match="pgbench did not do its work"):
        rate(output)


def test_runs_are_compared_in_pairs() -> None:
    # Each beside its neighbour in time: the medians alone would say 0.8.
    assert share([90.0, 40.0, 30.0], [100.0, 50.0, 30.0]) == 0.9


def test_a_login_for_each_transaction() -> None:
    assert command("reconnect", "pgpool", 4, 10) == [
        "pgbench",
        "--no-vacuum",
        "--client=4",
        "--time=10",
        "--builtin=select-only",
        "--connect",
        "--host=pgpool",
        "--username=todo",
        "todo",
    ]
