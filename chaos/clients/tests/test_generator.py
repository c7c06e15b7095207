import asyncio
import os
import signal
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Sequence
from pathlib import Path

import pytest

from chaos.clients.tests.driving import (
    PATIENCE_S,
    FakeWorkload,
    acknowledged,
    drive,
    eventually,
    operations,
    recorded,
)
from chaos.conftest import Postgres
from kube_flask.chaos.checkers.gaps import LATE_S, quantile
from kube_flask.chaos.clients import generator
from kube_flask.chaos.clients.generator import DEADLINE, Generator, LocalLoad, in_thread, wait_for_fd
from kube_flask.chaos.clients.ledger import Ledger, LedgerReads, Probe
from kube_flask.chaos.events import Attempt, Decision, Operation, Read
from kube_flask.chaos.history import History, read
from kube_flask.chaos.target import TargetError

PROMISED_S = 0.01


class Broken(FakeWorkload):
    async def attempt(self, number: int) -> Attempt:
        raise ZeroDivisionError("broken")


def late(done: Sequence[Operation | Read]) -> float:
    return quantile((op.sent - op.intended for op in done), 0.99)


def test_blocked_attempts_do_not_delay_the_schedule(tmp_path: Path) -> None:
    done = recorded(tmp_path / "h", "r", [FakeWorkload(takes_s=0.3)], acknowledged("made", 10))
    intended = sorted(op.intended for op in done)
    assert len(done) > 30  # a closed-loop schedule would have started only 10
    assert intended == pytest.approx([intended[0] + n / 100 for n in range(len(done))])


class Silent(FakeWorkload):
    newest = 0

    async def attempt(self, number: int) -> Attempt:
        self.newest = number
        await asyncio.sleep(self.takes_s)
        return Attempt("fail", DEADLINE)


