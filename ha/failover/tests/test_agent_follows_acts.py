"""The agent stores each decision's vote record first, and then performs the decision's steps (`acts`) in order.

The model checker assumes this order.
"""

from __future__ import annotations

from typing import Any

import pytest

from ha.failover import election
from ha.failover.start_decision import Resume, decide_start
from ha.postgres.data_directory import LocalData
from ha.postgres.monitoring.status import NodeStatus
from ha.quorum.record import Epoch, Quorum, Record, Store
from ha.quorum.recovery import restart
from ha.quorum.vote import Act, Bound, Request
from ha.tests.stand_ins import World

PRIMARY = Record(promise=Epoch(1), floor=Epoch(1), leading=Epoch(1))
STANDBY = Record(promise=Epoch(5), floor=Epoch(5))
DEPOSED = Record(promise=Epoch(5), floor=Epoch(1), leading=Epoch(1))
ANSWER, REQUEST_VOTES = "answer the candidate", "request votes"


class Trace:
    """Collects the election's decisions and, in order, the records that the agent stores and the steps it takes."""

    def __init__(self, world: World, monkeypatch: pytest.MonkeyPatch) -> None:
        self.events: list[Record | Act | str] = []
        self.decisions: list[Bound] = []
        self._monkeypatch = monkeypatch
        self._spy(Store, "write", lambda args, _: self.events.append(args[1]))
        self._spy(world.control, "stop", lambda *_: self.events.append(Act.STOP_PRIMARY))
        self._spy(world.control, "detach", lambda *_: self.events.append(Act.DETACH))
        self._spy(world.others, "post", lambda *_: self.events.append(REQUEST_VOTES))
        self._spy(election, "answer", lambda *_: self.events.append(ANSWER))
        for name in ("consider", "start_election"):
            self._spy(election, name, lambda _, decision: self.decisions.append(decision))

    def _spy(self, owner: Any, name: str, note: Any) -> None:
        real = getattr(owner, name)

        def spy(*args: Any, **kwargs: Any) -> Any:
            result = real(*args, **kwargs)
            note(args, result)
            return result

        self._monkeypatch.setattr(owner, name, spy)


def prepare(world: World, record: Record) -> None:
    """Make the instance a standby or, with PRIMARY, a primary whose standbys have stopped acknowledging."""
    world.remember(record)
    if record is PRIMARY:
        world.control.run_as_primary()
        world.control.confirmed.standbys = 0
    world.observe(
        NodeStatus(
            "postgres-1", "primary" if record is PRIMARY else "standby", lsn=100, has_replayed_all_wal=True
        )
    )


@pytest.mark.parametrize(
    ("record", "acts"),
    [
        pytest.param(STANDBY, (Act.DETACH,), id="standby"),
        pytest.param(PRIMARY, (Act.STOP_PRIMARY, Act.DETACH), id="primary"),
    ],
)
def test_a_voter_stores_its_vote_and_performs_the_acts_before_it_answers(
    world: World, monkeypatch: pytest.MonkeyPatch, record: Record, acts: tuple[Act, ...]
) -> None:
    prepare(world, record)
    trace = Trace(world, monkeypatch)
    world.instance.vote_handler.vote(Request(Epoch(6)))
    decision = trace.decisions[-1]
    assert decision.acts == acts
    assert trace.events == [decision.record, *decision.acts, ANSWER]


def test_a_candidate_stores_its_epoch_and_performs_the_acts_before_it_requests_votes(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    prepare(world, STANDBY)
    world.others.reply = lambda *_: {"refused": "another instance is primary", "seen": 5, "taken": True}
    trace = Trace(world, monkeypatch)
    world.instance.campaign.run("the primary is down")
    [decision] = trace.decisions
    assert decision.acts == (Act.DETACH,)
    assert trace.events[: trace.events.index(REQUEST_VOTES)] == [decision.record, *decision.acts]


@pytest.mark.parametrize("record", [PRIMARY, STANDBY, DEPOSED], ids=["primary", "standby", "deposed"])
def test_a_restarted_instance_resumes_as_primary_only_if_the_acts_allow_it(record: Record) -> None:
    # The peers answer but cannot elect, so nothing else keeps the instance from resuming.
    peers = {name: NodeStatus(name, "stopped", vote_record=Record()) for name in ("postgres-0", "postgres-2")}
    decision = restart(record)
    assert isinstance(decision, Bound)
    start = decide_start(Quorum(1, 3, 1), record, LocalData(present=True), peers, waited_s=0)
    assert isinstance(start, Resume) == (Act.RESUME in decision.acts) == (record is PRIMARY)
