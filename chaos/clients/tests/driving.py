"""Test helpers: run a single attempt, run a generator until a condition holds, and a fake workload."""

import asyncio
import time
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from kube_flask.chaos.clients.generator import Generator, Task, Workload
from kube_flask.chaos.events import Attempt, Operation, Read
from kube_flask.chaos.history import History, read

PATIENCE_S = 20


def eventually(check: Callable[[], bool], within: float = PATIENCE_S) -> None:
    deadline = time.monotonic() + within
    while not check():
        assert time.monotonic() < deadline
        time.sleep(0.02)


def drive[T](step: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine to completion."""
    return asyncio.run(step)


def attempt(workload: Workload, number: int = 0, run: str = "r") -> Attempt:
    """Run one operation of a workload, without a schedule."""
    task = workload.task(run, number)
    assert task is not None
    result = drive(task.start())
    workload.done(task, result)
    return result


def recorded(
    path: Path, run: str, workloads: list[Workload], until: Callable[[Generator], bool]
) -> list[Operation | Read]:
    """Run a generator until the condition holds, and return the operations that it recorded."""
    with History(path) as history, Generator(workloads, history, run) as generator:
        eventually(lambda: until(generator))
    return [event for event in read(path) if isinstance(event, Operation | Read)]


def operations(path: Path) -> list[Operation]:
    return [event for event in read(path) if isinstance(event, Operation)]


def acknowledged(name: str, number: int) -> Callable[[Generator], bool]:
    return lambda generator: generator.counts()[name] >= number


@dataclass
class FakeWorkload(Workload):
    """A workload without a database. Every attempt takes `takes_s`, and every tenth blocks the loop for `blocks_s`."""

    name: str = "made"
    rate: float = 100
    takes_s: float = 0.0
    blocks_s: float = 0.0
    timeout_s: float = 2.0
    opens_s: float = 0.0
    skips: bool = False
    finished: list[str] = field(default_factory=list)
    opened_at: float = 0.0
    closed: bool = False

    def task(self, run: str, number: int) -> Task | None:
        if self.skips and number % 2:
            return None
        return Task(f"{run}-{number}", "write", "s", lambda: self.attempt(number))

    async def attempt(self, number: int) -> Attempt:
        time.sleep(0 if number % 10 else self.blocks_s)
        await asyncio.sleep(self.takes_s)
        return Attempt("ok", server="here")

    def done(self, task: Task, attempt: Attempt) -> None:
        self.finished.append(task.value)

    async def prepare(self) -> None:
        if not self.opened_at:
            self.opened_at = float("inf")
            await asyncio.sleep(self.opens_s)
            self.opened_at = time.monotonic()

    def close(self) -> None:
        self.closed = True
