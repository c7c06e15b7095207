"""Process handling for an agent that is PID 1: run commands, stop children, reap orphans, and handle SIGTERM.

`beat` is a callback that reports progress during a long wait, so that the liveness probe does not fail meanwhile.
"""

from __future__ import annotations

import contextlib
import logging
import os
import select
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

__all__ = [
    "Child",
    "CommandFailed",
    "Heartbeat",
    "Reaper",
    "Restarts",
    "await_exit",
    "back_off_s",
    "beating",
    "catches",
    "end_group",
    "ends",
    "on_exit",
    "on_termination",
    "restart_in_s",
    "run",
    "send",
    "socket_owners",
    "stop",
]

log = logging.getLogger("ha.process")
POLL_S = 0.05
STABLE_S = 10.0
"""A program that ran for this long before it exited is restarted without a delay."""
PAUSE_MAX_S = 10.0
MOST_DOUBLINGS = 30
"""Caps the exponent of the back-off, which would otherwise overflow after a day of failures."""
IMMEDIATE_STOP_S = 1.0
"""Time for an immediate shutdown (SIGQUIT), which takes milliseconds. A frozen postmaster then gets SIGKILL."""
KILLED_S = 5.0
"""Longest wait for a killed process. It exits at once unless it is blocked on a stalled disk."""
ENDS = (signal.SIGTERM, signal.SIGINT)


class CommandFailed(RuntimeError):
    """A command failed or timed out. The message has the last lines of its output."""

    def __init__(self, command: Sequence[str], code: int | None, output: str) -> None:
        tail = " | ".join(output.strip().splitlines()[-4:])[-2000:]
        how = "not done in time" if code is None else f"exit code {code}"
        program, *arguments = command[3:] if list(command[:2]) == ["nice", "-n"] else command
        self.program, self.arguments = Path(program).name, arguments
        self.code, self.output = code, output
        super().__init__(f"{self.program} {' '.join(arguments[:2])}: {how}: {tail}")


def back_off_s(failures: int, first_s: float, most_s: float) -> float:
    """Return the exponential back-off in seconds after `failures` consecutive failures."""
    return min(first_s * 2.0 ** min(failures - 1, MOST_DOUBLINGS), most_s) if failures > 0 else 0.0


def restart_in_s(deaths: int) -> float:
    """Return the delay before restarting a program that has crashed `deaths` times in a row; 0 after one crash."""
    return back_off_s(deaths - 1, 0.5, PAUSE_MAX_S)


class Heartbeat:
    """Records when the agent last made progress. The liveness probe checks only this."""

    def __init__(self) -> None:
        self._last = time.monotonic()

    def beat(self) -> None:
        """Record that the main loop, or a long step in it, is making progress."""
        self._last = time.monotonic()

    @property
    def age_s(self) -> float:
        """Seconds since the last beat."""
        return time.monotonic() - self._last


@contextlib.contextmanager
def beating(beat: Callable[[], None]) -> Iterator[None]:
    """Call `beat` once a second during a blocking call that has a deadline of its own."""
    done = threading.Event()

    def repeat() -> None:
        beat()
        while not done.wait(1.0):
            beat()

    thread = threading.Thread(target=repeat, name="beat", daemon=True)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


def run(
    command: Sequence[str],
    *,
    timeout_s: float,
    beat: Callable[[], None] = lambda: None,
    env: Mapping[str, str] | None = None,
) -> str:
    """Run a command and return its stdout and stderr together. `beat` is called while it runs.

    Raises CommandFailed on a non-zero exit code, or after killing the command at `timeout_s`.
    """
    # A file in memory has all output once the command has exited. A pipe needs a reader, which may wait for a CPU.
    with open(os.memfd_create("output"), errors="replace") as file:
        child = subprocess.Popen(
            command,
            stdin=subprocess.DEVNULL,
            stdout=file,
            stderr=subprocess.STDOUT,
            env={**os.environ, **(env or {})},
        )
        late = not _ended(child, timeout_s, beat)
        if late:
            child.kill()
            child.wait()
        file.seek(0)
        output = file.read()
    if late or child.returncode:
        raise CommandFailed(command, None if late else child.returncode, output)
    return output


def ends(child: subprocess.Popen[Any], within_s: float) -> bool:
    """Wait up to `within_s` for a child to exit, and return whether it did. It uses a pidfd, not polling."""
    if child.poll() is not None:
        return True
    if not await_exit([child.pid], within_s):
        return False
    child.wait()
    return True


