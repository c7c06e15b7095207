"""How `up` reports pods that are not running, and when it stops waiting for them."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from cluster.gke import waiting
from cluster.gke.tests.examples import SETTINGS
from cluster.shell import Shell, StepFailed


def pod(name: str, *, scheduled: str = "", restarts: int = 0, **waits: str) -> dict[str, Any]:
    conditions = [{"type": "PodScheduled", "status": "False", "message": scheduled}] if scheduled else []
    container = {"restartCount": restarts, "state": {"waiting": waits} if waits else {"running": {}}}
    status = {"phase": "Pending", "conditions": conditions, "containerStatuses": [container]}
    return {"kind": "Pod", "metadata": {"name": name}, "status": status}


def event(name: str, reason: str, message: str) -> dict[str, Any]:
    return {"kind": "Event", "involvedObject": {"name": name}, "reason": reason, "message": message}


CLAIM = {"kind": "PersistentVolumeClaim", "metadata": {"name": "data-0"}, "status": {"phase": "Pending"}}
QUOTA = "Quota 'SSD_TOTAL_GB' exceeded.  Limit: 250.0"
PLATFORM = "no match for platform in manifest: not found"
UNSCHEDULED = pod("postgres-0", scheduled="0/4 nodes are available: 4 Insufficient cpu.")


@pytest.mark.parametrize(
    ("items", "expected"),
    [
        ([pod("todo-a"), pod("todo-b", reason="ContainerCreating")], []),
        ([UNSCHEDULED], ["postgres-0 is Pending: 0/4 nodes are available: 4 Insufficient cpu."]),
        (
            [pod("todo-a", reason="ImagePullBackOff", message=PLATFORM)],
            [f"todo-a: ImagePullBackOff: {PLATFORM}"],
        ),
        ([pod("todo-a", restarts=9, reason="CrashLoopBackOff")], ["todo-a keeps crashing"]),
        (
            [CLAIM, event("data-0", "ProvisioningFailed", QUOTA), event("old", "ProvisioningFailed", "")],
            [f"data-0: ProvisioningFailed: {QUOTA}"],
        ),
        ([pod("todo-a"), event("todo-a", "Unhealthy", "Startup probe failed")], []),
    ],
)
def test_reasons_are_extracted_from_pods_and_events(items: list[dict[str, Any]], expected: list[str]) -> None:
    assert list(waiting.reasons({"items": items})) == expected


@pytest.mark.parametrize(
    ("version", "old"),
    [
        ("v1.33.1-gke.1584000", True),
        ("v1.32.9-gke.9999999", True),
        ("v1.33.1-gke.1779000", False),
        ("v1.37.2", False),
    ],
)
def test_versions_too_old_for_the_load_balancer_class_are_detected(version: str, old: bool) -> None:
    assert (waiting.numbers(version) < waiting.numbers(waiting.OLDEST_KUBERNETES)) is old


def test_a_temporary_problem_is_shown_once_and_a_fatal_one_ends_the_wait(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stuck = pod("todo-a", reason="ImagePullBackOff", message=PLATFORM)
    polls = iter([[UNSCHEDULED], [UNSCHEDULED], [stuck]])
    monkeypatch.setattr(waiting, "_query", lambda *_: {"items": next(polls)})
    monkeypatch.setattr(waiting, "POLL_S", 0.0)
    shown: list[str] = []
    with pytest.raises(StepFailed, match="not ready after 0 s: todo-a: ImagePullBackOff"):
        waiting._wait(Shell(tmp_path / "log", shown.append), SETTINGS, lambda: "no address", 60)
    assert [line.partition(":")[0] for line in shown] == ["postgres-0 is Pending", "todo-a"]
