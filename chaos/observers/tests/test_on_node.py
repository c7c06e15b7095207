import json
import subprocess
import sys
import threading
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

import pytest

from chaos.clients.tests.driving import eventually
from chaos.conftest import Postgres
from kube_flask.chaos.clients import postgres as client
from kube_flask.chaos.clients.ledger import prepare
from kube_flask.chaos.events import Decision, Event, Operation, Sample
from kube_flask.chaos.history import History, read
from kube_flask.chaos.observers import on_node, recorder
from kube_flask.chaos.observers.on_node import NodeRecorder, collect, in_container


@dataclass(frozen=True)
class Here:
    """Runs the recorder as a local process instead of in a container."""

    port: int
    folder: Path
    seconds: float = 60
    every: float = 0.1
    timeout: float = 60
    """As long as the recorder runs. On a busy machine a healthy server can miss the default, which is for faults."""

    def __call__(self, argv: Sequence[str]) -> list[str]:
        local = [
            f"--port={self.port}",
            f"--secrets={self.folder}",
            f"--seconds={self.seconds}",
            f"--every={self.every}",
            f"--timeout={self.timeout}",
        ]
        return [sys.executable, *argv[1:], *local]


@pytest.fixture
def here(postgres: Postgres, passwords: Path) -> Here:
    prepare([postgres.endpoint], client.Login("todo", "", "todo", "tests"))
    return Here(postgres.endpoint.port, passwords)


def recorded(
    here: Here, until: Callable[[list[Event]], bool], writer: client.Login | None = None
) -> list[Event]:
    path, stop = here.folder / "history", threading.Event()
    with History(path) as history:
        one = NodeRecorder("postgres-1", "run", lambda: here, writer)
        thread = threading.Thread(target=one.observe, args=(history, stop))
        thread.start()
        eventually(lambda: until(read(path)))
        stop.set()
        thread.join(on_node.END_S / 2)
        assert not thread.is_alive(), "the recorder did not stop"
    return read(path)


def test_a_recorder_samples_and_writes(here: Here) -> None:
    events = recorded(here, lambda events: sum(isinstance(event, Operation) for event in events) > 15)
    samples = [event for event in events if isinstance(event, Sample)]
    writes = [event for event in events if isinstance(event, Operation)]
    assert {(one.member, one.role, one.where) for one in samples} == {("postgres-1", "primary", "node")}
    # The last writes were in flight when the recorder was stopped.
    assert {(one.workload, one.outcome, one.server) for one in writes[:15]} == {
        ("node-probe@postgres-1", "ok", "here")
    }
    assert len({one.value for one in writes}) == len(writes)


def test_a_stopped_recorder_takes_a_last_sample(here: Here) -> None:
    events = recorded(Here(here.port, here.folder, every=20), lambda events: Sample in map(type, events))
    assert [event.role for event in events if isinstance(event, Sample)] == ["primary", "primary"]


def test_the_recorder_writes_with_a_given_login(postgres: Postgres, here: Here) -> None:
    other = client.Login("monitor", "unused", "todo", "")
    postgres.query("ALTER ROLE monitor SET synchronous_commit = local")
    events = recorded(here, lambda events: sum(isinstance(event, Operation) for event in events) > 9, other)
    assert {event.outcome for event in events[:9] if isinstance(event, Operation)} == {"ok"}, events[:9]
    command = on_node.command("postgres-1", "run", other)
    assert command[-3:] == ["--user=monitor", "--database=todo", "--password-follows"]
    assert "unused" not in " ".join(in_container("node", "container", command))


def test_blocked_writes_are_cancelled_and_do_not_delay_later_writes(postgres: Postgres, here: Here) -> None:
    postgres.query("ALTER ROLE todo IN DATABASE todo SET synchronous_commit = on")
    try:
        impatient = Here(here.port, here.folder, timeout=recorder.TIMEOUT_S)
        events = recorded(impatient, lambda events: sum(isinstance(event, Operation) for event in events) > 3)
    finally:
        postgres.query("ALTER ROLE todo IN DATABASE todo RESET synchronous_commit")
        postgres.query("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = 'todo'")
    writes = sorted((one for one in events if isinstance(one, Operation)), key=lambda one: one.sent)
    assert {(one.outcome, one.error.partition(" due to ")[0]) for one in writes} == {
        ("ok", "WARNING: canceling wait for synchronous replication"),
        ("unknown", "its recorder ended"),
    }
    assert writes[1].sent < writes[0].completed


