"""The open-loop generator: fixed schedules that no slow answer can stretch, driven by one thread.

On this machine it has a process of its own: in the runner's, one of the threads that waits for a core while it holds
Python's lock would make the clients late.
"""

from __future__ import annotations

import asyncio
import gc
import math
import signal
import threading
import time
from collections.abc import Callable, Coroutine, Mapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass
from itertools import count
from multiprocessing import get_context
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, Literal

from chaos.clients.scheduling import prefer_this_process, prefer_thread, prefer_threads, release_threads
from chaos.events import Attempt, Operation, Read
from chaos.history import History
from chaos.observers.recorder import DEADLINE
from chaos.targets.target import TargetError

PREFER_S = 0.5
SILENT_S = 5.0
"""After so long without any answer a client asks once a second. Whoever gives up leaves its login with the server, and
a busy machine would never get out of that."""


@dataclass(frozen=True, slots=True)
class Task:
    """One operation the generator is to start."""

    value: str
    what: Literal["write", "read"]
    session: str
    start: Callable[[], Coroutine[Any, Any, Attempt]]
    fresh: bool = False
    """Of a read: as in `Read`."""


class Workload:
    """A stream of operations on a fixed schedule. All methods are called in the generator's one thread."""

    name: str
    """As it stands in the history; unique among the workloads of a run."""
    rate: float
    """Operations a second."""
    timeout_s: float
    """Seconds after which an attempt has ended, whatever happens."""

    def task(self, run: str, number: int) -> Task | None:
        """Return the operation of the given number; None when there is nothing to do yet (nothing written to read).

        A value written begins with `<run>-` and is unique within the run.
        """
        raise NotImplementedError

    def done(self, task: Task, attempt: Attempt) -> None:
        """Learn of every end, so that sessions can be reused and reads know what was acknowledged."""

    async def prepare(self) -> None:
        """Do what is to be done beside the schedule, such as opening connections; called again after every end.

        The schedule begins when the first call has ended, or after `timeout_s`.
        """

    def close(self) -> None:
        """Close what is open; nothing is under way any more."""


async def ready(fd: int, to: Literal["read", "write"], deadline: float) -> None:
    """Wait until a descriptor can be read or written. Raises TimeoutError at the deadline.

    asyncio hands out what came before what is overdue: an answer that lay here while the loop was late came in time.
    """
    loop = asyncio.get_running_loop()
    came: asyncio.Future[bool] = loop.create_future()

    def end(in_time: bool) -> None:
        if not came.done():
            came.set_result(in_time)

    add, remove = (
        (loop.add_reader, loop.remove_reader) if to == "read" else (loop.add_writer, loop.remove_writer)
    )
    add(fd, end, True)
    timer = loop.call_at(deadline, end, False)
    try:
        if not await came:
            raise TimeoutError("no answer in time")
    finally:
        timer.cancel()
        remove(fd)


async def in_thread(call: Callable[[], Attempt], deadline: float, late: Attempt) -> Attempt:
    """Run `call` and return what it returns, or `late` at the deadline; raises what it raises.

    Every call gets a new thread: in a pool it could wait for one, and its latency would be the instrument's.
    """
    ended: Future[Attempt] = Future()
    ended.set_running_or_notify_cancel()

    def work() -> None:
        # Else it is put off while it holds Python's lock, and the loop with it.
        prefer_thread()
        try:
            ended.set_result(call())
        except Exception as error:  # noqa: BLE001  raised again in the loop
            ended.set_exception(error)

    threading.Thread(target=work, name="attempt", daemon=True).start()
    try:
        async with asyncio.timeout_at(deadline):
            return await asyncio.wrap_future(ended)
    except TimeoutError:
        return late


