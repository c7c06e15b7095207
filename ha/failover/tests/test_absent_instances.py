"""For whom an instance has to stay, and how that gets to its pod."""

from __future__ import annotations

import time
from collections.abc import Callable

import pytest

from ha.failover.absent_instances import AGAIN_S, AWAY, SETTLED_S, Pods, Presence, away
from ha.net.kubernetes import ApiError
from ha.postgres.status import Answers, NodeStatus
from ha.quorum.record import Epoch

LEADS = NodeStatus("postgres-0", "primary", leads=Epoch(3))
STREAMS = NodeStatus("postgres-1", "standby", streaming=True)
CLONES = NodeStatus("postgres-1", "empty")
LOST = NodeStatus("postgres-1", "standby")
DEPOSED = NodeStatus("postgres-0", "primary")


@pytest.mark.parametrize(
    ("answers", "names"),
    [
        ({"postgres-0": LEADS, "postgres-1": STREAMS}, ""),
        ({"postgres-0": LEADS, "postgres-1": None}, "postgres-1"),
        ({"postgres-0": LEADS, "postgres-1": CLONES}, "postgres-1"),
        ({"postgres-0": LEADS, "postgres-1": LOST}, "postgres-1"),
        ({"postgres-1": STREAMS, "postgres-0": DEPOSED}, "postgres-0"),
        ({"postgres-1": None, "postgres-0": None}, "postgres-0, postgres-1"),
    ],
)
def test_who_neither_leads_nor_streams_is_away(answers: Answers, names: str) -> None:
    assert away(answers) == names


class Written(Pods):
    """Takes what is written, or refuses it."""

    def __init__(self) -> None:
        self.all: list[tuple[str, dict[str, str]]] = []
        self.refuses = False

    def annotate(self, name: str, annotations: dict[str, str]) -> None:
        if self.refuses:
            raise ApiError("no", answered=True)
        self.all.append((name, annotations))


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Callable[[float], None]:
    """Lets seconds pass, in each of which it looks."""
    now = [1000.0]
    monkeypatch.setattr(time, "monotonic", lambda: now[0])

    def go_on(seconds: float) -> None:
        now[0] += seconds

    return go_on


def watch(presence: Presence, seconds: float, clock: Callable[[float], None]) -> None:
    for _ in range(int(seconds)):
        presence.note()
        clock(1.0)


def test_each_change_is_written_once_and_the_first_state_always(clock: Callable[[float], None]) -> None:
    answers: dict[str, NodeStatus | None] = {"postgres-0": LEADS, "postgres-1": STREAMS}
    pods = Written()
    presence = Presence("postgres-2", lambda: answers, pods)
    assert [presence.note(), presence.note()] == [None, None]
    answers["postgres-1"] = None
    # A failover is over by then, and needs all cores.
    watch(presence, SETTLED_S, clock)
    assert pods.all == [("postgres-2", {AWAY: ""})]
    watch(presence, 3, clock)
    assert pods.all == [("postgres-2", {AWAY: ""}), ("postgres-2", {AWAY: "postgres-1"})]


def test_what_was_refused_is_written_later(clock: Callable[[float], None]) -> None:
    pods = Written()
    presence = Presence("postgres-2", lambda: {"postgres-0": None}, pods)
    watch(presence, SETTLED_S, clock)
    pods.refuses = True
    assert presence.note() == AGAIN_S
    pods.refuses = False
    presence.note()
    assert pods.all == [("postgres-2", {AWAY: "postgres-0"})]


def test_it_is_written_where_the_pods_template_cannot_be_changed(monkeypatch: pytest.MonkeyPatch) -> None:
    asked: list[tuple[object, ...]] = []
    monkeypatch.setattr(Pods, "_call", lambda self, *words: asked.append(words))
    Pods().annotate("postgres-2", {AWAY: ""})
    assert asked == [("PATCH", "pods/postgres-2/status", {"metadata": {"annotations": {AWAY: ""}}})]
