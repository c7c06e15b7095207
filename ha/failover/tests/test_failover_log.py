from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from ha.base.settings import Member, Secrets, Settings
from ha.failover.failover_log import MAX_ENTRIES, Failover, Failovers, merged
from ha.failover.phases import Phases
from ha.net.http import Answer, Route
from ha.quorum.record import Epoch
from ha.tests.local_http import serving

TOOK = {"won": 0.25, "total": 0.25}


def failover(epoch: int, leader: str = "postgres-2") -> Failover:
    return Failover(epoch, leader, 1000.0 + epoch, TOOK)


@pytest.mark.parametrize(
    ("known", "reported", "epochs"),
    [
        ([], [], []),
        ([4], [], [4]),
        ([4], [7, 4], [7, 4]),
        ([9, 4], [7], [9, 7, 4]),
        (range(8), range(8, 15), range(14, 14 - MAX_ENTRIES, -1)),
    ],
)
def test_the_latest_failovers_are_kept_newest_first(known: Any, reported: Any, epochs: Any) -> None:
    assert [one.epoch for one in merged(map(failover, known), map(failover, reported))] == list(epochs)


def test_a_known_failover_is_not_overwritten_by_a_reported_one() -> None:
    assert merged([failover(4)], [failover(4, "postgres-0")]) == (failover(4),)


@pytest.mark.parametrize(
    "raw",
    [
        None,
        {},
        {"epoch": 1, "leader": "a", "at": 1, "seconds": []},
        {"epoch": 1, "leader": "a", "at": float("inf"), "seconds": {}},
        {"epoch": "x", "leader": "a", "at": 1, "seconds": {}},
        {"epoch": 1, "leader": "a", "at": 1, "seconds": {"won": float("nan")}},
    ],
)
def test_a_malformed_failover_is_rejected(raw: Any) -> None:
    with pytest.raises(ValueError, match="not a failover"):
        Failover.from_json(raw)


def test_peers_still_know_a_failover_after_its_winner_is_gone(settings: Settings) -> None:
    winner, other = Failovers(settings), Failovers(settings)
    phases = Phases(winner.won)
    for phase in ("stood", "won", "promoted", "led"):
        phases.stamp(phase)
    phases.complete(Epoch(4))
    requested: list[str] = []

    def respond(_: Any) -> Answer:
        requested.append("failovers")
        return Answer(200, {"failovers": [one.to_json() for one in winner.known]})

    with serving([Route("GET", "/failovers", respond, "t")]) as port:
        # Two peers share one address, so the second response is a duplicate and must change nothing.
        members = (Member("127.0.0.1"), settings.self_member, Member("127.0.0.1"))
        other._settings = replace(settings, members=members, agent_port=port, secrets=Secrets(read_token="t"))
        other.fetch(members[::2])
    other._pollers[members[0]].close()
    other.fetch(members[::2])
    assert requested == ["failovers"] * 2
    assert other.known == winner.known
    assert (other.known[0].epoch, other.known[0].leader) == (4, "postgres-1")


def test_a_peer_that_answers_with_an_error_is_ignored(settings: Settings) -> None:
    with serving([]) as port:
        fetching = Failovers(replace(settings, members=(Member("127.0.0.1"),), agent_port=port))
        fetching.fetch([Member("127.0.0.1")])
    assert fetching.known == ()
