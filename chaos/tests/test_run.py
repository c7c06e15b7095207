"""Real runs against a local PostgreSQL, with shell commands as faults."""

import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import cast

import pytest

from chaos.conftest import Aim, Postgres
from kube_flask.base.signals import interrupted_by_signals
from kube_flask.chaos import run
from kube_flask.chaos.checkers.verdict import Verdict
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.events import FaultMark, Health, Operation, Present, Run
from kube_flask.chaos.experiment import Experiment, ExperimentError, FaultStep
from kube_flask.chaos.history import History, read
from kube_flask.chaos.observers.status import StatusObserver
from kube_flask.chaos.observers.watch import Watch
from kube_flask.chaos.progress import Progress, RunError
from kube_flask.chaos.run import Faults, recording, run_experiment
from kube_flask.chaos.target import Fault, Observer, Target, TargetError
from kube_flask.chaos.targets.dsn import DsnTarget, ShellFault

WORKLOADS = {"ledger-read": 5.0, "ledger": 5.0}
"""Low rates, because each operation opens a connection, which is expensive."""
QUICK = Experiment(
    name="quick", promise="Nothing is lost.", workloads=WORKLOADS, steady_s=0.1, bounds={"write_gap": 10}
)
BROKEN = QUICK.with_faults([FaultStep(kind="command", on="endpoint")])
pytestmark = pytest.mark.usefixtures("hurried")


def judged(target: DsnTarget, experiment: Experiment, path: Path) -> Verdict:
    with target:
        return run_experiment(target, experiment, path, seed=7)


@pytest.mark.full
def test_crash_recovery_loses_no_acknowledged_write(
    aim: Aim, psql: str, postgres: Postgres, tmp_path: Path
) -> None:
    # Checkpoint first, so that crash recovery replays only this run's WAL and not that of earlier tests.
    postgres.query("CHECKPOINT")
    checkpointer = "SELECT pid FROM pg_stat_activity WHERE backend_type = 'checkpointer'"
    experiment = BROKEN.model_copy(update={"workloads": {**WORKLOADS, "ledger-session": 50.0}})
    verdict = judged(aim(f'kill -9 $({psql} -c "{checkpointer}")'), experiment, path := tmp_path / "h.jsonl")
    assert verdict.passed, (verdict.findings, verdict.invalid_because)
    assert verdict.figures["write_gap.ledger-session"] > 0.02
    run, *events = read(path)
    assert isinstance(run, Run)
    assert (run.experiment, run.target, run.seed) == ("quick", "dsn", 7)
    assert [e.action for e in events if isinstance(e, FaultMark)] == ["inject", "heal"]
    last = max(e.completed for e in events if isinstance(e, Operation))
    assert all(e.at > last for e in events if isinstance(e, Present))
    assert any(isinstance(e, Health) and not e.troubles for e in events)


@pytest.mark.full
def test_clients_wait_for_as_long_as_the_experiment_says(aim: Aim, psql: str, tmp_path: Path) -> None:
    target, path = aim(f'{psql} -c "LOCK chaos_ledger; SELECT pg_sleep(1.5)"'), tmp_path / "h.jsonl"
    experiment = BROKEN.model_copy(update={"timeout_s": 10})
    assert judged(target, experiment, path).figures["write_gap.ledger"] > 1
    assert {e.outcome for e in read(path) if isinstance(e, Operation)} == {"ok"}
    target.name = "gke"
    with pytest.raises(ExperimentError, match="gke cannot set timeout_s"):
        run.check(target, experiment)


def test_failed_injection_is_healed_and_invalidates_the_run(aim: Aim, tmp_path: Path) -> None:
    target = aim("false", f"touch {tmp_path}/healed")
    with pytest.raises(RunError, match=r"command on endpoint could not be injected: .* exited with 1"):
        judged(target, BROKEN, tmp_path / "h.jsonl")
    assert (tmp_path / "healed").exists()


def test_sigterm_heals_the_fault_and_skips_the_read_back(
    aim: Aim, postgres: Postgres, tmp_path: Path
) -> None:
    def interrupted() -> None:
        with interrupted_by_signals(), aim("kill -TERM $PPID", f"touch {tmp_path}/healed") as target:
            run_experiment(target, held, path)

    held = QUICK.with_faults([FaultStep(kind="command", on="endpoint", hold_s=60)])
    path = tmp_path / "h.jsonl"
    with pytest.raises(KeyboardInterrupt, match="SIGTERM"):
        interrupted()
    run, *events = read(path)
    assert isinstance(run, Run)
    assert (tmp_path / "healed").exists()
    assert [e.action for e in events if isinstance(e, FaultMark)] == ["inject", "heal"]
    assert not any(isinstance(e, Present) for e in events)


