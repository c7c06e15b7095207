"""Tests for measuring CPU load and waiting until it is low."""

from __future__ import annotations

from collections.abc import Callable
from itertools import accumulate

import pytest

from ha.postgres.limits.cpu_load import SAMPLE_EVERY_S, Cores, await_calm, busy_share, cores, is_calm

STAT = "cpu  100 5 50 700 45 0 20 80 40 0\ncpu0 50 2 25 350 22 0 10 40 20 0\nintr 1\n"


def watched(shares: list[float]) -> Callable[[], Cores]:
    """Return a fake reader of /proc/stat that yields these utilizations, 100 ticks apart."""
    idle = list(accumulate([0, *(round(100 * (1 - share)) for share in shares)]))
    samples = iter(Cores(idle=each, total=100 * n) for n, each in enumerate(idle))
    return lambda: next(samples)


def test_guest_time_is_not_counted_twice_and_iowait_is_idle() -> None:
    assert cores(STAT) == Cores(idle=745, total=1000)


@pytest.mark.parametrize("stat", ["", "cpu0 1 2 3 4 5 6 7 8\n", "cpu 1 2\n", "cpu a b c d e f g h\n"])
def test_an_unknown_format_of_proc_stat_is_rejected(stat: str) -> None:
    with pytest.raises(ValueError, match="/proc/stat"):
        cores(stat)


def test_utilization_is_the_non_idle_share_between_two_samples() -> None:
    assert busy_share(Cores(100, 1000), Cores(125, 1100)) == 0.75
    assert busy_share(Cores(100, 1000), Cores(100, 1000)) == 0


@pytest.mark.parametrize(
    ("shares", "calm"),
    [
        ([], False),
        ([0.1], False),
        ([0.9, 0.1, 0.2, 0.1, 0.2], False),
        ([0.9, 0.1, 0.2, 0.1, 0.2, 0.1], True),
        ([0.1, 0.2, 0.1, 0.2, 0.1, 0.9], False),
        ([0.9] * 12 + [0.5] * 11, False),
        ([0.9] * 12 + [0.5] * 12, True),
        ([0.9] * 12 + [0.5] * 6 + [0.9] * 3 + [0.5] * 14, False),
    ],
)
def test_load_must_be_low_for_five_samples_and_as_long_as_it_was_high(
    shares: list[float], calm: bool
) -> None:
    assert is_calm(shares) is calm


def test_the_load_spike_of_a_node_drain_is_waited_out() -> None:
    slept: list[float] = []
    seen = await_calm(watched([0.7, 0.99, 0.98, 0.6, 0.5, 0.6, 0.5, 0.4, 0.1]), sleep=slept.append)
    assert [round(each, 2) for each in seen] == [0.7, 0.99, 0.98, 0.6, 0.5, 0.6, 0.5, 0.4]
    assert slept == [SAMPLE_EVERY_S] * 8


def test_waiting_for_low_load_times_out() -> None:
    assert len(await_calm(watched([0.99] * 100), within_s=3, sleep=lambda _: None)) == 10


def test_the_wait_ends_when_it_is_no_longer_needed() -> None:
    needed = iter([True, True, False])
    assert len(await_calm(watched([0.99] * 100), sleep=lambda _: None, is_needed=lambda: next(needed))) == 2