def on_exit(child: subprocess.Popen[Any], call: Callable[[], None]) -> None:
    """Run `call` in a separate thread as soon as the child has exited."""

    def wait() -> None:
        await_exit([child.pid], None)
        # Popen.poll reports a running child while another thread reaps it, so reap it before waking other threads.
        child.wait()
        call()

    threading.Thread(target=wait, name="exit", daemon=True).start()


def await_exit(pids: Iterable[int], within_s: float | None, readable: Iterable[int] = ()) -> bool:
    """Return True when one of the processes exits or a descriptor becomes readable, or False on timeout."""
    with contextlib.ExitStack() as opened:
        exits = select.poll()
        for descriptor in readable:
            exits.register(descriptor, select.POLLIN)
        for pid in pids:
            try:
                pidfd = os.pidfd_open(pid)
            except ProcessLookupError:
                return True
            opened.callback(os.close, pidfd)
            exits.register(pidfd, select.POLLIN)
        return bool(exits.poll(None if within_s is None else max(0.0, within_s) * 1000))


def _ended(child: subprocess.Popen[Any], within_s: float, beat: Callable[[], None]) -> bool:
    """Wait for a child and call `beat` meanwhile. Return False if it still runs after `within_s`."""
    deadline = time.monotonic() + within_s
    while not ends(child, min(POLL_S, deadline - time.monotonic())):
        if time.monotonic() >= deadline:
            return False
        beat()
    return True


def stop(
    child: subprocess.Popen[bytes], sig: signal.Signals, *, within_s: float, beat: Callable[[], None]
) -> None:
    """Send `sig` to a child and wait for it. Kill it if it has not exited after `within_s`."""
    if child.poll() is None:
        child.send_signal(sig)
    if not _ended(child, within_s, beat):
        log.warning("pid %d did not exit within %.0f s of %s: SIGKILL", child.pid, within_s, sig.name)
        child.kill()
        child.wait()


def send(pid: int, sig: int) -> None:
    """Send a signal to a process that may already have exited."""
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, sig)


def catches(pid: int, sig: int) -> bool:
    """Return whether a process has installed a handler for a signal (proc(5), SigCgt). False if it has exited."""
    try:
        lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    except (FileNotFoundError, ProcessLookupError):
        return False
    return any(line.startswith("SigCgt:") and int(line.split()[1], 16) >> (sig - 1) & 1 for line in lines)


def end_group(group: int) -> None:
    """SIGKILL a process group and wait until it is empty, because a killed process may still finish a write."""
    deadline = time.monotonic() + KILLED_S
    while running := [pid for pid, state, *_ in processes() if state != "Z" and _group(pid) == group]:
        if time.monotonic() >= deadline:
            log.warning("process group %d: %s did not exit after SIGKILL", group, running)
            return
        with contextlib.suppress(ProcessLookupError):
            os.killpg(group, signal.SIGKILL)
        for pid in running:
            await_exit([pid], deadline - time.monotonic())


def _group(pid: int) -> int | None:
    try:
        return os.getpgid(pid)
    except ProcessLookupError:
        return None


class Child:
    """Base class for a long-running program of which the agent runs at most one process."""

    def __init__(self, beat: Callable[[], None]) -> None:
        self._beat = beat
        self._child: subprocess.Popen[bytes] | None = None

    @property
    def running(self) -> bool:
        """Whether the process is running."""
        return self._child is not None and self._child.poll() is None

    @property
    def has_exited(self) -> bool:
        """Whether the process has exited by itself, and `forget` has not been called since."""
        return self._child is not None and self._child.poll() is not None

    @property
    def pids(self) -> set[int]:
        """The child's pid, which the Reaper must not wait for."""
        return {self._child.pid} if self._child else set()

    def forget(self) -> int | None:
        """Forget a child that has exited, and return its exit code, or None if there was no child."""
        code = self._child.poll() if self._child else None
        self._child = None
        return code

    def _spawn(self, command: Sequence[str], *, below: int = 0, **options: Any) -> subprocess.Popen[bytes]:
        """Start the program. `below` is the nice(1) increment for it and all its children."""
        if below:
            # Use the program `nice`, because preexec_fn is unsafe in a process with threads.
            command = ["nice", "-n", str(below), *command]
        self._child = subprocess.Popen(command, stdin=subprocess.DEVNULL, **options)
        return self._child

    def _end(self, sig: signal.Signals, within_s: float) -> None:
        """Stop the child with `sig`, and with SIGKILL after `within_s`. Does nothing if there is no child."""
        if self._child is not None:
            stop(self._child, sig, within_s=within_s, beat=self._beat)
        self._child = None


