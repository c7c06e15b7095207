"""What a PID 1 does: log, run a command with a deadline, stop a child politely, reap orphans, and hear SIGTERM."""

from __future__ import annotations

import contextlib
import logging
import os
import select
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import IO, Any

__all__ = [
    "Child",
    "CommandFailed",
    "Heartbeat",
    "Reaper",
    "Restarts",
    "await_exit",
    "back_off_s",
    "beating",
    "end_group",
    "ends",
    "log_to_stdout",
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
"""What lived this long is started again at once."""
PAUSE_MAX_S = 10.0
MOST_DOUBLINGS = 30
"""More would be no number any more, after a day of failures."""
IMMEDIATE_STOP_S = 1.0
"""A postmaster needs milliseconds for it (SIGQUIT); one that is paused, or whose disk hangs, gets SIGKILL."""
KILLED_S = 5.0
"""A killed process ends at once, unless it waits for a disk that does not answer."""
ENDS = (signal.SIGTERM, signal.SIGINT)


def log_to_stdout() -> None:
    """Log lines on stdout, which Kubernetes keeps. To be called once, by a program's entry."""
    logging.basicConfig(
        level=logging.INFO, stream=sys.stdout, format="%(asctime)s %(levelname)s %(name)s %(message)s"
    )


class CommandFailed(RuntimeError):
    """A command ended with an error or was not done in time; carries its last output lines."""

    def __init__(self, command: Sequence[str], code: int | None, output: str) -> None:
        tail = " | ".join(output.strip().splitlines()[-4:])
        how = "not done in time" if code is None else f"exit code {code}"
        super().__init__(f"{Path(command[0]).name} {' '.join(command[1:3])}: {how}: {tail}")
        self.output = output


def back_off_s(failures: int, first_s: float, most_s: float) -> float:
    """Seconds to wait after so many failures in a row: twice as long after each."""
    return min(first_s * 2.0 ** min(failures - 1, MOST_DOUBLINGS), most_s) if failures > 0 else 0.0


def restart_in_s(deaths: int) -> float:
    """Seconds until the next start of a program that has ended so often soon after its start; at first at once."""
    return back_off_s(deaths - 1, 0.5, PAUSE_MAX_S)


class Heartbeat:
    """When the agent last showed that it is alive; the liveness probe asks only this."""

    def __init__(self) -> None:
        self._last = time.monotonic()

    def beat(self) -> None:
        """The loop, or a long step of it, is moving."""
        self._last = time.monotonic()

    @property
    def age_s(self) -> float:
        """Seconds since the last sign of life."""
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
    """Run to the end and return stdout and stderr together; calls `beat` while it waits.

    Raises CommandFailed on a non-zero exit and when timeout_s is over (the command is killed).
    """
    child = subprocess.Popen(
        command,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
        env={**os.environ, **(env or {})},
    )
    chunks: list[str] = []
    assert child.stdout is not None
    reader = threading.Thread(target=_drain, args=(child.stdout, chunks), daemon=True)
    reader.start()
    late = not _ended(child, timeout_s, beat)
    if late:
        child.kill()
        child.wait()
    # A grandchild may hold the pipe open (pg_ctl start does): what was read so far has to do.
    reader.join(timeout=1)
    output = "".join(chunks)
    if late or child.returncode:
        raise CommandFailed(command, None if late else child.returncode, output)
    return output


def _drain(pipe: IO[str], chunks: list[str]) -> None:
    with pipe:
        chunks.append(pipe.read())


def ends(child: subprocess.Popen[Any], within_s: float) -> bool:
    """Whether a child of ours ends within the time; told at once (pidfd_open(2)), not at the next look."""
    if child.poll() is not None:
        return True
    if not await_exit([child.pid], within_s):
        return False
    child.wait()
    return True


def on_exit(pid: int, call: Callable[[], None]) -> None:
    """Call this in a separate thread as soon as the process has exited. The process is not reaped."""

    def wait() -> None:
        await_exit([pid], None)
        call()

    threading.Thread(target=wait, name="exit", daemon=True).start()


def await_exit(pids: Iterable[int], within_s: float | None, readable: Iterable[int] = ()) -> bool:
    """Return True once a process has exited or a descriptor is readable; False when the time, if any, is over."""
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
    """Wait for a child and call `beat` meanwhile; False when the time is over and it still runs."""
    deadline = time.monotonic() + within_s
    while not ends(child, min(POLL_S, deadline - time.monotonic())):
        if time.monotonic() >= deadline:
            return False
        beat()
    return True


def stop(
    child: subprocess.Popen[bytes], sig: signal.Signals, *, within_s: float, beat: Callable[[], None]
) -> None:
    """Send `sig`, wait, and kill what does not end within the time."""
    if child.poll() is None:
        child.send_signal(sig)
    if not _ended(child, within_s, beat):
        log.warning("pid %d did not end within %.0f s of %s: SIGKILL", child.pid, within_s, sig.name)
        child.kill()
        child.wait()


def send(pid: int, sig: int) -> None:
    """Send a signal to a process that may have ended meanwhile."""
    with contextlib.suppress(ProcessLookupError):
        os.kill(pid, sig)


def end_group(group: int) -> None:
    """SIGKILL every process of a group and wait until none runs: a killed one may be in the middle of a write."""
    deadline = time.monotonic() + KILLED_S
    while running := [pid for pid, state, *_ in processes() if state != "Z" and _group(pid) == group]:
        if time.monotonic() >= deadline:
            log.warning("process group %d: %s does not end, though killed", group, running)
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
    """At most one process at a time, of a program that is to go on running."""

    def __init__(self, beat: Callable[[], None]) -> None:
        self._beat = beat
        self._child: subprocess.Popen[bytes] | None = None

    @property
    def running(self) -> bool:
        """Whether the process lives."""
        return self._child is not None and self._child.poll() is None

    @property
    def pids(self) -> set[int]:
        """The child's pid, which the reaper must leave alone."""
        return {self._child.pid} if self._child else set()

    def forget(self) -> int | None:
        """After it ended by itself: its exit code; None when there was no child."""
        code = self._child.poll() if self._child else None
        self._child = None
        return code

    def _spawn(self, command: Sequence[str], *, below: int = 0, **options: Any) -> subprocess.Popen[bytes]:
        """below: by how many steps of nice(1) it and all its children come after this process."""
        if below:
            # By a program, because Python runs nothing safely between fork and exec where there are threads.
            command = ["nice", "-n", str(below), *command]
        self._child = subprocess.Popen(command, stdin=subprocess.DEVNULL, **options)
        return self._child

    def _end(self, sig: signal.Signals, within_s: float) -> None:
        """Send `sig` and wait; SIGKILL when the time is over. Harmless without a child."""
        if self._child is not None:
            stop(self._child, sig, within_s=within_s, beat=self._beat)
        self._child = None


class Restarts:
    """When a program that has ended may start again: the sooner after its start it keeps ending, the later."""

    def __init__(self) -> None:
        self.started_at = self.not_before = float("-inf")
        self.deaths = 0

    def ended(self, now: float) -> float:
        """Note that it has ended by itself; returns the seconds until its next start."""
        self.deaths = 0 if now - self.started_at > STABLE_S else self.deaths + 1
        self.not_before = now + restart_in_s(self.deaths)
        return restart_in_s(self.deaths)


class Reaper:
    """Waits for orphans that the kernel gave to PID 1 (backends of a killed postmaster, repmgrd's shells).

    Our own children are waited for by whoever started them, promptly; a zombie of ours that is seen in two
    scans and is not in `owned` is therefore an orphan.
    """

    def __init__(self, proc: Path = Path("/proc")) -> None:
        self._proc = proc
        self._seen: set[int] = set()

    def scan(self, owned: set[int]) -> list[int]:
        """Reap the orphans among our zombies; returns their pids. Call once in a while."""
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
    """Whether any child of ours has ended and was not waited for: one call, and it leaves it a zombie."""
    try:
        return os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT) is not None
    except ChildProcessError:
        return False


