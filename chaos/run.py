"""One run of an experiment: steady, faults, heal, steady again, healthy, read back, judge."""

from __future__ import annotations

import os
import threading
import time
import uuid
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import FIRST_EXCEPTION, ThreadPoolExecutor, wait
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from dataclasses import asdict, dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path

from chaos.checkers.judge import judge
from chaos.checkers.verdict import Verdict
from chaos.clients.ledger import in_words
from chaos.clients.scheduling import likewise
from chaos.deadlines import DEADLINES
from chaos.events import FaultMark, Present, Run
from chaos.experiment import Experiment, ExperimentError, FaultStep
from chaos.history import History, stream
from chaos.observers.watch import HealthLooks, Running, Watch, troubles_of
from chaos.progress import HEAL, SILENT, Progress, RunError, unbroken
from chaos.targets.target import (
    MARK,
    BulkWork,
    Fault,
    Load,
    Loadable,
    RunsPgbench,
    Target,
    TargetError,
    insist,
)

POLL_S = 0.25
RETRY_S = 1.0
HEALS = 3
"""How often a heal is tried; a cluster that just came back may refuse the first."""
STEADY_S = 1.0
"""A workload is steady when it was acknowledged as many operations as it begins in this time."""
TURNS = 2_000_000
PROBE = "probe"
"""Workloads whose name begins so also write to members that must refuse."""
COMMAND = "command"
"""The kind of fault that is a user's own command, which `fault_kinds` then tells."""


def run_experiment(
    target: Target, experiment: Experiment, path: Path, seed: int | None = None, progress: Progress = SILENT
) -> Verdict:
    """Run it once on an entered target, and judge what the history at `path` says.

    Raises:
        ExperimentError: the target has no such workload or fault.
        TargetError: the target cannot be used.
        RunError: nothing can be said; the history stays for people to look at.

    """
    check(target, experiment)
    progress.step(f"{experiment.name} on {target.name}; history: {path}")
    _wait_ready(target, progress)
    with recording(target, experiment, path, seed=seed, progress=progress) as live:
        live.wait_steady(DEADLINES.served)
        with under_pgbench(target, experiment, live):
            progress.step(f"every workload is acknowledged; {experiment.steady_s:g} s of it")
            live.hold(experiment.steady_s)
            if experiment.faults or experiment.has_bulk_load:
                broken(live, experiment)
    progress.step("judging")
    return judge(stream(path))


def check(target: Target, experiment: Experiment) -> None:
    """Raise ExperimentError unless the target has all the kinds of workloads and faults."""
    if experiment.crowd and not isinstance(target, RunsPgbench):
        raise ExperimentError(f"{experiment.name}: {target.name} cannot run pgbench, only kind can.")
    if experiment.load and not isinstance(target, Loadable):
        raise ExperimentError(f"{experiment.name}: {target.name} can have no load, only kind can.")
    wanted = [("workload", kind, target.workload_kinds()) for kind in experiment.workloads]
    wanted += [("fault", fault.kind, target.fault_kinds()) for fault in experiment.faults]
    for what, kind, known in wanted:
        if kind not in known:
            there = ", ".join(sorted(known)) or "none"
            raise ExperimentError(
                f"{experiment.name}: {target.name} has no {what} {kind}, there are {there}."
            )


def served(target: Target, experiment: Experiment, progress: Progress) -> Experiment:
    """Return the experiment without the clients that nobody serves here. Raises ExperimentError when none is left."""
    left_out = [kind for kind in experiment.workloads if kind in target.unserved()]
    if not left_out:
        return experiment
    progress.note(
        f"the application is not installed: {', '.join(left_out)} left out, the SQL clients judge alone"
    )
    return experiment.without(left_out)


