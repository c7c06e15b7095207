"""Tests that WAL segments are switched at the configured interval during writes, and rarely when idle."""

from __future__ import annotations

from itertools import pairwise

import pytest

from ha.postgres.wal.wal_switch import MAX_INTERVAL_S, Writes, is_only_heartbeat

HOUR_S = 3600


@pytest.mark.parametrize(
    ("before", "after", "beat", "expected"),
    [
        pytest.param("750:750:", "750:750:", 749, True, id="nothing"),
        pytest.param("750:750:", "751:751:", 750, True, id="the heartbeat"),
        pytest.param(
            "4294967299:4294967299:", "4294967300:4294967300:", 3, True, id="the heartbeat of a busy cluster"
        ),
        pytest.param("750:750:", "751:751:", 749, False, id="a commit"),
        pytest.param("750:750:", "752:752:", 750, False, id="a commit and the heartbeat"),
        pytest.param("750:750:", "750:752:750", 751, False, id="a transaction that has begun"),
        pytest.param("750:752:750", "752:752:", 751, False, id="a transaction that has committed"),
        pytest.param("750:752:750", "750:752:750", 751, True, id="a transaction that is still open"),
        pytest.param("", "750:750:", 749, False, id="the first poll"),
    ],
)
def test_only_the_heartbeat_does_not_count_as_a_client_write(
    before: str, after: str, beat: int, expected: bool
) -> None:
    assert is_only_heartbeat(before, after, beat) is expected


def switches(writes_until: int, *, at_most_s: int, until: int) -> list[int]:
    """Return the seconds at which segments are switched. A heartbeat is written every `at_most_s` seconds."""
    writes, done, number, beat = Writes(0, 0), list[int](), 100, 0
    for now in range(until):
        if now % at_most_s == 0:
            beat, number = number, number + 1
        number += now < writes_until
        writes.seen(f"{number}:{number}:", beat, str(len(done)), now)
        if writes.is_due(at_most_s, now):
            done.append(now)
    return done


@pytest.mark.parametrize("at_most_s", [10, 60])
def test_segments_are_switched_at_the_configured_interval_during_writes(at_most_s: int) -> None:
    done = switches(HOUR_S, at_most_s=at_most_s, until=HOUR_S)
    assert {later - one for one, later in pairwise(done)} <= {at_most_s, at_most_s + 1}


@pytest.mark.parametrize("at_most_s", [10, 60])
def test_an_idle_cluster_switches_segments_rarely(at_most_s: int) -> None:
    done = switches(100, at_most_s=at_most_s, until=24 * HOUR_S)
    assert any(100 <= at <= 100 + at_most_s for at in done), "the last write"
    assert any(200 <= at <= 300 for at in done), "a recovery target soon after it"
    assert max(later - one for one, later in pairwise(done)) <= MAX_INTERVAL_S + 1
    assert len(done) < 24 * 6 + 20