def test_an_early_exit_of_the_recorder_is_recorded(here: Here) -> None:
    short = Here(here.port, here.folder, seconds=0.2)
    events = recorded(short, lambda events: any(isinstance(event, Decision) for event in events))
    assert isinstance(events[-1], Decision)
    assert events[-1].source == "recorder on postgres-1"


def test_a_recorder_that_cannot_start_is_an_error(tmp_path: Path) -> None:
    class Nowhere(Here):
        def __call__(self, argv: Sequence[str]) -> list[str]:
            return ["sh", "-c", "echo no such container >&2; exit 1"]

    stop = threading.Event()
    threading.Timer(0.3, stop.set).start()
    with History(tmp_path / "h") as history, pytest.raises(RuntimeError, match="no such container"):
        NodeRecorder("m", "r", lambda: Nowhere(0, tmp_path)).observe(history, stop)


def test_the_recorder_restarts_after_it_exits(here: Here, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(on_node, "RESTART_DELAY_S", 0.0)
    short = Here(here.port, here.folder, seconds=0.2)
    events = recorded(short, lambda events: sum(isinstance(event, Decision) for event in events) > 1)
    before, after, *_ = (n for n, event in enumerate(events) if isinstance(event, Decision))
    assert any(isinstance(event, Sample) for event in events[before:after])


def test_an_unreachable_server_is_sampled_as_silent_and_writes_fail(here: Here) -> None:
    unreachable = Here(1, here.folder)
    events = recorded(unreachable, lambda events: len(events) > 10)
    assert {one.role for one in events if isinstance(one, Sample)} == {"silent"}
    # An attempt in flight when the recorder exits always has an unknown outcome.
    assert {one.outcome for one in events if isinstance(one, Operation)} - {"unknown"} == {"fail"}


CLOCK = json.dumps({"kind": "clock", "monotonic": 100.0, "boot": "b1"}) + "\n"
LINE = json.dumps({"kind": "sample", "member": "m", "at": 101.0, "took": 0.5, "role": "standby"}) + "\n"
WRITE = (
    json.dumps(
        {"kind": "operation", "workload": "w", "value": "v", "outcome": "ok"}
        | {"intended": 101.0, "sent": 102.0, "completed": 103.0}
    )
    + "\n"
)


def test_times_from_the_same_kernel_are_not_shifted() -> None:
    [sample] = collect([CLOCK, LINE], boot="b1", now=lambda: 5000.0)
    assert isinstance(sample, Sample)
    assert sample.at == 101.0


def test_times_from_another_machine_are_shifted() -> None:
    sample, write = collect([CLOCK, LINE, WRITE], boot="b2", now=lambda: 5000.0)
    assert isinstance(sample, Sample)
    assert isinstance(write, Operation)
    assert (sample.at, sample.took) == (5001.0, 0.5)
    assert (write.intended, write.sent, write.completed) == (5001.0, 5002.0, 5003.0)


def test_an_unfinished_write_is_reported_as_unknown() -> None:
    begun = {"kind": "begun", "workload": "w", "sent": 102.0}
    lines = [CLOCK, *(json.dumps(begun | {"value": value}) + "\n" for value in "vx"), WRITE, WRITE[:-1]]
    ended, other = collect(lines, boot="b1")
    assert isinstance(ended, Operation)
    assert isinstance(other, Operation)
    assert [(one.value, one.outcome, one.sent) for one in (ended, other)] == [
        ("v", "ok", 102.0),
        ("x", "unknown", 102.0),
    ]


def test_an_incomplete_last_line_is_ignored() -> None:
    assert len(list(collect([CLOCK, LINE, LINE[:-1]], boot="b1"))) == 1


@pytest.mark.parametrize("line", ["Traceback\n", "[]\n", '{"kind": "health", "at": 1, "troubles": []}\n'])
def test_invalid_recorder_output_is_an_error(line: str) -> None:
    with pytest.raises(ValueError, match="recorder"):
        list(collect([CLOCK, line], boot="b1"))


def test_output_without_a_clock_line_is_an_error() -> None:
    with pytest.raises(ValueError, match="clock"):
        list(collect([LINE], boot="b1"))


def test_the_recorder_does_not_import_chaos() -> None:
    source = Path(recorder.__file__).read_text()
    check = subprocess.run(
        [sys.executable, "-I", "-", "--help"], input=source, text=True, capture_output=True
    )
    assert check.returncode == 0
    assert "chaos." not in "".join(
        line for line in source.splitlines() if line.startswith(("import", "from"))
    )
