import asyncio
import os
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from chaos.clients.tests.driving import FakeWorkload, acknowledged, eventually, recorded
from kube_flask.chaos.clients.generator import Generator, Task
from kube_flask.chaos.clients.scheduling import prefer_this_process, prefer_thread, priority_initializer
from kube_flask.chaos.events import Attempt
from kube_flask.chaos.history import History


def policy(native_id: int) -> int:
    return os.sched_getscheduler(native_id) & ~os.SCHED_RESET_ON_FORK


@pytest.fixture(autouse=True)
def _needs_real_time_priority() -> None:
    with ThreadPoolExecutor(1) as thread:
        if not thread.submit(prefer_thread).result():
            pytest.skip("real-time priority is not permitted here")


@contextmanager
def another_thread() -> Iterator[int]:
    stop = threading.Event()
    thread = threading.Thread(target=stop.wait, daemon=True)
    thread.start()
    assert thread.native_id is not None
    yield thread.native_id
    stop.set()
    thread.join()


def policy_of_a_child() -> int:
    assert prefer_thread()
    with subprocess.Popen(["sleep", "60"]) as child:
        found = policy(child.pid)
        child.kill()
    return found


def test_a_child_process_does_not_inherit_real_time_priority() -> None:
    with ThreadPoolExecutor(1) as thread:
        assert thread.submit(policy_of_a_child).result() == os.SCHED_OTHER


def test_old_and_new_threads_have_real_time_priority_while_the_clients_run(tmp_path: Path) -> None:
    with another_thread() as other, History(tmp_path / "h") as history:
        with Generator([FakeWorkload()], history, "r"), another_thread() as later:
            eventually(lambda: {policy(0), policy(other), policy(later)} == {os.SCHED_RR})
        assert {policy(0), policy(other)} == {os.SCHED_OTHER}


class Starting(FakeWorkload):
    """Starts a thread per attempt, as the HTTP workloads do, and records that thread's initial scheduling policy."""

    async def attempt(self, number: int) -> Attempt:
        thread = threading.Thread(target=lambda: self.finished.append(str(policy(0))))
        thread.start()
        thread.join()
        await asyncio.sleep(0)
        return Attempt("ok")

    def done(self, task: Task, attempt: Attempt) -> None:
        pass


def test_a_thread_started_by_an_attempt_inherits_real_time_priority(tmp_path: Path) -> None:
    starting = Starting()
    recorded(tmp_path / "h", "r", [starting], acknowledged("made", 3))
    assert set(starting.finished) == {str(os.SCHED_RR)}


def test_a_worker_thread_gets_the_priority_of_its_creator() -> None:
    def both() -> tuple[int, int]:
        with ThreadPoolExecutor(1, initializer=priority_initializer()) as before:
            usual = before.submit(policy, 0).result()
        prefer_thread()
        with ThreadPoolExecutor(1, initializer=priority_initializer()) as after:
            return usual, after.submit(policy, 0).result()

    with ThreadPoolExecutor(1) as thread:
        assert thread.submit(both).result() == (os.SCHED_OTHER, os.SCHED_RR)


def test_the_gil_switch_interval_is_shortened() -> None:
    before = sys.getswitchinterval()
    try:
        prefer_this_process()
        assert sys.getswitchinterval() < 0.001
    finally:
        sys.setswitchinterval(before)
