import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from ha.base.process import Child, CommandFailed, Reaper, catches, ends, process, run, stop


def test_output_of_both_streams_is_returned() -> None:
    script = "import sys; print('out'); print('err', file=sys.stderr)"
    assert sorted(run([sys.executable, "-c", script], timeout_s=10).split()) == ["err", "out"]


def test_a_failure_carries_the_last_lines() -> None:
    with pytest.raises(CommandFailed, match="exit code 3: last words"):
        run([sys.executable, "-c", "print('last words'); raise SystemExit(3)"], timeout_s=10)


def test_a_command_is_killed_at_its_timeout_and_the_heartbeat_continues() -> None:
    beats: list[float] = []
    with pytest.raises(CommandFailed, match="not done in time"):
        run(["sleep", "60"], timeout_s=0.3, beat=lambda: beats.append(time.monotonic()))
    assert len(beats) > 1


def test_the_exit_of_a_child_is_noticed_at_once() -> None:
    with subprocess.Popen(["sleep", "0.2"]) as child:
        assert not ends(child, 0.01)
        began = time.monotonic()
        assert ends(child, 60)
        assert time.monotonic() - began < 30
        assert ends(child, 0)


def test_a_child_that_ignores_the_signal_is_killed() -> None:
    script = "import signal, time; signal.signal(signal.SIGTERM, signal.SIG_IGN); print(flush=True); time.sleep(60)"
    with subprocess.Popen([sys.executable, "-c", script], stdout=subprocess.PIPE) as child:
        assert child.stdout is not None
        child.stdout.readline()
        stop(child, signal.SIGTERM, within_s=0.2, beat=lambda: None)
        assert child.returncode == -signal.SIGKILL


def test_a_child_is_tracked_until_its_exit_code_is_collected() -> None:
    child = Child(lambda: None)
    assert (child.running, child.pids, child.forget()) == (False, set(), None)
    process = child._spawn([sys.executable, "-c", "raise SystemExit(3)"])
    assert child.pids == {process.pid}
    process.wait()
    assert not child.running
    assert child.pids == {process.pid}, "it is still ours to reap"
    assert (child.forget(), child.pids) == (3, set())


def test_a_stopped_child_is_forgotten() -> None:
    child = Child(lambda: None)
    process = child._spawn(["sleep", "60"])
    assert child.running
    child._end(signal.SIGTERM, 5)
    assert (process.returncode, child.running, child.pids) == (-signal.SIGTERM, False, set())


def test_an_orphan_is_reaped_at_the_second_scan_and_an_owned_child_never() -> None:
    mine, orphan = (os.posix_spawnp("true", ["true"], os.environ) for _ in range(2))
    reaper = Reaper()
    try:
        deadline = time.monotonic() + 60
        while not {mine, orphan} <= set(reaper._zombies()) and time.monotonic() < deadline:
            time.sleep(0.01)
        assert orphan not in reaper.scan({mine})
        assert orphan in reaper.scan({mine})
    finally:
        assert os.waitpid(mine, 0)[0] == mine


# Signals keep arriving while the main thread uses the same Event that their handler sets.
BUSY = """
import os, signal, threading, time
from ha.base.process import on_termination

wake, received = threading.Event(), []

def end(which):
    received.append(which.name)
    wake.set()

def fire():
    for _ in range(3000):
        os.kill(os.getpid(), signal.SIGTERM)
        time.sleep(0.0001)

on_termination(end)
fired = threading.Thread(target=fire)
fired.start()
while fired.is_alive():
    wake.clear()
    wake.wait(0.0002)
print(set(received), len(received) > 1000)
"""


def test_signals_do_not_deadlock_the_main_thread() -> None:
    root = Path(__file__).parents[3]
    ran = subprocess.run([sys.executable, "-c", BUSY], cwd=root, timeout=60, capture_output=True, text=True)
    assert (ran.stdout, ran.stderr) == ("{'SIGTERM'} True\n", "")


ENDING = """
import signal, sys, threading
from ha.base.process import on_termination

ending = threading.Event()
on_termination(lambda received: (print(received.name, flush=True), ending.set()))
print("ready", flush=True)
ending.wait(30)
"""


def test_termination_is_handled_while_the_main_thread_waits() -> None:
    root = Path(__file__).parents[3]
    with subprocess.Popen(
        [sys.executable, "-c", ENDING], cwd=root, stdout=subprocess.PIPE, text=True
    ) as child:
        assert child.stdout is not None
        assert child.stdout.readline() == "ready\n"
        child.terminate()
        assert child.stdout.readline() == "SIGTERM\n"
        assert child.wait(60) == 0


def test_a_signal_is_caught_only_once_its_handler_is_installed():
    # Not SIGHUP: under nohup the shell inherits it as ignored, and then cannot trap it.
    script = "echo; read _; trap : USR1; echo; read _"
    with subprocess.Popen(
        ["sh", "-c", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0
    ) as shell:
        shell.stdout.readline()
        assert not catches(shell.pid, signal.SIGUSR1)
        shell.stdin.write(b"\n")
        shell.stdout.readline()
        assert catches(shell.pid, signal.SIGUSR1)
    assert not catches(shell.pid, signal.SIGUSR1)


def test_the_output_is_complete_although_a_grandchild_still_holds_it_open() -> None:
    assert run(["sh", "-c", "echo out; echo error >&2; sleep 2 &"], timeout_s=10) == "out\nerror\n"


def test_a_process_that_is_reaped_during_the_path_lookup_is_gone(tmp_path: Path) -> None:
    with subprocess.Popen(["true"]) as child:
        # The open directory holds the lookup at the point where the kernel has just resolved /proc/PID.
        directory = os.open(f"/proc/{child.pid}", os.O_RDONLY)
    (tmp_path / str(child.pid)).symlink_to(f"/proc/self/fd/{directory}")
    try:
        assert process(child.pid, tmp_path) is None
    finally:
        os.close(directory)
