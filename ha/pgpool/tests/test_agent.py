"""What a round of the pool agent does when the Secret has changed."""

from __future__ import annotations

import subprocess
import threading
import time
from collections.abc import Callable
from dataclasses import replace
from math import inf
from pathlib import Path

import pytest

from ha.base.settings import Secrets
from ha.pgpool import agent as agent_module
from ha.pgpool.agent import Agent
from ha.pgpool.logins import Logins
from ha.pgpool.reconcile import SILENT_S, TRUTH_S, Action
from ha.pgpool.status import PoolFacts
from ha.pgpool.tests.test_api import SETTINGS
from ha.pgpool.tests.test_reconcile import nodes, view

OLD = Secrets(monitor_password="m1", todo_password="t1", pcp_password="p1", read_token="r1")


class Rounds:
    """Runs rounds of an agent without a pgpool, and notes what it was told."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, run: Path) -> None:
        self.agent = Agent(replace(SETTINGS, secrets=replace(OLD)), run)
        self.facts = PoolFacts(None, ())
        self.told: list[str] = []
        monkeypatch.setattr(self.agent.pool.pgpool, "tend", lambda *_: False)
        monkeypatch.setattr(self.agent.pool.pgpool, "reload", lambda: self.told.append("reload"))
        monkeypatch.setattr(self.agent.pool.pgpool, "restart", lambda *_: self.told.append("restart"))
        monkeypatch.setattr(
            self.agent.pool.observer.probe, "reconnect", lambda: self.told.append("reconnect")
        )
        monkeypatch.setattr(self.agent.pool.observer, "facts", self._look)

    def _look(self, *_: object, calm: bool) -> PoolFacts:
        self.calm = calm
        return self.facts


def test_new_passwords_reach_pgpool_and_end_no_session(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    rounds = Rounds(monkeypatch, tmp_path)

    def adopt(self: Logins, write: Callable[[], None]) -> bool:
        self.passwords = {"todo": "t2"}
        write()
        return True

    monkeypatch.setattr(Logins, "adopt", adopt)
    rounds.agent.tick(0)
    assert rounds.told == []
    rounds.agent._follow()
    assert "todo:TEXTt2\n" in (tmp_path / "pool_passwd").read_text()
    for _ in range(2):
        rounds.agent.tick(0)
    assert rounds.told == ["reload", "reconnect"]


def test_a_pool_that_ends_serves_on_while_clients_are_led_elsewhere(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    rounds, stop = Rounds(monkeypatch, tmp_path), threading.Event()
    pool, seen = rounds.agent.pool, list[tuple[bool, bool]]()
    monkeypatch.setattr(agent_module, "DRAIN_S", 0.05)
    monkeypatch.setattr(agent_module, "pause_s", lambda *_: 0.0)
    monkeypatch.setattr(Logins, "adopt", lambda *_: False)
    monkeypatch.setattr(pool.observer, "start", lambda: PoolFacts(None, (), members=3))
    monkeypatch.setattr(pool.observer.probe, "start", lambda: setattr(pool.observer.probe, "_ok_at", inf))
    monkeypatch.setattr(pool.pgpool, "stop", lambda: rounds.told.append("stop"))

    def decide(*_: object) -> Action:
        seen.append((stop.is_set(), pool.observer.probe.ready))
        stop.set()
        return Action("nothing", "")

    monkeypatch.setattr(agent_module, "decide", decide)
    rounds.agent.run(stop)
    assert rounds.told == ["stop"]
    # Rounds go on, as the primary may move just now, and the pod is not ready in them.
    assert seen[0] == (False, True)
    assert set(seen[1:]) == {(True, False)}


def test_a_pool_that_ends_is_not_taken_for_a_silent_one() -> None:
    assert agent_module.DRAIN_S < SILENT_S - TRUTH_S


def test_trouble_makes_the_next_round_read_pgpools_view(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    rounds, calm = Rounds(monkeypatch, tmp_path), []
    for answers in ("P1 S1 S1", "P1 S1 S1", "? S1 S1", "P1 S1 S1"):
        rounds.facts = PoolFacts(view("p s s"), nodes(answers))
        rounds.agent.tick(time.monotonic())
        calm.append(rounds.calm)
    assert calm == [True, True, True, False]


def test_the_exit_of_pgpool_wakes_the_loop(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    agent, began = Rounds(monkeypatch, tmp_path).agent, time.monotonic()
    with subprocess.Popen(["sleep", "0.1"]) as agent.pool.pgpool._child:
        agent.rest(began + 20)
    assert time.monotonic() - began < 10