class Restarts:
    """Restart back-off for a program: the delay grows while it keeps exiting soon after its start."""

    def __init__(self) -> None:
        self.started_at = self.not_before = float("-inf")
        self.deaths = 0

    def ended(self, now: float) -> float:
        """Record an unexpected exit, and return the seconds until the next start."""
        self.deaths = 0 if now - self.started_at > STABLE_S else self.deaths + 1
        self.not_before = now + restart_in_s(self.deaths)
        return restart_in_s(self.deaths)


class Reaper:
    """Reaps the orphans that PID 1 inherits, such as the backends of a killed postmaster and repmgrd's shells.

    The code that starts a child waits for it promptly. So a zombie that appears in two scans and is not in `owned` is
    an orphan.
    """

    def __init__(self, proc: Path = Path("/proc")) -> None:
        self._proc = proc
        self._seen: set[int] = set()

    def scan(self, owned: set[int]) -> list[int]:
        """Reap the orphaned zombies and return their pids. Call this periodically."""
        zombies = set(self._zombies()) - owned if _has_zombies() else set()
        orphans = sorted(zombies & self._seen)
        self._seen = zombies
        for pid in orphans:
            try:
                os.waitpid(pid, os.WNOHANG)
            except ChildProcessError:
                log.debug("pid %d was reaped by its owner", pid)
        return orphans

    def _zombies(self) -> list[int]:
        me = os.getpid()
        return [pid for pid, state, parent, _ in processes(self._proc) if state == "Z" and parent == me]


def _has_zombies() -> bool:
    """Return whether any child is a zombie, with one system call that does not reap it."""
    try:
        return os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT) is not None
    except ChildProcessError:
        return False


def process(pid: int, proc: str | Path = "/proc") -> tuple[int, str, int, str] | None:
    """Return a process's pid, state letter, parent pid and command name from /proc, or None if it is gone."""
    try:
        # This runs four times a second for dozens of processes, where pathlib would cost noticeable CPU time.
        file = os.open(f"{proc}/{pid}/stat", os.O_RDONLY)
    except (FileNotFoundError, ProcessLookupError):
        return None
    try:
        stat = os.read(file, 4096).decode(errors="replace")
    except ProcessLookupError:
        return None
    finally:
        os.close(file)
    begin, end = stat.index("("), stat.rindex(")")
    state, parent, _ = stat[end + 2 :].split(" ", 2)
    return pid, state, int(parent), stat[begin + 1 : end]


def all_pids(proc: str | Path = "/proc") -> list[int]:
    """List the processes in this PID namespace."""
    return [int(name) for name in os.listdir(proc) if name.isdigit()]


def processes(proc: str | Path = "/proc") -> list[tuple[int, str, int, str]]:
    """Return the result of `process` for every process in this PID namespace."""
    stats = (process(pid, proc) for pid in all_pids(proc))
    return [one for one in stats if one]


def on_termination(call: Callable[[signal.Signals], None]) -> None:
    """Run `call` in a separate thread for each SIGTERM and SIGINT. The main thread must install this, once.

    Python runs a signal handler in the middle of whatever the main thread is doing. A handler that sets an Event could
    deadlock on a lock that the main thread holds. So the signal number is written to a pipe, and no code runs in the
    main thread.
    """
    read_end, write_end = os.pipe()
    os.set_blocking(write_end, False)
    signal.set_wakeup_fd(write_end, warn_on_full_buffer=False)
    for number in ENDS:
        # Without a Python handler, the signal's default action would apply and the pipe would not be written.
        signal.signal(number, _nothing)
    threading.Thread(target=_listen, args=(read_end, call), name="signals", daemon=True).start()


def _nothing(number: int, frame: object) -> None:
    pass


def _listen(read_end: int, call: Callable[[signal.Signals], None]) -> None:
    while data := os.read(read_end, 1):
        if data[0] in ENDS:
            call(signal.Signals(data[0]))


def socket_owners(pids: Iterable[int], proc: Path = Path("/proc")) -> dict[int, int]:
    """Map the inode of each socket to the process in `pids` that holds it."""
    owners = {}
    for pid in pids:
        with contextlib.suppress(OSError):
            for entry in (proc / str(pid) / "fd").iterdir():
                with contextlib.suppress(OSError):
                    target = os.readlink(entry)
                    if target.startswith("socket:["):
                        owners[int(target[8:-1])] = pid
    return owners