def test_recording_heals_faults_that_the_caller_left(aim: Aim, tmp_path: Path) -> None:
    path = tmp_path / "h.jsonl"
    with aim("true", f"touch {tmp_path}/healed") as target, recording(target, QUICK, path) as live:
        live.wait_steady()
        live.inject("command", "endpoint")
        assert not (tmp_path / "healed").exists()
    assert (tmp_path / "healed").exists()
    assert any(isinstance(e, Present) and e.last for e in read(path))


def test_crashed_observer_invalidates_the_run(
    aim: Aim, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Blind:
        name = "eye"

        def observe(self, history: History, stop: object) -> None:
            raise ValueError("no light")

    blind: list[Observer] = [Blind()]
    monkeypatch.setattr(DsnTarget, "observers", lambda self: blind)
    with pytest.raises(RunError, match=r"observer eye broke: ValueError: no light\. The run is invalid"):
        judged(aim(), QUICK, tmp_path / "h.jsonl")


def test_unsupported_fault_or_workload_is_rejected_before_recording(aim: Aim, tmp_path: Path) -> None:
    path = tmp_path / "h.jsonl"
    with pytest.raises(ExperimentError, match=r"quick: dsn has no fault command; available: none\."):
        judged(aim(), BROKEN, path)
    todos = QUICK.model_copy(update={"workloads": {"todos": 1}})
    with pytest.raises(ExperimentError, match="dsn has no workload todos; available: ledger, ledger-read"):
        judged(aim(), todos, path)
    assert not path.exists()


class Shell:
    """A target whose faults are shell commands: `on` is the inject command, and each heal appends it to a file."""

    name = "kind"

    def __init__(self, healed: Path) -> None:
        self.healed = healed

    def fault(self, kind: str, on: str) -> Fault:
        if kind != "shell":
            raise TargetError(f"nobody is {kind} now.")
        return ShellFault(on, f"echo '{on}' >>{self.healed}", print, name=kind, on=on)


OPEN: dict[Path, History] = {}
"""The open histories, by path."""


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "history.jsonl"


@pytest.fixture
def faults(tmp_path: Path, path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Faults]:
    monkeypatch.setattr(run, "RETRY_S", 0.0)
    with History(path) as history, Watch(history) as watch:
        monkeypatch.setitem(OPEN, path, history)
        yield Faults(cast(Target, Shell(tmp_path / "healed")), "run", history, watch, Progress())


def marks(path: Path) -> list[tuple[str, str]]:
    OPEN[path].__exit__(None)  # flushes all queued events to the file
    return [(mark.action, mark.on) for mark in read(path) if isinstance(mark, FaultMark)]


def shell(on: str, after_s: float = 0, hold_s: float = 0) -> FaultStep:
    return FaultStep(kind="shell", on=on, after_s=after_s, hold_s=hold_s)


def interrupt_at(file: Path) -> Callable[[], None]:
    """Return a callback that simulates Ctrl-C once the file has content, so that ordering needs no sleeps."""

    def check() -> None:
        if file.exists() and file.read_text():
            raise KeyboardInterrupt

    return check


def test_faults_are_injected_and_healed_no_earlier_than_scheduled(faults: Faults, path: Path) -> None:
    began = time.monotonic()
    faults.play([shell("true", 0.2, 0.3), shell(":", 0, 0.4)], lambda: None)
    assert len(marks(path)) == 4
    at = {(mark.action, mark.on): mark.at for mark in read(path) if isinstance(mark, FaultMark)}
    assert at["inject", "true"] >= began + 0.2
    assert at["heal", "true"] >= at["inject", "true"] + 0.3
    assert at["heal", ":"] >= at["inject", ":"] + 0.4


def test_step_scheduled_later_does_not_delay_the_next_step(
    faults: Faults, tmp_path: Path, path: Path
) -> None:
    with pytest.raises(KeyboardInterrupt):
        faults.play([shell("true", 60), shell(":")], interrupt_at(tmp_path / "healed"))
    assert marks(path) == [("inject", ":"), ("heal", ":")]


def test_slow_injection_does_not_block_an_overlapping_fault(faults: Faults, tmp_path: Path) -> None:
    slow = f"until [ -s {tmp_path}/healed ]; do sleep 0.01; done"
    faults.play([shell(slow), shell("true")], lambda: None)
    assert (tmp_path / "healed").read_text().splitlines() == ["true", slow]


def test_then_s_waits_for_the_previous_injection(faults: Faults, tmp_path: Path) -> None:
    first, second = f"sleep 0.3; touch {tmp_path}/broken", f"test -e {tmp_path}/broken"
    steps = [shell(first, 0, 60), FaultStep(kind="shell", on=second, then_s=0.1)]
    with pytest.raises(KeyboardInterrupt):
        faults.play(steps, interrupt_at(tmp_path / "healed"))
    assert (tmp_path / "healed").read_text().splitlines() == [second, first]


def test_then_s_step_is_skipped_if_the_previous_injection_fails(faults: Faults, path: Path) -> None:
    with pytest.raises(RunError):
        faults.play([shell("false"), FaultStep(kind="shell", on="true", then_s=60)], lambda: None)
    assert marks(path) == [("inject", "false")]


def test_failed_injection_is_healed_and_ends_other_faults_early(
    faults: Faults, tmp_path: Path, path: Path
) -> None:
    with pytest.raises(RunError, match=r"shell on false could not be injected: .* exited with 1"):
        faults.play([shell("true", 0, 60), FaultStep(kind="shell", on="false", then_s=0)], lambda: None)
    faults.heal_all()
    assert (tmp_path / "healed").read_text() == "true\nfalse\n"
    assert marks(path) == [("inject", "true"), ("inject", "false"), ("heal", "true"), ("heal", "false")]


def test_a_bulk_load_runs_between_the_last_injection_and_the_first_heal(
    faults: Faults, tmp_path: Path
) -> None:
    log = tmp_path / "healed"

    def work(stop: threading.Event) -> None:
        stop.wait(0.2)
        with log.open("a") as file:
            file.write("load\n")

    faults.play([shell("true"), shell(f"sleep 0.3; echo injected >> {log}")], lambda: None, work)
    assert log.read_text().splitlines()[:2] == ["injected", "load"]


def test_an_interrupt_stops_a_bulk_load_and_heals(faults: Faults, tmp_path: Path, path: Path) -> None:
    stopped = []

    def work(stop: threading.Event) -> None:
        (tmp_path / "began").write_text("yes")
        stopped.append(stop.wait(20))

    with pytest.raises(KeyboardInterrupt):
        faults.play([shell("true")], interrupt_at(tmp_path / "began"), work)
    assert (stopped, marks(path)) == ([True], [("inject", "true"), ("heal", "true")])


def test_an_interrupt_heals_early(faults: Faults, tmp_path: Path) -> None:
    command = f"echo so >{tmp_path}/broken"
    with pytest.raises(KeyboardInterrupt):
        faults.play([shell(command, 0, 60)], interrupt_at(tmp_path / "broken"))
    assert (tmp_path / "healed").read_text().splitlines() == [command]


def test_faults_are_healed_newest_first_and_only_once(faults: Faults, tmp_path: Path) -> None:
    first, _second = faults.inject("shell", "true"), faults.inject("shell", ":")
    faults.heal_all()
    faults.heal(first)
    faults.heal_all()
    assert (tmp_path / "healed").read_text() == ":\ntrue\n"


def test_failed_heal_is_reported_and_other_faults_are_still_healed(
    faults: Faults, tmp_path: Path, path: Path
) -> None:
    faults.inject("shell", "true")
    stuck = faults.inject("shell", ":")
    cast(ShellFault, stuck).heal_command = "false"
    with pytest.raises(RunError, match=r"^shell on : could not be healed: .* `kube-flask chaos heal` undoes"):
        faults.heal_all()
    assert marks(path)[2:] == [("heal", "true")]


def test_fault_with_nothing_to_hit_is_reported(faults: Faults, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(run, "DEADLINES", replace(DEADLINES, aimed=0.0))
    with pytest.raises(RunError, match="primary found nothing to hit for postgres-9: nobody is primary now"):
        faults.inject("primary", "postgres-9")


def test_faults_can_be_injected_from_several_threads(faults: Faults, path: Path) -> None:
    threads = [threading.Thread(target=faults.inject, args=("shell", f": {n}")) for n in range(5)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    faults.heal_all()
    assert sorted(marks(path)) == sorted((a, f": {n}") for a in ("heal", "inject") for n in range(5))


@pytest.mark.full
def test_a_status_that_stays_healthy_while_commits_are_refused_fails_the_run(
    aim: Aim, psql: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    always_healthy = ["echo", '{"healthy": true, "why": []}']
    monkeypatch.setattr(
        DsnTarget,
        "status_observer",
        lambda _, members, load: StatusObserver(members, lambda _: lambda _: always_healthy, load),
    )
    for name, seconds in {"NOTICED_S": 0.5, "PAUSE_S": 0.1, "POLL_S": 0.1}.items():
        monkeypatch.setattr(f"kube_flask.chaos.observers.status.{name}", seconds)
    for name in ("NOTICED_S", "LAG_S"):
        monkeypatch.setattr(f"kube_flask.chaos.checkers.status.{name}", 0.5)
    alter = f"{psql} -c 'SET default_transaction_read_only = off' -c 'ALTER ROLE todo {{}}'"
    target = aim(
        *map(alter.format, ("SET default_transaction_read_only = on", "RESET default_transaction_read_only"))
    )
    experiment = QUICK.with_faults([FaultStep(kind="command", on="endpoint", hold_s=3)])
    verdict = judged(target, experiment, tmp_path / "h.jsonl")
    assert verdict.valid
    assert [found.checker for found in verdict.findings] == ["false-healthy"]
