"""One run of an experiment: start clients, inject and heal faults, wait for recovery, read back and check.

The target is the system under test. A history is the log of all events of one run. To heal a fault is to undo it. A
recorder is a script that samples an instance, and tries to write to it, from inside its container.
"""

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
from functools import partial
from pathlib import Path

from kube_flask.chaos.checkers.judge import judge
from kube_flask.chaos.checkers.verdict import Verdict
from kube_flask.chaos.clients.ledger import one_line_error
from kube_flask.chaos.clients.scheduling import priority_initializer
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.events import FaultMark, Present, Run
from kube_flask.chaos.experiment import Experiment, ExperimentError, FaultStep
from kube_flask.chaos.history import History, stream
from kube_flask.chaos.observers.watch import HealthObserver, Running, Watch, health_problems
from kube_flask.chaos.progress import HEAL, SILENT, Progress, RunError, while_healing
from kube_flask.chaos.target import (
    MARK,
    BulkWork,
    Fault,
    Load,
    Loadable,
    RunsPgbench,
    Target,
    TargetError,
    Timed,
    retry_call,
)

POLL_S = 0.25
RETRY_S = 1.0
HEAL_ATTEMPTS = 3
"""How often a heal is attempted. A cluster that has just recovered may reject the first attempt."""
STEADY_S = 1.0
"""A workload is steady once as many operations have succeeded as it starts in this many seconds."""
BENCHMARK_LOOPS = 2_000_000
PROBE = "probe"
"""Name prefix of the workloads that also write to standbys, and so are expected to fail."""
COMMAND = "command"
"""The fault kind of a user's --inject command. `Target.fault_kinds` maps it to the command's text."""


def run_experiment(
    target: Target, experiment: Experiment, path: Path, seed: int | None = None, progress: Progress = SILENT
) -> Verdict:
    """Run the experiment once on an entered target, record the history at `path`, and return its verdict.

    Raises:
        ExperimentError: the target does not support one of the workloads or faults.
        TargetError: the target cannot be used.
        RunError: the run is invalid. Its history is kept for inspection.

    """
    check(target, experiment)
    progress.step(f"{experiment.name} on {target.name}; history: {path}")
    wait_ready(target, progress)
    with recording(target, experiment, path, seed=seed, progress=progress) as live:
        live.wait_steady(DEADLINES.served)
        with under_pgbench(target, experiment, live):
            progress.step(f"all workloads are running; {experiment.steady_s:g} s of steady load")
            live.hold(experiment.steady_s)
            if experiment.faults or experiment.has_bulk_load:
                inject_under_load(live, experiment)
    progress.step("checking the history")
    return judge(stream(path))


def check(target: Target, experiment: Experiment) -> None:
    """Raise ExperimentError unless the target supports all of the experiment's workloads, loads and faults."""
    if experiment.crowd and not isinstance(target, RunsPgbench):
        raise ExperimentError(f"{experiment.name}: {target.name} cannot run pgbench, only kind can.")
    if experiment.load and not isinstance(target, Loadable):
        raise ExperimentError(
            f"{experiment.name}: {target.name} cannot run a background load, only kind can."
        )
    if experiment.timeout_s and target.name == "gke":
        raise ExperimentError(f"{experiment.name}: gke cannot set timeout_s, only kind and --dsn can.")
    wanted = [("workload", kind, target.workload_kinds()) for kind in experiment.workloads]
    wanted += [("fault", fault.kind, target.fault_kinds()) for fault in experiment.faults]
    for what, kind, known in wanted:
        if kind not in known:
            there = ", ".join(sorted(known)) or "none"
            raise ExperimentError(
                f"{experiment.name}: {target.name} has no {what} {kind}; available: {there}."
            )


def served(target: Target, experiment: Experiment, progress: Progress) -> Experiment:
    """Drop the HTTP workloads if the demo application is not installed. Raises ExperimentError if none is left."""
    left_out = [kind for kind in experiment.workloads if kind in target.unserved()]
    if not left_out:
        return experiment
    progress.note(
        f"the demo application is not installed: skipping {', '.join(left_out)}; only SQL clients run"
    )
    return experiment.without(left_out)


