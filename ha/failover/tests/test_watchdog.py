from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from ha.failover.watchdog import BEAT_S, NO_PID, MissedBeats, Watchdog, end

AGENT = """
import sys, time
from ha.base.periodic import PeriodicTask
from ha.failover.watchdog import BEAT_S, Watchdog
watchdog = Watchdog(1.0, lambda: int(sys.argv[1]))
watchdog.beat()
PeriodicTask("watchdog", BEAT_S, watchdog.beat).start()
print("beating", flush=True)
time.sleep(60)
"""


@pytest.fixture
def postmaster(tmp_path: Path) -> Iterator[subprocess.Popen[bytes]]:
    """A `sleep` process named postgres, which reacts to the same signals as a postmaster."""
    program = shutil.copy(shutil.which("sleep") or "", tmp_path / "postgres")
    with subprocess.Popen([program, "600"]) as child:
        yield child
        child.kill()


def ended(child: subprocess.Popen[bytes], within_s: float) -> bool:
    try:
        child.wait(within_s)
    except subprocess.TimeoutExpired:
        return False
    return True


def test_the_postmaster_is_returned_once_after_enough_missed_heartbeats() -> None:
    missed = MissedBeats(1.0)
    missed.beat(42)
    assert [missed.miss() for _ in range(6)] == [NO_PID, NO_PID, NO_PID, 42, NO_PID, NO_PID]


def test_every_heartbeat_resets_the_count() -> None:
    missed = MissedBeats(1.0)
    for _ in range(3):
        missed.beat(42)
        assert [missed.miss() for _ in range(3)] == [NO_PID] * 3


def test_a_standby_is_never_stopped() -> None:
    missed = MissedBeats(1.0)
    missed.beat(42)
    missed.beat(NO_PID)
    assert [missed.miss() for _ in range(9)] == [NO_PID] * 9


def test_only_a_primary_asks_for_frequent_heartbeats(monkeypatch: pytest.MonkeyPatch) -> None:
    pids = [42, NO_PID]
    watchdog = Watchdog(1.0, lambda: pids.pop(0))
    with Path(os.devnull).open("wb") as pipe:
        monkeypatch.setattr(watchdog, "_renew", lambda: setattr(watchdog, "_pipe", pipe.fileno()))
        assert (watchdog.beat(), watchdog.beat()) == (BEAT_S, None)


@pytest.mark.parametrize("paused", [False, True])
def test_a_postmaster_is_stopped_even_if_it_is_paused(
    postmaster: subprocess.Popen[bytes], paused: bool
) -> None:
    if paused:
        postmaster.send_signal(signal.SIGSTOP)
    end(postmaster.pid)
    assert ended(postmaster, 60)


def test_another_process_that_reuses_the_pid_is_not_signalled() -> None:
    with subprocess.Popen(["sleep", "60"]) as other:
        end(other.pid)
        lives = other.poll() is None
        other.kill()
    assert lives


@pytest.fixture
def agent(postmaster: subprocess.Popen[bytes]) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(
        [sys.executable, "-c", AGENT, str(postmaster.pid)], stdout=subprocess.PIPE
    ) as child:
        assert child.stdout.readline() == b"beating\n"
        yield child
        child.kill()


def test_a_primary_is_stopped_only_when_its_agent_hangs(
    postmaster: subprocess.Popen[bytes], agent: subprocess.Popen[bytes]
) -> None:
    assert not ended(postmaster, 2.5)
    agent.send_signal(signal.SIGSTOP)
    assert ended(postmaster, 60)


def test_a_watchdog_that_is_killed_is_started_again(agent: subprocess.Popen[bytes]) -> None:
    first = child_of(agent.pid)
    os.kill(first, signal.SIGKILL)
    deadline = time.monotonic() + 60
    while child_of(agent.pid) == first:
        assert time.monotonic() < deadline


def child_of(pid: int) -> int:
    deadline = time.monotonic() + 60
    while True:
        assert time.monotonic() < deadline
        # /proc lists a child under the thread that started it.
        for children in Path(f"/proc/{pid}/task").glob("*/children"):
            if found := children.read_text().split():
                return int(found[0])
