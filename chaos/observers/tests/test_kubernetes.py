import threading
from pathlib import Path
from queue import SimpleQueue
from typing import cast

import pytest

from kube_flask.chaos.events import Budget, Decision, Eviction
from kube_flask.chaos.history import History, read
from kube_flask.chaos.kube import ALLOWED, Kube, KubeError, PodInfo
from kube_flask.chaos.observers import kubernetes
from kube_flask.chaos.observers.kubernetes import STAMPED, Budgets, Decisions, decision_in, order_of

LOG = [f"2099-01-01T00:00:0{second}Z 2099-01-01 00:00:00,0 INFO ha.vote won {second}" for second in range(5)]


class Cluster:
    """A fake cluster whose pod logs one more line per poll. The second poll fails, and the fourth sets `stop`."""

    def __init__(self, stop: threading.Event) -> None:
        self._stop, self._polls = stop, 0

    def pods(self) -> list[PodInfo]:
        here = ("ip", True, False, "container", "uid")
        return [
            PodInfo("postgres-0", "worker", *here, "postgres"),
            PodInfo("todo-1", "worker", *here, "todo"),
        ]

    def log(self, pod: str, last_s: float, most: int) -> list[str]:
        assert pod == "postgres-0"
        self._polls += 1
        if self._polls == 2:
            raise KubeError("silent")
        if self._polls == 4:
            self._stop.set()
        return LOG[max(0, self._polls - 3) : self._polls]


def test_every_decision_is_recorded_once_including_those_after_the_stop(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(kubernetes, "LOGS_S", 0.001)
    stop, path = threading.Event(), tmp_path / "history.jsonl"
    with History(path) as history:
        Decisions(cast(Kube, Cluster(stop))).observe(history, stop)
    recorded = [(event.source, event.text) for event in read(path) if isinstance(event, Decision)]
    assert recorded == [("postgres-0", f"ha.vote: won {second}") for second in range(5)]


@pytest.mark.parametrize(
    ("line", "decision"),
    [
        (
            "2026-11-24 03:26:40,499 INFO ha.server postgres started, pid 31",
            "ha.server: postgres started, pid 31",
        ),
        ("2026-11-24 03:26:40,499 ERROR ha.node boom", "ha.node ERROR: boom"),
        (
            '[2026-11-24 03:26:46] [NOTICE] new standby "postgres-1" (ID: 1001) has connected',
            'repmgrd NOTICE: new standby "postgres-1" (ID: 1001) has connected',
        ),
        (
            '[2026-11-24 03:28:42] [INFO] monitoring primary node "postgres-0" (ID: 1000) in normal state',
            None,
        ),
        ("[2026-11-24 03:28:42] [DETAIL] more of it", None),
        (
            "2026-11-24 03:26:42.450 GMT [27] LOG:  received promote request",
            "postgres: received promote request",
        ),
        (
            '2026-11-24 03:26:42.482 GMT [80] repmgr@[unknown] postgres-2 LOG:  standby "postgres-2" is now',
            None,
        ),
        (
            "2026-11-24 03:31:45.271: main pid 1: LOG:  failover: set new primary node: 1",
            "pgpool main: failover: set new primary node: 1",
        ),
        ("2026-11-24 03:31:45.271: todo-rw pid 88: LOG:  failover or failback event detected", None),
        ("\tFROM todos ", None),
        ("", None),
    ],
)
def test_only_decision_lines_are_recognised(line: str, decision: str | None) -> None:
    assert decision_in(line) == decision


def test_a_log_line_splits_into_timestamp_and_text() -> None:
    found = STAMPED.match("2026-11-24T03:26:39.5Z a b")
    assert found
    assert found.groups() == ("2026-11-24T03:26:39.5Z", "a b")


def test_timestamps_without_trailing_zeros_sort_chronologically() -> None:
    assert order_of("2026-11-24T03:26:39.5Z") < order_of("2026-11-24T03:26:39.500000001Z")
    assert order_of("2026-11-24T03:26:39Z") < order_of("2026-11-24T03:26:39.1Z")


def test_the_kubelets_own_errors_have_no_timestamp() -> None:
    assert not STAMPED.match("unable to retrieve container logs for containerd://c1")


class Guarded:
    """Two of three pods are Ready, and every eviction is allowed. After the first poll, those in `left` are Ready."""

    def __init__(self, left: tuple[str, ...], stop: threading.Event) -> None:
        self._polls, self._stop = iter([("a", "b"), left, ()]), stop

    def budget(self, name: str) -> Budget:
        return Budget(name, 0, current=2, desired=2, allowed=0, expected=3)

    def pods(self, component: str) -> list[PodInfo]:
        return [PodInfo(n, "worker", "ip", True, False, "c", "u", component) for n in next(self._polls)]

    def evict(self, pod: str, *, dry_run: bool) -> int:
        self._stop.set()
        return ALLOWED


@pytest.mark.parametrize(
    ("left", "recorded"), [(("a", "b"), ["a"]), (("b",), []), (("a", "b", "c"), []), (("a", "c"), [])]
)
def test_an_allowed_eviction_is_not_recorded_if_the_ready_pods_changed_meanwhile(
    tmp_path: Path, left: tuple[str, ...], recorded: list[str]
) -> None:
    stop, path = threading.Event(), tmp_path / "history.jsonl"
    with History(path) as history:
        Budgets(cast(Kube, Guarded(left, stop)), SimpleQueue()).observe(history, stop)
    assert [event.pod for event in read(path) if isinstance(event, Eviction)] == recorded