def test_the_rate_drops_while_every_attempt_times_out(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(generator, "SLOW_DOWN_AFTER_S", 0.2)
    silent = Silent(takes_s=0.05)
    done = recorded(tmp_path / "h", "r", [silent], lambda _: silent.newest >= 100)
    later = [op.value for op in done if op.intended > done[0].sent + 0.2]
    assert later[0] == "r-100", "expected one attempt a second instead of 100"


def test_latency_counts_from_the_intended_start(tmp_path: Path) -> None:
    done = recorded(tmp_path / "h", "r", [FakeWorkload(takes_s=0.1)], acknowledged("made", 1))
    assert all(op.latency >= 0.1 and op.intended <= op.sent for op in done)


def test_a_blocked_generator_records_its_lateness(tmp_path: Path) -> None:
    done = recorded(tmp_path / "h", "r", [FakeWorkload(blocks_s=0.08)], acknowledged("made", 10))
    assert late(done) > LATE_S


def test_every_value_is_tried_once_and_attempts_in_flight_are_awaited(tmp_path: Path) -> None:
    made = FakeWorkload(takes_s=0.1)
    done = recorded(tmp_path / "h", "r", [made], acknowledged("made", 5))
    expected = Counter(f"r-{number}" for number in range(len(done)))
    assert Counter(op.value for op in done) == Counter(made.finished) == expected


def test_the_schedule_begins_when_the_sessions_are_open(tmp_path: Path) -> None:
    made = FakeWorkload(opens_s=0.1)
    done = recorded(tmp_path / "h", "r", [made], acknowledged("made", 1))
    assert min(op.intended for op in done) >= made.opened_at


def test_the_schedule_starts_even_if_sessions_cannot_be_opened(tmp_path: Path) -> None:
    stuck = FakeWorkload(opens_s=60, timeout_s=0.1)
    assert recorded(tmp_path / "h", "r", [stuck], acknowledged("made", 1))
    assert stuck.closed


def test_a_workload_may_have_nothing_to_do(tmp_path: Path) -> None:
    done = recorded(tmp_path / "h", "r", [FakeWorkload(skips=True)], acknowledged("made", 3))
    assert {op.value for op in done} == {f"r-{2 * number}" for number in range(len(done))}


def test_an_exception_in_a_workload_is_raised_and_not_recorded(tmp_path: Path) -> None:
    with pytest.raises(ZeroDivisionError):
        recorded(tmp_path / "h", "r", [Broken()], acknowledged("made", 1))


def test_workload_names_must_be_unique(tmp_path: Path) -> None:
    with History(tmp_path / "h") as history, pytest.raises(ValueError, match="must be unique"):
        Generator([FakeWorkload(), FakeWorkload()], history, "r")


def test_all_workloads_together_lose_nothing_on_a_healthy_server(postgres: Postgres, tmp_path: Path) -> None:
    ends, login = [postgres.endpoint], postgres.login
    # Long timeouts, because this test is not about latency on a busy machine.
    fresh, opened = Ledger("fresh", 20, ends, login, 20), Ledger("opened", 20, ends, login, 20, sessions=5)
    reads = LedgerReads("reads", 20, ends, login, fresh, fresh=True, timeout_s=20)
    probe = Probe("here", postgres.endpoint, login)
    probe.timeout_s = 20
    done = recorded(tmp_path / "h", "all", [fresh, opened, reads, probe], acknowledged("probe@here", 3))
    assert {op.outcome for op in done} == {"ok"}
    assert {op.server for op in done} == {"here"}
    assert postgres.stored("all") == sorted(op.value for op in done if isinstance(op, Operation))
    assert all(read.found for read in done if isinstance(read, Read) and read.value in _before(done, read))


def _before(done: Sequence[Operation | Read], read: Read) -> set[str]:
    """Return the values whose writes had completed when the read started."""
    return {op.value for op in done if isinstance(op, Operation) and op.completed < read.sent}


@pytest.mark.full
def test_200_operations_a_second_use_less_than_half_a_core(postgres: Postgres, tmp_path: Path) -> None:
    """The rate is well above the experiments' 56 operations a second, and well below the 1,000 that saturate a core.

    The test measures the clients' CPU time, which does not depend on the machine's load. How late operations start does
    depend on it, and is checked in each history instead.
    """
    rate = 200
    ledger = Ledger("opened", rate, [postgres.endpoint], postgres.login, sessions=64)
    with History(tmp_path / "h") as history, Generator([ledger], history, "fast") as generator:
        eventually(lambda: acknowledged("opened", 1)(generator))
        needed, began = time.process_time(), time.monotonic()
        eventually(lambda: acknowledged("opened", 2 * rate)(generator))
        share = (time.process_time() - needed) / (time.monotonic() - began)
    assert share < 0.5
    done = operations(tmp_path / "h")
    assert quantile((op.sent - op.intended for op in done), 0.5) <= PROMISED_S
    assert len(done) / (done[-1].intended - done[0].intended) == pytest.approx(rate, rel=0.05)


LATE = Attempt("unknown", "late")


def soon() -> float:
    return time.monotonic() + 0.02


def never() -> float:
    return time.monotonic() + 20


async def is_readable(fd: int, deadline: float) -> bool:
    try:
        await wait_for_fd(fd, "read", deadline)
    except TimeoutError:
        return False
    return True


def test_waiting_for_a_descriptor_returns_on_data_or_times_out() -> None:
    read_end, write_end = os.pipe()
    assert drive(is_readable(read_end, soon())) is False
    os.write(write_end, b"x")
    assert drive(is_readable(read_end, never())) is True
    os.close(read_end)
    os.close(write_end)


def test_data_that_arrived_while_the_loop_was_delayed_is_on_time() -> None:
    read_end, write_end = os.pipe()
    os.write(write_end, b"x")
    assert drive(is_readable(read_end, time.monotonic() - 1)) is True
    os.close(read_end)
    os.close(write_end)


def test_a_blocking_call_is_abandoned_at_the_deadline() -> None:
    given_up, ended = threading.Event(), threading.Event()

    def slow() -> Attempt:
        given_up.wait(PATIENCE_S)
        ended.set()
        return Attempt("ok")

    assert drive(in_thread(slow, soon(), LATE)) == LATE
    assert not ended.is_set(), "in_thread waited for the call"
    given_up.set()


def test_a_blocking_call_returns_its_result() -> None:
    assert drive(in_thread(lambda: Attempt("ok"), never(), LATE)) == Attempt("ok")


def test_an_error_in_a_thread_is_raised_in_the_loop() -> None:
    with pytest.raises(ZeroDivisionError):
        drive(in_thread(lambda: Attempt("ok", str(1 / 0)), never(), LATE))


def clients_of(load: LocalLoad) -> int:
    pid = load._process.pid
    assert pid is not None
    return pid


def test_what_both_processes_write_is_in_the_history(tmp_path: Path) -> None:
    with History(tmp_path / "h") as history, LocalLoad([FakeWorkload()], history, "r") as load:
        while load.counts()["made"] < 50:
            history.append(Decision("runner", time.monotonic(), "x" * 500))
    events = read(tmp_path / "h")
    assert {type(event) for event in events} == {Decision, Operation}
    assert [op.value for op in operations(tmp_path / "h")][:50] == [f"r-{n}" for n in range(50)]


def test_attempts_in_flight_are_recorded_before_the_clients_stop(tmp_path: Path) -> None:
    with History(tmp_path / "h") as history:
        with LocalLoad([FakeWorkload(takes_s=0.3)], history, "r") as load:
            eventually(lambda: load.counts()["made"] > 3)
        written = operations(tmp_path / "h")
    assert all(op.outcome == "ok" for op in written)
    assert len(written) > 30


@pytest.mark.full
def test_a_runner_that_holds_the_gil_does_not_delay_the_clients(tmp_path: Path) -> None:
    with History(tmp_path / "h") as history, LocalLoad([FakeWorkload()], history, "r") as load:
        before, switch = load.counts()["made"], sys.getswitchinterval()
        sys.setswitchinterval(10)
        ends = time.monotonic() + 1
        busy = threading.Thread(target=lambda: [None for _ in iter(lambda: time.monotonic() < ends, False)])
        busy.start()
        busy.join()
        sys.setswitchinterval(switch)
        assert load.counts()["made"] - before > 80
    late = [op.sent - op.intended for op in operations(tmp_path / "h")]
    assert quantile(late, 0.99) < LATE_S


def killed(load: LocalLoad) -> None:
    os.kill(clients_of(load), signal.SIGKILL)
    eventually(lambda: not load._process.is_alive())


def test_a_killed_client_process_is_an_error(tmp_path: Path) -> None:
    with History(tmp_path / "h") as history:
        load = LocalLoad([FakeWorkload()], history, "r").__enter__()
        killed(load)
        with pytest.raises(TargetError, match="exited unexpectedly"):
            load.counts()
        with pytest.raises(TargetError, match="exited unexpectedly"):
            load.__exit__(None, None, None)


def test_an_exception_in_the_client_process_is_reported(tmp_path: Path) -> None:
    with History(tmp_path / "h") as history, pytest.raises(TargetError, match="failed: ValueError: workload"):
        LocalLoad([FakeWorkload(), FakeWorkload()], history, "r").__enter__()


def test_an_error_of_the_runner_is_not_hidden_by_its_clients(tmp_path: Path) -> None:
    with History(tmp_path / "h") as history:
        load = LocalLoad([FakeWorkload()], history, "r").__enter__()
        killed(load)
        load.__exit__(KeyError, KeyError(), None)


ORPHANED = """
import os, sys
from pathlib import Path
from kube_flask.chaos.clients.generator import LocalLoad
from chaos.clients.tests.driving import FakeWorkload
from kube_flask.chaos.history import History

if __name__ == "__main__":
    with History(Path(sys.argv[1])) as history, LocalLoad([FakeWorkload()], history, "r") as load:
        print(load._process.pid, flush=True)
        os.kill(os.getpid(), 9)
"""


def test_the_client_process_exits_when_the_runner_dies(tmp_path: Path) -> None:
    (tmp_path / "runner.py").write_text(ORPHANED)
    environment = os.environ | {"PYTHONPATH": str(Path(__file__).parents[3])}
    ran = subprocess.run(
        [sys.executable, tmp_path / "runner.py", tmp_path / "h"],
        env=environment,
        stdout=subprocess.PIPE,
        text=True,
    )
    child = Path("/proc") / ran.stdout.strip()
    eventually(lambda: not child.exists() or "Z" in (child / "stat").read_text().split()[2])