def described(target: Target, experiment: Experiment, seed: int | None = None) -> Run:
    """Return the first line of a history that begins now. Raises TargetError."""
    is_own = any(fault.kind == COMMAND for fault in experiment.faults)
    return Run(
        run=f"{MARK}-{time.strftime('%H%M%S')}-{uuid.uuid4().hex[:6]}",
        experiment=experiment.name,
        target=target.name,
        began=datetime.now(UTC).isoformat(timespec="seconds"),
        at=time.monotonic(),
        seed=seed,
        bounds=experiment.bounds,
        cores=os.cpu_count() or 0,
        pace=pace(),
        share=experiment.share,
        command=target.fault_kinds().get(COMMAND, "") if is_own else "",
        **asdict(target.facts()),
    )


def pace() -> float:
    """Return how long a fixed loop takes: a machine that others share may be half as fast an hour later."""
    begun = time.thread_time()
    for _ in range(TURNS):
        pass
    return time.thread_time() - begun


def _wait_ready(target: Target, progress: Progress) -> None:
    if not (troubles := troubles_of(target)):
        return
    progress.step("waiting until it is healthy before anything is broken")
    deadline = time.monotonic() + DEADLINES.healthy
    while troubles:
        progress.remind(troubles)
        if time.monotonic() > deadline:
            raise RunError(
                f"{target.name} is not healthy within {DEADLINES.healthy:g} s, so nothing can be tried on it:"
                f" {' '.join(troubles)} Try {HEAL[target.name]}."
            )
        time.sleep(1)
        troubles = troubles_of(target)


@contextmanager
def recording(
    target: Target,
    experiment: Experiment,
    path: Path,
    *,
    seed: int | None = None,
    progress: Progress = SILENT,
) -> Iterator[Recording]:
    """Record what the experiment's clients and the target's observers see until the block ends.

    However it ends, everything that was broken in it is healed. When it ends well, the target is also waited
    for and what it holds is read back, so that the history can be judged. Raises as `run_experiment` does.
    """
    experiment = served(target, experiment, progress)
    begun = described(target, experiment, seed)
    run = begun.run
    load_into = target.load(experiment.workloads, run)
    with History(path) as history, ExitStack() as clients:
        history.append(replace(begun, at=time.monotonic()))
        watch = clients.enter_context(Watch(history))
        for observer in target.observers():
            watch.start(observer)
        load = clients.enter_context(load_into(history))
        faults = Faults(target, run, history, watch, progress)
        live = Recording(target, run, history, load, faults, watch, progress)
        try:
            yield live
        finally:
            faults.heal_all()
        # Although it may have been healthy a moment ago: the last look must come after everything else.
        live.wait_healthy(last=True)
        progress.step("stopping the clients and reading back what is stored")
        clients.close()
        live.read_back()
        if watch.troubles:
            raise RunError(f"{'; '.join(watch.troubles)}. The run says nothing; run it again.")


def under_pgbench(target: Target, experiment: Experiment, live: Recording) -> AbstractContextManager[None]:
    """Run the experiment's pgbench load while the block runs, if it has one."""
    pgbench = experiment.crowd
    if pgbench is None or not isinstance(target, RunsPgbench):
        return nullcontext()
    live.progress.step(
        f"{pgbench.clients} clients of pgbench start, {pgbench.through}: {', then '.join(pgbench.turns)}"
    )
    return target.pgbench(pgbench, experiment.steady_s, live.history)


def broken(live: Recording, experiment: Experiment) -> None:
    """Break and heal on schedule, under the experiment's load, and recover. Raises RunError, TargetError."""
    load, target = experiment.load, live.target
    with ExitStack() as stack:
        work = None
        if load and isinstance(target, Loadable):
            live.progress.step(f"the load begins: {load}")
            if experiment.has_bulk_load:
                work = stack.enter_context(target.bulk_load(load, experiment.load_mb, live.run, live.history))
            else:
                stack.enter_context(target.under_load(load, live.run, live.history))
        live.play(experiment.faults, work)
        recover(live, experiment)


def recover(live: Recording, experiment: Experiment) -> None:
    """Wait until every workload is acknowledged again for a while and the target is healthy, and note what is not."""
    live.progress.step("waiting until every workload is acknowledged again")
    try:
        live.wait_steady(DEADLINES.served)
        live.hold(experiment.steady_s)
    except RunError as error:
        # Not the end: a client that was not served is a finding, which the checkers report.
        live.progress.note(str(error))