class Generator:
    """Starts the operations of all workloads from `__enter__` to `__exit__` and writes each into the history.

    A workload of rate r starts one every 1/r seconds, whatever became of the ones before, and one a second as long as
    nothing answers. `__exit__` waits for those under way, at the longest their `timeout_s`. An error of the generator's
    own (never one of the system under test: that is an outcome) ends the schedule and is raised by `counts` and by
    `__exit__`.
    """

    def __init__(self, workloads: Sequence[Workload], history: History, run: str) -> None:
        names = [workload.name for workload in workloads]
        if len(set(names)) != len(names):
            raise ValueError(f"two workloads have one name: {', '.join(sorted(names))}; name them apart")
        self._workloads, self._history, self._run = workloads, history, run
        self.rates = {workload.name: workload.rate for workload in workloads}
        """Operations a second by workload."""
        self._counts = dict.fromkeys(names, 0)
        self._silent: dict[str, float] = {}
        """Since when each attempt of a workload has ended by its deadline."""
        self._attempts: set[asyncio.Task[None]] = set()
        self._beside: set[asyncio.Task[None]] = set()
        """The schedules, and what is prepared for them."""
        self._stop = asyncio.Event()
        self._error: BaseException | None = None

    def counts(self) -> Mapping[str, int]:
        """How many operations of each workload have been acknowledged so far; for any thread."""
        if self._error is not None:
            raise self._error
        return dict(self._counts)

    def __enter__(self) -> Generator:
        # A full collection over everything that was ever imported takes longer than an operation may be late. It stays
        # frozen: the clients are the last thing that their process does.
        gc.collect()
        gc.freeze()
        self._loop = asyncio.new_event_loop()
        drive, work = self._loop.run_until_complete, (self._drive(),)
        self._thread = threading.Thread(target=drive, args=work, name="generator", daemon=True)
        self._thread.start()
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        self._loop.call_soon_threadsafe(self._stop.set)
        self._thread.join()
        self._loop.close()
        for workload in self._workloads:
            workload.close()
        release_threads()
        if self._error is not None and kind is None:
            raise self._error

    async def _drive(self) -> None:
        self._prefer()
        self._begin(self._schedule(), self._beside)
        await self._stop.wait()
        self._cancel()
        while left := self._attempts | self._beside:
            await asyncio.wait(left)

    def _cancel(self) -> None:
        for task in self._beside:
            task.cancel()

    def _prefer(self) -> None:
        """Prefer the threads there are, and again those that are started while the clients write."""
        prefer_threads()
        # Attempts that block have threads of their own, and this one waits until each of them runs.
        prefer_thread(inherited=True)
        self._loop.call_later(PREFER_S, self._prefer)

    def _begin(self, work: Coroutine[Any, Any, None], among: set[asyncio.Task[None]]) -> asyncio.Task[None]:
        """Let something go on by itself; an error in it ends the schedule."""
        task = asyncio.create_task(work)
        among.add(task)

        def ended(_: object) -> None:
            among.discard(task)
            if not task.cancelled() and (error := task.exception()):
                self._error = self._error or error
                self._cancel()

        task.add_done_callback(ended)
        return task

    async def _schedule(self) -> None:
        first = [self._begin(workload.prepare(), self._beside) for workload in self._workloads]
        await asyncio.wait(first, timeout=max(workload.timeout_s for workload in self._workloads))
        began = time.monotonic()
        for place, workload in enumerate(self._workloads):
            # Equal rates do not fall on the same moment.
            at = began + place / (len(self._workloads) * workload.rate)
            self._begin(self._follow(workload, at), self._beside)

    async def _follow(self, workload: Workload, first: float) -> None:
        """Begin the operations of a workload at their times."""
        for number in count():
            intended = first + number / workload.rate
            await asyncio.sleep(intended - time.monotonic())
            silent_s = time.monotonic() - self._silent.get(workload.name, math.inf)
            if silent_s > SILENT_S and number % max(1, round(workload.rate)):
                continue
            if task := workload.task(self._run, number):
                self._begin(self._attempt(workload, task, intended), self._attempts)

    async def _attempt(self, workload: Workload, task: Task, intended: float) -> None:
        sent = time.monotonic()
        attempt = await task.start()
        times = (intended, sent, time.monotonic())
        self._counts[workload.name] += attempt.outcome == "ok"
        if attempt.error == DEADLINE:
            self._silent.setdefault(workload.name, sent)
        else:
            self._silent.pop(workload.name, None)
        ended = (*times, attempt.outcome, attempt.error, attempt.server, task.session)
        self._history.append(
            Operation(workload.name, task.value, *ended)
            if task.what == "write"
            else Read(workload.name, task.value, *ended, found=attempt.found, fresh=task.fresh)
        )
        workload.done(task, attempt)
        if not self._stop.is_set():
            self._begin(workload.prepare(), self._beside)


