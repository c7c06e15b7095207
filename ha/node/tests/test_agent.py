"""The agent's background tasks and its shutdown."""

from __future__ import annotations

import os
import subprocess
import threading
from dataclasses import replace
from types import SimpleNamespace
from typing import NoReturn

import pytest

from ha.base import poll_interval
from ha.base.periodic import TaskThread
from ha.base.settings import Settings
from ha.base.tests.test_settings import backup_settings
from ha.databases.declared import Declared
from ha.failover import peers
from ha.failover.election import ElectionResult
from ha.failover.watchdog import Watchdog
from ha.net.http import ConnectionFailed, Poller
from ha.net.kubernetes import KubernetesApi
from ha.node import agent as agent_module
from ha.node import background_tasks
from ha.node.agent import Agent
from ha.postgres.monitoring.status import NodeStatus
from ha.quorum.record import Epoch

ALONE = ElectionResult(None, "no standby streams from this instance")
LED = ElectionResult(Epoch(8), "postgres-1 is primary of epoch 8")


class Leaving:
    """A fake primary whose pod is terminating, with the result of each switchover attempt."""

    def __init__(self, *outcomes: ElectionResult) -> None:
        self.outcomes, self.primary = list(outcomes), True
        self.actions = self.switchover = self

    def run(self) -> ElectionResult:
        outcome = self.outcomes.pop(0) if len(self.outcomes) > 1 else self.outcomes[0]
        self.primary = outcome.epoch is None
        return outcome


@pytest.mark.parametrize(("outcomes", "stays"), [([ALONE, ALONE, LED], False), ([ALONE], True)])
def test_a_terminating_primary_retries_the_switchover_until_a_standby_reconnects(
    outcomes: list[ElectionResult], stays: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(agent_module, "SWITCHOVER_RETRY_S", 0.01)
    monkeypatch.setattr(agent_module, "STANDBY_WITHIN_S", 0.2)
    instance = Leaving(*outcomes)
    Agent._switch_over(SimpleNamespace(_instance=instance))  # type: ignore[arg-type]
    assert instance.primary is stays


def test_a_terminating_primary_also_retries_after_a_long_checkpoint(monkeypatch: pytest.MonkeyPatch) -> None:
    instance = Leaving(ALONE, LED)
    # The first attempt takes a minute.
    clock = SimpleNamespace(monotonic=lambda: 0 if ALONE in instance.outcomes else 60, sleep=lambda _: None)
    monkeypatch.setattr(agent_module, "time", clock)
    Agent._switch_over(SimpleNamespace(_instance=instance))  # type: ignore[arg-type]
    assert not instance.primary


def test_every_background_task_tolerates_an_instance_without_postgresql(
    settings: Settings, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def unreachable(*_: object, **__: object) -> NoReturn:
        raise ConnectionFailed("refused")

    monkeypatch.setattr(Poller, "get", unreachable)
    monkeypatch.setattr(peers, "call", unreachable)
    monkeypatch.setattr(KubernetesApi, "_call", lambda *_: {})
    monkeypatch.setattr(Watchdog, "beat", lambda _: None)
    agent = Agent(replace(settings, backup=backup_settings("volume")))
    for thread in agent._tasks.create():
        assert all(task.once() > 0 for task in thread.tasks)
    assert [record.message for record in caplog.records if record.exc_info] == []


def test_a_standby_notices_the_end_of_recovery_without_a_poll(
    settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    agent = Agent(settings)
    instance = agent._instance
    monkeypatch.setattr(
        instance.actions, "status", lambda: NodeStatus("postgres-1", "standby", streaming=True)
    )
    monkeypatch.setattr(instance.actions.sampler, "query_status", lambda: None)
    monkeypatch.setattr(background_tasks, "receivers", lambda: [os.getpid()])
    with subprocess.Popen(["sleep", "0.05"]) as startup:
        monkeypatch.setattr(background_tasks, "startup_process", lambda: startup.pid)
        agent._tasks._watch_recovery()
    assert instance.wake.is_set()


@pytest.mark.parametrize("has_changed", [True, False])
def test_housekeeping_is_rare_in_a_healthy_cluster_until_the_settings_change(
    settings: Settings, monkeypatch: pytest.MonkeyPatch, has_changed: bool
) -> None:
    monkeypatch.setattr(poll_interval, "ALERT_S", 0.0)
    agent, former = Agent(settings), Declared({}, {}, {})
    now = replace(former, parameters={"work_mem": "8MB"}) if has_changed else former
    agent._instance.declared._now = former
    monkeypatch.setattr(agent._instance.declared, "refresh", lambda: now)
    chore = agent._tasks._chore("test", lambda: None, after=threading.Event())
    assert chore.once() == background_tasks.CHORE_S
    woken = TaskThread(chore)._woken
    agent._tasks._read_settings()
    assert woken.is_set() is has_changed
