"""Which instances count as down, and how they are written to the pod's annotation."""

from __future__ import annotations

import time
from collections.abc import Callable

import pytest

from ha.net.kubernetes import ApiError, KubernetesApi
from ha.pods.absent_instances import AWAY, RETRY_S, SETTLED_S, AbsenceAnnotation, absent_names
from ha.postgres.monitoring.status import Answers, NodeStatus
from ha.quorum.record import Epoch

LEADS = NodeStatus("postgres-0", "primary", primary_in_epoch=Epoch(3))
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
def test_an_instance_that_is_neither_primary_nor_streaming_is_listed(answers: Answers, names: str) -> None:
    assert absent_names(answers) == names


class Written(KubernetesApi):
    """A fake API server that records annotations or rejects them."""

    def __init__(self) -> None:
        self.all: list[tuple[str, dict[str, str]]] = []
        self.refuses = False

    def patch_pod_status(self, name, patch) -> None:
        if self.refuses:
            raise ApiError("no", answered=True)
        self.all.append((name, patch["metadata"]["annotations"]))


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Callable[[float], None]:
    """Return a function that advances the monotonic clock."""
    now = [1000.0]
    monkeypatch.setattr(time, "monotonic", lambda: now[0])

    def go_on(seconds: float) -> None:
        now[0] += seconds

    return go_on


def watch(presence: AbsenceAnnotation, absent: str, seconds: float, clock: Callable[[float], None]) -> None:
    for _ in range(int(seconds)):
        presence.update(absent)
        clock(1.0)


def test_each_change_is_written_once_and_the_first_state_always(clock: Callable[[float], None]) -> None:
    pods = Written()
    presence = AbsenceAnnotation("postgres-2", pods)
    presence.update("")
    presence.update("")
    # The annotation waits until a failover would be over, because a failover needs the CPU.
    watch(presence, "postgres-1", SETTLED_S, clock)
    assert pods.all == [("postgres-2", {AWAY: ""})]
    watch(presence, "postgres-1", 3, clock)
    assert pods.all == [("postgres-2", {AWAY: ""}), ("postgres-2", {AWAY: "postgres-1"})]


def test_a_rejected_annotation_is_retried(clock: Callable[[float], None]) -> None:
    pods = Written()
    presence = AbsenceAnnotation("postgres-2", pods)
    watch(presence, "postgres-0", SETTLED_S, clock)
    pods.refuses = True
    presence.update("postgres-0")
    pods.refuses = False
    watch(presence, "postgres-0", RETRY_S, clock)
    assert pods.all == []
    presence.update("postgres-0")
    assert pods.all == [("postgres-2", {AWAY: "postgres-0"})]


def test_an_annotation_that_cannot_be_cleared_is_known(clock: Callable[[float], None]) -> None:
    pods = Written()
    presence = AbsenceAnnotation("postgres-2", pods)
    pods.refuses = True
    presence.update("")
    assert not presence.is_stuck, "without the Role there is no annotation"
    pods.refuses = False
    watch(presence, "postgres-0", RETRY_S + 60, clock)
    assert (presence.down, presence.is_stuck) == (("postgres-0", 60), False)
    pods.refuses = True
    presence.update("")
    assert (presence.may_hold, presence.is_stuck) == (True, True)
    pods.refuses = False
    watch(presence, "", RETRY_S + 1, clock)
    assert (presence.may_hold, presence.is_stuck, presence.down) == (False, False, ("", 0))


def test_an_annotation_is_cleared_if_its_request_timed_out_but_was_carried_out(
    clock: Callable[[float], None],
) -> None:
    class Slow(Written):
        def patch_pod_status(self, name, patch) -> None:
            super().patch_pod_status(name, patch)
            if patch["metadata"]["annotations"][AWAY]:
                raise ApiError("timed out")

    pods = Slow()
    presence = AbsenceAnnotation("postgres-2", pods)
    presence.update("")
    watch(presence, "postgres-0", SETTLED_S + 1, clock)
    watch(presence, "", RETRY_S + 1, clock)
    assert [written[AWAY] for _, written in pods.all] == ["", "postgres-0", ""]


def test_the_annotation_is_written_through_the_status_subresource(monkeypatch: pytest.MonkeyPatch) -> None:
    asked: list[tuple[object, ...]] = []
    monkeypatch.setattr(KubernetesApi, "_call", lambda self, *words: asked.append(words))
    AbsenceAnnotation("postgres-2", KubernetesApi()).update("")
    assert asked[0] == ("PATCH", "pods/postgres-2/status", {"metadata": {"annotations": {AWAY: ""}}})