def described(target: Target, experiment: Experiment, seed: int | None = None) -> Run:
    """Return the `Run` event that starts a new history. Raises TargetError."""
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
    """Return the CPU time of a fixed loop. A shared machine's speed can halve within an hour, so runs record it."""
    begun = time.thread_time()
    for _ in range(BENCHMARK_LOOPS):
        pass
    return time.thread_time() - begun


def wait_ready(target: Target, progress: Progress) -> None:
    """Wait until the target is healthy. Raises RunError."""
    if not (troubles := health_problems(target)):
        return
    progress.step("waiting for the target to be healthy before injecting faults")
    deadline = time.monotonic() + DEADLINES.healthy
    while troubles:
        progress.remind(troubles)
        if time.monotonic() > deadline:
            raise RunError(
                f"{target.name} is not healthy within {DEADLINES.healthy:g} s, so the experiment cannot start:"
                f" {' '.join(troubles)} Try {HEAL[target.name]}."
            )
        time.sleep(1)
        troubles = health_problems(target)


@contextmanager
def recording(
    target: Target,
    experiment: Experiment,
    path: Path,
    *,
    seed: int | None = None,
    progress: Progress = SILENT,
    clients: Callable[[str, History], Load] | None = None,
) -> Iterator[Recording]:
    """Run the experiment's clients and the target's observers during the block, and record what they see.

    Faults injected in the block are always healed. If the block does not raise, this also waits until the target is
    healthy and reads back the stored rows, which the checkers need. Raises the same errors as `run_experiment`.
    `clients` builds other clients than the target's, from the run's ID and its history.
    """
    experiment = served(target, experiment, progress)
    begun = described(target, experiment, seed)
    run = begun.run
    load_into = partial(clients, run) if clients else target.load(experiment, run)
    with History(path) as history, ExitStack() as running:
        history.append(replace(begun, at=time.monotonic()))
        watch = running.enter_context(Watch(history))
        for observer in target.observers():
            watch.start(observer)
        load = running.enter_context(load_into(history))
        if status := target.status_observer(begun.members, load):
            # It polls the clients, so it must stop before they do.
            running.callback(watch.end, watch.start(status))
        faults = Faults(target, run, history, watch, progress)
        live = Recording(target, run, history, load, faults, watch, progress)
        try:
            yield live
        finally:
            faults.heal_all()
        # Check even if the target was healthy a moment ago: the last health event must follow every fault.
        live.wait_healthy(last=True)
        progress.step("stopping the clients and reading back the stored rows")
        running.close()
        live.read_back()
        if watch.troubles:
            raise RunError(f"{'; '.join(watch.troubles)}. The run is invalid; run it again.")


def under_pgbench(target: Target, experiment: Experiment, live: Recording) -> AbstractContextManager[None]:
    """Run the experiment's pgbench load while the block runs, if it has one."""
    pgbench = experiment.crowd
    if pgbench is None or not isinstance(target, RunsPgbench):
        return nullcontext()
    live.progress.step(
        f"starting {pgbench.clients} pgbench clients ({pgbench.through}): {', then '.join(pgbench.turns)}"
    )
    return target.pgbench(pgbench, experiment.steady_s, live.history)


def inject_under_load(live: Recording, experiment: Experiment) -> None:
    """Inject and heal the faults under the experiment's load, then recover. Raises RunError and TargetError."""
    load, target = experiment.load, live.target
    with ExitStack() as stack:
        work = None
        if load and isinstance(target, Loadable):
            live.progress.step(f"starting the background load: {load}")
            if experiment.has_bulk_load:
                work = stack.enter_context(target.bulk_load(load, experiment.load_mb, live.run, live.history))
            else:
                stack.enter_context(target.under_load(load, live.run, live.history))
        live.play(experiment.faults, work)
        recover(live, experiment)


def recover(live: Recording, experiment: Experiment) -> None:
    """Wait until every workload succeeds again, then let the clients run for `steady_s`. A timeout is only noted."""
    live.progress.step("waiting for all workloads to recover")
    try:
        live.wait_steady(DEADLINES.served)
        live.hold(experiment.steady_s)
    except RunError as error:
        # Carry on: the checkers report a workload that did not recover as a finding.
        live.progress.note(str(error))


