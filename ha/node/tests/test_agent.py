"""The agent's background tasks and its shutdown."""

from __future__ import annotations

import os
import subprocess
import threading
from dataclasses import replace
from typing import NoReturn

import pytest

from ha.base import poll_interval
from ha.base.periodic import TaskThread
from ha.base.settings import Settings
from ha.base.tests.test_settings import backup_settings
from ha.databases.declared import Declared
from ha.failover import peers
from ha.failover.watchdog import Watchdog
from ha.net.http import ConnectionFailed, Poller
from ha.net.kubernetes import KubernetesApi
from ha.node import background_tasks
from ha.node.agent import Agent
from ha.postgres.monitoring.status import NodeStatus
from ha.tests.certificates import install, names_of


@pytest.fixture(autouse=True)
def _certificate(settings: Settings) -> None:
    install(settings.run, *names_of(settings))


def test_every_background_task_tolerates_an_instance_without_postgresql(
    settings: Settings, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def unreachable(*_: object, **__: object) -> NoReturn:
        raise ConnectionFailed("refused")

    monkeypatch.setattr(Poller, "_get", unreachable)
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
        instance.control, "status", lambda: NodeStatus("postgres-1", "standby", streaming=True)
    )
    monkeypatch.setattr(instance.control.sampler, "query_status", lambda: None)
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
