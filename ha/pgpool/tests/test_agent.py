"""The pooler agent's loop: password changes, shutdown and wake-ups."""

from __future__ import annotations

import subprocess
import threading
import time
from collections.abc import Callable
from dataclasses import replace
from math import inf
from pathlib import Path

import pytest

from ha.base.periodic import PeriodicTask
from ha.base.settings import Secrets
from ha.pgpool import agent as agent_module
from ha.pgpool.agent import Agent
from ha.pgpool.logins import Logins
from ha.pgpool.reconcile import NEW_PRIMARY_S, SILENT_S, Action
from ha.pgpool.status import PoolFacts
from ha.pgpool.tests.test_api import SETTINGS
from ha.pgpool.tests.test_reconcile import nodes, view
from ha.pgpool.tests.test_session_gate import raised
from ha.tests.certificates import install, names_of

OLD = Secrets(monitor_password="m1", todo_password="t1", pcp_password="p1", read_token="r1")


class Rounds:
    """Runs passes (rounds) of an agent's loop without a pgpool, and records the agent's calls to pgpool."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, run: Path) -> None:
        install(run, *names_of(SETTINGS))
        self.agent = Agent(replace(SETTINGS, secrets=replace(OLD), run=run), run)
        self.facts = PoolFacts(None, ())
        self.calls: list[str] = []
        monkeypatch.setattr(self.agent.pool.pgpool, "ensure_running", lambda *_: False)
        monkeypatch.setattr(self.agent.pool.pgpool, "reload", lambda: self.calls.append("reload"))
        monkeypatch.setattr(self.agent.pool.pgpool, "restart", lambda *_: self.calls.append("restart"))
        monkeypatch.setattr(
            self.agent.pool.observer.probe, "reconnect", lambda: self.calls.append("reconnect")
        )
        monkeypatch.setattr(self.agent.pool.observer, "facts", self._facts)

    def _facts(self, *_: object, calm: bool) -> PoolFacts:
        self.calm = calm
        return self.facts


def test_a_password_change_reloads_pgpool_without_a_restart(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    rounds = Rounds(monkeypatch, tmp_path)

    def refresh(self: Logins, write: Callable[[], None]) -> bool:
        self.passwords = {"todo": "t2"}
        write()
        return True

    monkeypatch.setattr(Logins, "refresh", refresh)
    rounds.agent.tick(0)
    assert rounds.calls == []
    rounds.agent._refresh_passwords()
    assert "todo:TEXTt2\n" in (tmp_path / "pool_passwd").read_text()
    for _ in range(2):
        rounds.agent.tick(0)
    assert rounds.calls == ["reload", "reconnect"]


def test_a_terminating_pooler_keeps_serving_while_it_is_unready(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    start = PeriodicTask.start
    # A task that outlived this test would run into a later simulation, which forbids access to files.
    monkeypatch.setattr(PeriodicTask, "start", lambda task: (request.addfinalizer(task.stop), start(task)))
    rounds, stop = Rounds(monkeypatch, tmp_path), threading.Event()
    pool, seen = rounds.agent.pool, list[tuple[bool, bool]]()
    monkeypatch.setattr(agent_module, "DRAIN_S", 0.05)
    monkeypatch.setattr(agent_module, "pause_s", lambda *_: 0.0)
    monkeypatch.setattr(Logins, "refresh", lambda *_: False)
    monkeypatch.setattr(pool.observer, "start", lambda: PoolFacts(None, (), members=3))
    monkeypatch.setattr(pool.observer.probe, "start", lambda: setattr(pool.observer.probe, "_ok_at", inf))
    monkeypatch.setattr(pool.pgpool, "stop", lambda: rounds.calls.append("stop"))

    def decide(*_: object) -> Action:
        seen.append((stop.is_set(), pool.observer.probe.ready))
        stop.set()
        return Action("nothing", "")

    monkeypatch.setattr(agent_module, "decide", decide)
    rounds.agent.run(stop)
    assert rounds.calls == ["stop"]
    # After the stop signal the pod reports unready, but its loop keeps running, because the primary may change during
    # the shutdown.
    assert seen[0] == (False, True)
    assert set(seen[1:]) == {(True, False)}


def test_the_round_after_a_promotion_skips_the_minimum_pause(monkeypatch, tmp_path):
    agent, stop, began = Rounds(monkeypatch, tmp_path).agent, threading.Event(), time.monotonic()
    steps = iter([agent.pool.wake, stop.set])
    monkeypatch.setattr(agent_module, "POLL_S", 20)
    monkeypatch.setattr(agent, "tick", lambda _: next(steps)())
    agent._rounds(stop)
    assert time.monotonic() - began < 10


def test_the_drain_is_too_short_to_look_like_a_hung_pgpool() -> None:
    assert agent_module.DRAIN_S < SILENT_S - NEW_PRIMARY_S


def test_a_silent_instance_makes_the_next_round_read_pgpools_view(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    rounds, calm = Rounds(monkeypatch, tmp_path), []
    for answers in ("P1 S1 S1", "P1 S1 S1", "? S1 S1", "P1 S1 S1"):
        rounds.facts = PoolFacts(view("p s s"), nodes(answers))
        rounds.agent.tick(time.monotonic())
        calm.append(rounds.calm)
    assert calm == [True, True, True, False]


def test_the_new_primary_is_named_before_the_old_one_is_detached(monkeypatch, tmp_path):
    rounds = Rounds(monkeypatch, tmp_path)
    rounds.facts = PoolFacts(view("p s s"), nodes("! P2 S2"))
    monkeypatch.setattr(
        rounds.agent.pool.observer.pcp, "detach", lambda _: rounds.calls.append(raised(tmp_path))
    )
    rounds.agent.tick(time.monotonic())
    assert rounds.calls == [{"primary": 2}]


def test_the_exit_of_pgpool_wakes_the_loop(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    agent, began = Rounds(monkeypatch, tmp_path).agent, time.monotonic()
    with subprocess.Popen(["sleep", "0.1"]) as agent.pool.pgpool._child:
        agent.sleep_until(began + 20)
    assert time.monotonic() - began < 10