@dataclass
class Recording:
    """What can be done while it is recorded."""

    target: Target
    run: str
    history: History
    load: Load
    faults: Faults
    watch: Watch
    progress: Progress
    _looks: HealthLooks | None = field(default=None, init=False)

    @property
    def path(self) -> Path:
        """Where the history is."""
        return self.history.path

    def wait_steady(self, within: float = DEADLINES.first_writes) -> None:
        """Wait until every workload was acknowledged what STEADY_S says. Raises RunError."""
        wanted = {name: rate for name, rate in self.load.rates.items() if not name.startswith(PROBE)}
        before = dict(self.load.counts())

        def missing() -> list[str]:
            now = self.load.counts()
            gained = {name: now.get(name, 0) - before.get(name, 0) for name in wanted}
            return [name for name, rate in wanted.items() if gained[name] < max(1.0, STEADY_S * rate)]

        if not self._until(lambda: not missing(), within):
            names = ", ".join(missing())
            raise RunError(f"Not acknowledged often enough within {within:g} s: {names}.")

    def hold(self, seconds: float) -> None:
        """Let the clients go on."""
        self._until(lambda: False, seconds)

    def inject(self, kind: str, on: str) -> Fault:
        """Break something now. It is healed by `heal`, or else when the recording ends. Raises RunError."""
        return self.faults.inject(kind, on)

    def heal(self, fault: Fault) -> None:
        """Put a fault right unless it is."""
        self.faults.heal(fault)
        self._look()

    def play(self, steps: Sequence[FaultStep], work: BulkWork | None = None) -> None:
        """Break and heal on schedule. Raises RunError."""
        self.faults.play(steps, self._tick, work)
        self._look()

    def wait_healthy(self, within: float = DEADLINES.healthy, *, last: bool = False) -> list[str]:
        """Wait until a look that begins from now on sees no troubles; return those that are left.

        `last`: that look is the last one.
        """
        looks, since = self._look(), time.monotonic()
        if last:
            looks.last_from = since
        self.progress.step("waiting until it is healthy")

        def well() -> bool:
            if looks.newest is None or looks.newest[0] < since:
                return False
            self.progress.remind(looks.newest[1])
            return not looks.newest[1]

        if self._until(well, within):
            return []
        return list(looks.newest[1]) if looks.newest else ["Nobody could look at its health."]

    def _look(self) -> HealthLooks:
        """Begin to look at the health, unless that is done already."""
        if self._looks is None:
            self._looks = HealthLooks(self.target)
            self.watch.start(self._looks)
        return self._looks

    def read_back(self) -> None:
        """Write down what every member holds, and say why that could not be had in full."""
        parts: list[Present] = []

        def ask() -> None:
            # A second try must not double what the first one saw.
            parts.clear()
            for part in self.target.present(self.run):
                parts.append(part)  # noqa: PERF402  what came before an error counts

        try:
            insist(ask, TargetError, DEADLINES.read_back, RETRY_S)
        except TargetError as error:
            self.progress.note(str(error))
        for part in parts:
            self.history.append(part)

    def _tick(self) -> None:
        self.progress.tick(self.load.counts())

    def _until(self, reached: Callable[[], bool], within: float) -> bool:
        deadline = time.monotonic() + within
        while not reached():
            self._tick()
            if (left := deadline - time.monotonic()) <= 0:
                return False
            time.sleep(min(POLL_S, left))
        return True


@dataclass
class _Live:
    fault: Fault
    recorders: list[Running]
    lock: threading.Lock = field(default_factory=threading.Lock)
    healed: bool = False