@dataclass
class Recording:
    """A run in progress. Experiments and e2e tests use it to inject faults and to wait for recovery."""

    target: Target
    run: str
    history: History
    load: Load
    faults: Faults
    watch: Watch
    progress: Progress
    _checks: HealthObserver | None = field(default=None, init=False)

    @property
    def path(self) -> Path:
        """The path of the history file."""
        return self.history.path

    def wait_steady(self, within: float = DEADLINES.first_writes) -> None:
        """Wait until every workload has completed STEADY_S seconds' worth of operations. Raises RunError."""
        wanted = {name: rate for name, rate in self.load.rates.items() if not name.startswith(PROBE)}
        before = dict(self.load.counts())

        def missing() -> list[str]:
            now = self.load.counts()
            gained = {name: now.get(name, 0) - before.get(name, 0) for name in wanted}
            return [name for name, rate in wanted.items() if gained[name] < max(1.0, STEADY_S * rate)]

        if not self._until(lambda: not missing(), within):
            names = ", ".join(missing())
            raise RunError(f"Too few operations succeeded within {within:g} s: {names}.")

    def hold(self, seconds: float) -> None:
        """Let the clients run for this long."""
        self._until(lambda: False, seconds)

    def inject(self, kind: str, on: str) -> Fault:
        """Inject a fault now. `heal` undoes it, or else the end of the recording does. Raises RunError."""
        return self.faults.inject(kind, on)

    def heal(self, fault: Fault) -> None:
        """Heal a fault, unless it is already healed."""
        self.faults.heal(fault)
        self._health_checks()

    def play(self, steps: Sequence[FaultStep], work: BulkWork | None = None) -> None:
        """Inject and heal faults on their schedule. Raises RunError."""
        self.faults.play(steps, self._tick, work)
        self._health_checks()

    def wait_healthy(self, within: float = DEADLINES.healthy, *, last: bool = False) -> list[str]:
        """Wait for a health check that starts after this call and finds no problem. Return the remaining problems.

        With `last`, health checking stops after that check.
        """
        checks, since = self._health_checks(), time.monotonic()
        if last:
            checks.last_from = since
        self.progress.step("waiting for the target to be healthy")

        def is_healthy() -> bool:
            if checks.newest is None or checks.newest[0] < since:
                return False
            self.progress.remind(checks.newest[1])
            return not checks.newest[1]

        if self._until(is_healthy, within):
            return []
        return list(checks.newest[1]) if checks.newest else ["No health check completed."]

    def _health_checks(self) -> HealthObserver:
        """Start the periodic health checks, unless they are already running."""
        if self._checks is None:
            self._checks = HealthObserver(self.target)
            self.watch.start(self._checks)
        return self._checks

    def read_back(self) -> None:
        """Record the rows that each instance has stored. If some cannot be read, print why."""
        parts: list[Present] = []

        def read_all() -> None:
            # A retry must not duplicate the rows of the previous attempt.
            parts.clear()
            for part in self.target.present(self.run):
                parts.append(part)  # noqa: PERF402  keeps the parts read before an error

        try:
            retry_call(read_all, TargetError, DEADLINES.read_back, RETRY_S)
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
class _InjectedFault:
    fault: Fault
    recorders: list[Running]
    lock: threading.Lock = field(default_factory=threading.Lock)
    healed: bool = False