def process(pid: int, proc: str | Path = "/proc") -> tuple[int, str, int, str] | None:
    """(pid, state letter, parent pid, command name) of one process in this PID namespace, if there is one (proc(5))."""
    try:
        # Four times a second for dozens of processes: pathlib would take a noticeable part of a core.
        file = os.open(f"{proc}/{pid}/stat", os.O_RDONLY)
    except FileNotFoundError:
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
    """What `process` tells of every process in this PID namespace."""
    stats = (process(pid, proc) for pid in all_pids(proc))
    return [one for one in stats if one]


def on_termination(call: Callable[[signal.Signals], None]) -> None:
    """Call this for each SIGTERM and SIGINT from now on, in a thread of its own. To be said once, by the main thread.

    Python runs a signal's handler inside whatever its main thread does just then. A handler that sets an Event waits
    for a lock that its own thread may hold, for ever. So the signal's number goes into a pipe, and nothing runs in the
    main thread.
    """
    read_end, write_end = os.pipe()
    os.set_blocking(write_end, False)
    signal.set_wakeup_fd(write_end, warn_on_full_buffer=False)
    for number in ENDS:
        # Without a handler of Python's the kernel would end the process.
        signal.signal(number, _nothing)
    threading.Thread(target=_listen, args=(read_end, call), name="signals", daemon=True).start()


def _nothing(number: int, frame: object) -> None:
    pass


def _listen(read_end: int, call: Callable[[signal.Signals], None]) -> None:
    while data := os.read(read_end, 1):
        if data[0] in ENDS:
            call(signal.Signals(data[0]))


def socket_owners(pids: Iterable[int], proc: Path = Path("/proc")) -> dict[int, int]:
    """Inode of a socket → the process of `pids` that holds it."""
    owners = {}
    for pid in pids:
        with contextlib.suppress(OSError):
            for entry in (proc / str(pid) / "fd").iterdir():
                with contextlib.suppress(OSError):
                    target = os.readlink(entry)
                    if target.startswith("socket:["):
                        owners[int(target[8:-1])] = pid
    return owners