def made(make: Callable[[str, float], Sequence[Workload]], rates: Mapping[str, float]) -> list[Workload]:
    """Return the workloads of all kinds; readers look for what a writer wrote, so writers are made first."""
    kinds = sorted(rates, key=lambda kind: kind.endswith("-read"))
    return [workload for kind in kinds for workload in make(kind, rates[kind])]


# -- in a process of its own -----------------------------------------------------------------------

COUNT, END = "count", "end"
ANSWER_S = 60.0
"""Far more than an answer takes on the busiest machine, and than the longest attempt."""


class LocalLoad:
    """The clients of one run; what they do is written by their own process into the same history."""

    def __init__(self, workloads: Sequence[Workload], history: History, run: str) -> None:
        # Not a fork: that would copy locks which other threads of the runner hold.
        context = get_context("spawn")
        self._line, theirs = context.Pipe()
        self._theirs, self._asking = theirs, threading.Lock()
        self._process = context.Process(
            target=_serve, args=(workloads, history.path, run, theirs), name="clients", daemon=True
        )
        self.rates: Mapping[str, float] = {workload.name: workload.rate for workload in workloads}
        """Operations a second by workload."""

    def counts(self) -> Mapping[str, int]:
        """Return what was acknowledged so far; for any thread. Raises TargetError when the clients have ended."""
        # The runner's own threads must not be late either, and they come and go.
        prefer_threads()
        return self._ask(COUNT)

    def __enter__(self) -> LocalLoad:
        self._process.start()
        self._theirs.close()
        try:
            self._ask(COUNT)
        except TargetError:
            self._end()
            raise
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        try:
            self._ask(END)
        except TargetError:
            # What came before tells more.
            if kind is None:
                raise
        finally:
            self._end()

    def _ask(self, what: str) -> Mapping[str, int]:
        with self._asking:
            with suppress(OSError):  # they ended: what they said last is still to be heard
                self._line.send(what)
            if not self._line.poll(ANSWER_S):
                raise TargetError(f"The clients' process gave no answer within {ANSWER_S:g} s.")
            try:
                reply: Mapping[str, int] | str = self._line.recv()
            except (EOFError, OSError) as error:
                raise TargetError("The clients' process ended although it was not told to.") from error
        if isinstance(reply, str):
            raise TargetError(f"The clients ended: {reply}.")
        return reply

    def _end(self) -> None:
        self._line.close()
        # No longer: every answer that was needed has come, or was reported as missing.
        self._process.join(ANSWER_S)
        if self._process.is_alive():
            self._process.kill()
            self._process.join()
        self._process.close()
        release_threads()


def _serve(workloads: Sequence[Workload], path: Path, run: str, line: Connection) -> None:
    """Run the clients until the runner ends them, or has ended itself."""
    # Ctrl-C reaches the whole group; the runner ends them when it has healed what it broke.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    prefer_this_process()
    with suppress(OSError):  # the runner has ended
        try:
            with History(path, joined=True) as history, Generator(workloads, history, run) as generator:
                while line.recv() == COUNT:
                    line.send(dict(generator.counts()))
            line.send({})
        except EOFError:
            pass
        except Exception as error:  # noqa: BLE001  the runner gets it, and ends the run
            line.send(f"{type(error).__name__}: {error}")