class Faults:
    """Injects and heals the faults of one run, and records them in the history. Thread-safe."""

    def __init__(self, target: Target, run: str, history: History, watch: Watch, progress: Progress) -> None:
        self._target, self._run = target, run
        self._history, self._watch, self._progress = history, watch, progress
        self._live: list[_InjectedFault] = []

    def inject(self, kind: str, on: str, hold_s: float = 0.0) -> Fault:
        """Resolve what the fault hits, inject it and record it. `hold_s` is its duration, if known. Raises RunError."""
        # Retry, because another fault may have left the cluster without a primary for a moment.
        try:
            fault = retry_call(lambda: self._target.fault(kind, on), TargetError, DEADLINES.aimed)
        except TargetError as error:
            raise RunError(f"{kind} found nothing to hit for {on}: {one_line_error(error)}") from error
        if isinstance(fault, Timed):
            fault.end_after(hold_s)
        return self.apply(fault)

    def apply(self, fault: Fault) -> Fault:
        """Inject a fault and record it. Raises RunError."""
        observers = [self._target.on_node(member, self._run) for member in fault.isolates]
        recorders = [self._watch.start(observer) for observer in observers]
        # Wait for each recorder's first sample. One that starts too late is reported in `Watch.troubles`.
        by = time.monotonic() + DEADLINES.recording
        for observer in observers:
            observer.begun.wait(max(0.0, by - time.monotonic()))
        # Register the fault first, so that a partial injection is healed too.
        self._live.append(_InjectedFault(fault, recorders))
        self._progress.step(f"{fault.name} on {fault.on}")
        began = time.monotonic()
        try:
            at = fault.inject()
        except Exception as error:
            self._history.append(FaultMark(fault.name, "inject", began, fault.on))
            raise RunError(
                f"{fault.name} on {fault.on} could not be injected: {one_line_error(error)}"
            ) from error
        self._history.append(FaultMark(fault.name, "inject", at, fault.on))
        return fault

    def heal(self, fault: Fault) -> None:
        """Heal a fault unless it is already healed, record that, and collect the samples taken on its node."""
        live = next(live for live in reversed(self._live) if live.fault is fault)
        with live.lock:
            if live.healed:
                return
            fault.heal()
            live.healed = True
            self._history.append(FaultMark(fault.name, "heal", time.monotonic(), fault.on))
        self._progress.step(f"fault ended: {fault.name} on {fault.on}")
        self._watch.end(*live.recorders)

    def heal_all(self) -> None:
        """Heal all remaining faults, newest first, with signals deferred. Raises RunError if one cannot be healed."""
        with while_healing(self._progress.note):
            left = [
                trouble for live in reversed(self._live) if (trouble := self._heal_with_retries(live.fault))
            ]
        if left:
            raise RunError(f"{'; '.join(left)}. {HEAL[self._target.name]} undoes the remaining faults.")

    def play(
        self, steps: Sequence[FaultStep], meanwhile: Callable[[], None], work: BulkWork | None = None
    ) -> None:
        """Inject and heal faults on their schedule, calling `meanwhile` periodically. Raises RunError.

        Each fault has its own thread, so that a slow one (a drain) does not delay one that should overlap it. If an
        injection fails, or on Ctrl-C, all faults are healed early. `work` starts once all faults are injected, and no
        fault is healed before it ends.
        """
        began, abort = time.monotonic(), threading.Event()
        injected = [threading.Event() for _ in steps]
        worked = threading.Event()

        def run_work() -> None:
            if work:
                for each in injected:
                    each.wait()
                if not abort.is_set():
                    work(abort)
            worked.set()

        def one(number: int, step: FaultStep) -> None:
            if step.then_s is not None:
                injected[number - 1].wait()
            due = began + step.after_s if step.then_s is None else time.monotonic() + step.then_s
            if abort.wait(max(0.0, due - time.monotonic())):
                return
            # Bulk work keeps the faults in place until it has finished.
            fault = self.inject(step.kind, step.on, 0.0 if work else step.hold_s)
            injected[number].set()
            abort.wait(step.hold_s)
            worked.wait()
            self.heal(fault)

        with ThreadPoolExecutor(len(steps) + 1, "fault", priority_initializer()) as pool:
            try:
                # An interrupt inside `submit` could leave a running thread that the pool does not wait for.
                with while_healing(self._progress.note):
                    futures = [pool.submit(one, number, step) for number, step in enumerate(steps)]
                    futures.append(pool.submit(run_work))
                while (now := wait(futures, POLL_S, FIRST_EXCEPTION)).not_done:
                    if any(future.exception() for future in now.done):
                        break
                    meanwhile()
            finally:
                abort.set()
                for each in (*injected, worked):
                    each.set()
        for future in futures:
            future.result()

    def _heal_with_retries(self, fault: Fault) -> str:
        why = ""
        for _ in range(HEAL_ATTEMPTS):
            try:
                self.heal(fault)
            except Exception as error:  # noqa: BLE001  no error may keep the other faults from being healed
                why = one_line_error(error)
                self._progress.note(f"{fault.name} on {fault.on} is not healed yet: {why}")
                time.sleep(RETRY_S)
            else:
                return ""
        return f"{fault.name} on {fault.on} could not be healed: {why}"