class Faults:
    """The faults of one run; may be used by several threads at once."""

    def __init__(self, target: Target, run: str, history: History, watch: Watch, progress: Progress) -> None:
        self._target, self._run = target, run
        self._history, self._watch, self._progress = history, watch, progress
        self._live: list[_Live] = []

    def inject(self, kind: str, on: str) -> Fault:
        """Aim a fault now, break it and write it down. Raises RunError."""
        # In the middle of another fault there may be no primary for a moment.
        try:
            fault = insist(lambda: self._target.fault(kind, on), TargetError, DEADLINES.aimed)
        except TargetError as error:
            raise RunError(f"{kind} could not be aimed at {on}: {in_words(error)}") from error
        observers = [self._target.on_node(member, self._run) for member in fault.isolates]
        recorders = [self._watch.start(observer) for observer in observers]
        # One that does not begin in time has its trouble noted.
        by = time.monotonic() + DEADLINES.recording
        for observer in observers:
            observer.begun.wait(max(0.0, by - time.monotonic()))
        # Before it is injected: what is half injected must be healed too.
        self._live.append(_Live(fault, recorders))
        self._progress.step(f"{fault.name} on {fault.on}")
        began = time.monotonic()
        try:
            at = fault.inject()
        except Exception as error:
            self._history.append(FaultMark(fault.name, "inject", began, fault.on))
            raise RunError(f"{fault.name} on {fault.on} could not be injected: {in_words(error)}") from error
        self._history.append(FaultMark(fault.name, "inject", at, fault.on))
        return fault

    def heal(self, fault: Fault) -> None:
        """Put a fault right unless it is, write it down, and collect what was recorded on its node."""
        live = next(live for live in self._live if live.fault is fault)
        with live.lock:
            if live.healed:
                return
            fault.heal()
            live.healed = True
            self._history.append(FaultMark(fault.name, "heal", time.monotonic(), fault.on))
        self._progress.step(f"over: {fault.name} on {fault.on}")
        self._watch.end(*live.recorders)

    def heal_all(self) -> None:
        """Heal what is not healed, the newest first; no signal stops it. Raises RunError when something stays."""
        with unbroken(self._progress.note):
            left = [trouble for live in reversed(self._live) if (trouble := self._heal_hard(live.fault))]
        if left:
            raise RunError(f"{'; '.join(left)}. {HEAL[self._target.name]} puts right what is still broken.")

    def play(
        self, steps: Sequence[FaultStep], meanwhile: Callable[[], None], work: BulkWork | None = None
    ) -> None:
        """Break and heal on schedule, and call `meanwhile` again and again. Raises RunError.

        Each fault has a thread, so that a slow one (a drain) does not keep another from overlapping it. When
        one cannot be injected, or on Ctrl-C, all are healed early. `work` starts when all faults are in force, and
        none is healed before it has ended.
        """
        began, enough = time.monotonic(), threading.Event()
        in_force = [threading.Event() for _ in steps]
        worked = threading.Event()

        def run_work() -> None:
            if work:
                for each in in_force:
                    each.wait()
                if not enough.is_set():
                    work(enough)
            worked.set()

        def one(number: int, step: FaultStep) -> None:
            if step.then_s is not None:
                in_force[number - 1].wait()
            due = began + step.after_s if step.then_s is None else time.monotonic() + step.then_s
            if enough.wait(max(0.0, due - time.monotonic())):
                return
            fault = self.inject(step.kind, step.on)
            in_force[number].set()
            enough.wait(step.hold_s)
            worked.wait()
            self.heal(fault)

        with ThreadPoolExecutor(len(steps) + 1, "fault", likewise()) as pool:
            futures = [pool.submit(one, number, step) for number, step in enumerate(steps)]
            futures.append(pool.submit(run_work))
            try:
                while (now := wait(futures, POLL_S, FIRST_EXCEPTION)).not_done:
                    if any(future.exception() for future in now.done):
                        break
                    meanwhile()
            finally:
                enough.set()
                for each in (*in_force, worked):
                    each.set()
        for future in futures:
            future.result()

    def _heal_hard(self, fault: Fault) -> str:
        why = ""
        for _ in range(HEALS):
            try:
                self.heal(fault)
            except Exception as error:  # noqa: BLE001  whatever it is, the others are healed too
                why = in_words(error)
                self._progress.note(f"{fault.name} on {fault.on} is not healed yet: {why}")
                time.sleep(RETRY_S)
            else:
                return ""
        return f"{fault.name} on {fault.on} could not be healed: {why}"
