"""How many threads the agent's periodic tasks take, and which tasks may delay which.

The real threads run, with each task's work replaced by a counter or by a call that blocks.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import replace

import pytest

from ha.base.periodic import PeriodicTask, TaskThread
from ha.base.settings import Settings
from ha.base.tests.test_settings import backup_settings
from ha.failover.election_timing import PrimaryState
from ha.net.hosts_file import LookupResult, Names
from ha.node.agent import Agent
from ha.postgres.statistics import Statistics
from ha.tests.certificates import install, names_of

MAX_THREADS = 20
STARTERS = {"on_demand", "analyze"}
"""The tasks that only start threads."""
DETECTORS = {"watchdog", "fence", "sampler", "prober", "login", "recovery", "write_check", "probe"}
DETECTORS |= {"heartbeat", "ask-postgres-0", "ask-postgres-2"}
GUARDS = {"archive", "wal_switch", "slots", "queries", "query_memory", "temp_files", "room", "priority"}
ON_THE_VOLUME = {"write_check", "room", "temp_files", "priority", "archive"}
"""The detectors and guards that a hung volume blocks."""


def until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 30
    while not condition() and time.monotonic() < deadline:
        time.sleep(0.01)


class Running:
    """An agent of three with backups, whose background threads run."""

    def __init__(self, settings: Settings, monkeypatch: pytest.MonkeyPatch) -> None:
        self.ran: set[str] = set()
        self.blocked: set[str] = set()
        self.blocks: Callable[[str], bool] = lambda name: False
        self.is_analyzing, self.ended = False, threading.Event()
        self._others = set(threading.enumerate())
        once, create = PeriodicTask.once, TaskThread.__init__

        def create_until_the_end(thread, *tasks, needed=lambda: True, **more) -> None:
            create(thread, *tasks, needed=lambda: not self.ended.is_set() and needed(), **more)

        def run(task: PeriodicTask) -> float:
            if task.name in {*STARTERS, "names"}:
                once(task)
            else:
                self._work(task)
            return 0.02

        monkeypatch.setattr(TaskThread, "__init__", create_until_the_end)
        monkeypatch.setattr(PeriodicTask, "once", run)
        monkeypatch.setattr(Names, "_find", lambda _, member: LookupResult(f"127.0.1.{member.ordinal}"))
        monkeypatch.setattr(Statistics, "has_work", lambda _: self.is_analyzing)
        install(settings.run, *names_of(settings))
        agent = Agent(replace(settings, backup=backup_settings("volume")))
        self.instance = agent._instance
        self.instance.control.began.set()
        agent._owns_volume.set()
        for thread in agent._tasks.create():
            thread.start()
        agent._names.start()

    def _work(self, task: PeriodicTask) -> None:
        # Two pairs of tasks share a logger's name.
        method = getattr(task._task, "__name__", "")
        name = method if method in ("probe", "keep") else task.name
        self.ran.add(name)
        if self.blocks(name):
            self.blocked.add(name)
            self.ended.wait()

    @property
    def threads(self) -> list[str]:
        return sorted(one.name for one in set(threading.enumerate()) - self._others)

    def sees(self, state: PrimaryState) -> None:
        self.instance.watcher._state = state


@pytest.fixture
def agent(settings: Settings, monkeypatch: pytest.MonkeyPatch) -> Iterator[Running]:
    running = Running(replace(settings, me="postgres-1"), monkeypatch)
    yield running
    running.ended.set()
    until(lambda: not running.threads)
    assert running.threads == []


def test_a_primary_and_a_standby_have_at_most_twenty_periodic_threads(agent: Running) -> None:
    assert len(agent.threads) == MAX_THREADS - 1
    agent.sees(PrimaryState.NO_PROGRESS)
    until(lambda: "write_check" in agent.threads)
    assert len(agent.threads) == MAX_THREADS
    agent.sees(PrimaryState.NO_PRIMARY)
    agent.is_analyzing = True
    until(lambda: {"write_check", "statistics"}.intersection(agent.threads) == {"statistics"})
    assert len(agent.threads) == MAX_THREADS


def test_only_instances_that_exist_are_polled_and_tracked(agent: Running) -> None:
    def counted() -> tuple[int, int]:
        threads = agent.threads
        return sum(name.startswith("ask-") for name in threads), threads.count("names")

    for size in (3, 5, 3):
        agent.instance.peers.extend(size, agent.instance.voter.record, 0)
        until(lambda others=size - 1: counted() == (others, others))
        assert counted() == (size - 1, size - 1)


@pytest.mark.parametrize(
    "hung",
    [
        pytest.param({"backup", "statistics", "checksums", "upkeep", "presence"}, id="housekeeping"),
        pytest.param(
            {"backup", "statistics", "databases", "parameters", "declared"}, id="other housekeeping"
        ),
        pytest.param({"history", "checksums", "write_check", "room", "archive"}, id="volume"),
        pytest.param({"ask-postgres-0", "failovers"}, id="one peer"),
        pytest.param({"sampler", "login", "prober"}, id="PostgreSQL"),
    ],
)
def test_what_hangs_delays_no_detector_and_no_guard(agent: Running, hung: set[str]) -> None:
    agent.sees(PrimaryState.NO_PROGRESS)
    agent.is_analyzing = True
    until(lambda: "statistics" in agent.threads)
    agent.blocks = hung.__contains__
    until(lambda: agent.blocked == hung)
    assert agent.blocked == hung
    expected = (DETECTORS | GUARDS) - hung - (ON_THE_VOLUME if "room" in hung else set())
    agent.ran.clear()
    until(lambda: expected <= agent.ran)
    assert expected - agent.ran == set()


def test_no_housekeeping_shares_a_thread_with_a_detector_or_a_guard(agent: Running) -> None:
    agent.sees(PrimaryState.NO_PROGRESS)
    agent.blocks = lambda name: name not in DETECTORS | GUARDS
    # A thread that is about to block may still run its other tasks once.
    for _ in range(3):
        agent.ran.clear()
        until(lambda: agent.ran >= DETECTORS | GUARDS)
        assert (DETECTORS | GUARDS) - agent.ran == set()
