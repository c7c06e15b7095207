"""Start and stop pgpool's process group, forward its log, and clean up after a crash."""

from __future__ import annotations

import contextlib
import logging
import os
import re
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import IO

from ha.base.logs import Crashes
from ha.base.process import Child, CommandFailed, Heartbeat, Restarts, processes, run, send
from ha.base.settings import Settings
from ha.base.terminations import Reason, record
from ha.pgpool.children import wake_sleeping

__all__ = ["Pgpool", "has_read_its_files", "orphaned_segments", "pcp_processes"]

log = logging.getLogger("ha.pool")

PGPOOL = "/usr/sbin/pgpool"
ADMITS_SUPERUSERS = "PGPOOL_ADMITS_SUPERUSERS"
"""The variable that fork/src/protocol/superusers.c reads."""
PID_FILE = "pgpool.pid"
READ = "files-read"
"""A marker file whose modification time is the last time that pgpool was started or reloaded."""
NICE_INCREMENT = 5
"""pgpool's nice(1) increment. Hundreds of busy children must not keep the agent from noticing a new primary."""
FAST_STOP_S = 3.0
"""How long to wait for a fast shutdown. SIGINT stops pgpool within about 2 s."""
NOISE = re.compile(
    rb" pcp_\w+ pid \d+: LOG:  (forked new pcp worker|PCP process(:| with pid)|restart request|signal_user1)"
    rb"| (sr_check_worker|health_check\d*) pid \d+: LOG:  (process started|worker process received|reloading config)"
    rb"| main pid \d+: LOG:  (Pgpool-II parent process|fork a new PCP child|PCP child \d+ exits with status 0 )"
)
"""Log lines that every request to pgpool's control port (PCP), or every failover, causes.

They are filtered here, except at the debug level, because no level of pgpool hides LOG but keeps ERROR.
"""
DONE = re.compile(rb"=== (Failover|Failback) done\.")
"""pgpool logs this when its child processes may continue after a failover (exec_child_restart in pgpool_main.c)."""
REFUSED = re.compile(rb"(LOG|ERROR|FATAL): +sorry, too many clients already", re.IGNORECASE)
"""pgpool logs this for each client that found no free connection slot (child.c)."""
FAILED = re.compile(rb'ERROR: +password authentication failed for user "(.+)"')
"""pgpool logs this for each client whose password differs from pool_passwd (pool_auth.c)."""


def _forward(
    lines: IO[bytes],
    done: Callable[[], None],
    refused: Callable[[], None] = lambda: None,
    failed: Callable[[str], None] = lambda user: None,
) -> None:
    """Copy pgpool's log to stdout, without its routine lines.

    `done` is called after each failover, `refused` for each client that found no connection slot, and `failed` for each
    login with a wrong password.
    """
    with lines:
        for line in lines:
            if REFUSED.search(line):
                refused()
            if login := FAILED.search(line):
                failed(login[1].decode(errors="replace"))
            if DONE.search(line):
                threading.Thread(target=done, name="rouse", daemon=True).start()
            if not NOISE.search(line) or log.isEnabledFor(logging.DEBUG):
                sys.stdout.buffer.write(line)
                sys.stdout.buffer.flush()


class Pgpool(Child):
    """A pgpool in its own process group, whose log goes to the agent's stdout."""

    def __init__(self, settings: Settings, run: Path, heart: Heartbeat, program: str = PGPOOL) -> None:
        super().__init__(heart.beat)
        self._run = run
        self._sockets = (f".s.PGSQL.{settings.port}", f".s.PGSQL.{settings.pgpool.pcp_port}")
        self._command = [program, "-n", "-f", "pgpool.conf", "-a", "pool_hba.conf", "-F", "pcp.conf"]
        # Always set, so that only the failpoint, and no variable of the pod, can turn this on.
        self._environment = {
            ADMITS_SUPERUSERS: "on" if settings.failpoints.on("superusers-admitted") else "off"
        }
        self._restarts, self._crashes = Restarts(), Crashes()
        self._complete = self._is_reload_pending = False
        self.refused = 0
        """The number of clients refused for lack of a connection slot since this agent started."""
        self.failed: Callable[[str], None] = lambda user: None
        """Called with the role name whenever pgpool refuses a password. The agent sets it."""

    def ensure_running(self, now: float, states: Sequence[str]) -> bool:
        """Start pgpool if it is not running, with a back-off after repeated crashes. Return whether it was started.

        If pgpool is running, this also sends it a reload that had to wait.

        states: the initial status of each backend, `up` or `down`.
        """
        if self.running:
            if not self._lost_its_pid_file():
                self._send_pending_reload()
                return False
            log.warning("restarting pgpool: one of its child processes removed its pid file and semaphores")
            self.restart(now, states)
            return True
        if self._child is not None:
            self._clean_up(self._child, now)
        if now < self._restarts.not_before:
            return False
        self._start(now, states)
        return True

    def _lost_its_pid_file(self) -> bool:
        """Return whether a child process has run the main process's exit handler.

        That happens if a child is killed right after its fork. The handler removes the shared semaphores, the sockets
        and the pid file. pgpool keeps serving afterwards, but can no longer fail over.
        """
        there = (self._run / PID_FILE).exists()
        lost, self._complete = self._complete and not there, there
        return lost

    def restart(self, now: float, states: Sequence[str]) -> None:
        """Stop pgpool with a fast shutdown and start it again. states: the initial status of each backend."""
        self.stop()
        self._restarts.deaths = 0
        self._start(now, states)

    def reload(self) -> None:
        """Make pgpool reload its files, now or as soon as it has started. Open sessions are not affected."""
        self._is_reload_pending = True
        self._send_pending_reload()

    def _send_pending_reload(self) -> None:
        # SIGHUP would kill a pgpool that has not installed its handler yet. It may have read the old files by then.
        if self._is_reload_pending and self._child is not None and _handles_sighup(self._child.pid):
            self._is_reload_pending = False
            self._child.send_signal(signal.SIGHUP)
            self._note_read()

    def _note_read(self) -> None:
        with contextlib.suppress(OSError):
            (self._run / READ).touch()

    def request_children(self) -> None:
        """Make pgpool fork its missing child processes now, instead of up to 2 s later.

        With dynamic process management only service_child_processes replaces a child, and the main process calls it
        every 2 s or after a signal. After a failover most children exit, so no client would be served meanwhile.
        SIGCHLD is harmless, because pgpool expects it anyway.
        """
        if self._child is not None and self.running:
            self._child.send_signal(signal.SIGCHLD)

    def kill_pcp(self) -> None:
        """Kill pgpool's PCP processes, which pgpool replaces."""
        self.kill_children(pcp_processes(self.pids))

    def terminate(self, pids: Iterable[int], reason: Reason, why: str) -> None:
        """Terminate the clients' sessions in these child processes."""
        for pid in pids:
            self.kill_children([pid])
            record(reason, f"the session of pgpool's child {pid}", why)

    def kill_children(self, pids: Iterable[int]) -> None:
        """Kill these child processes, which pgpool replaces.

        SIGKILL keeps them from running the main process's exit handlers. pgpool would also not replace a child that
        exits after SIGQUIT (POOL_EXIT_NO_RESTART).
        """
        for pid in pids:
            log.warning("SIGKILL to pgpool's child %d", pid)
            send(pid, signal.SIGKILL)

    @property
    def children(self) -> list[int]:
        """The pids of pgpool's child processes."""
        return [pid for pid, _, parent, _ in processes() if parent in self.pids]

    def stop(self) -> None:
        """Send SIGINT, then SIGKILL to whatever is left of the process group."""
        groups = self.pids
        self._end(signal.SIGINT, FAST_STOP_S)
        for group in groups:
            _clean_up_group(group)

    def _start(self, now: float, states: Sequence[str]) -> None:
        self._complete = self._is_reload_pending = False
        for name in (PID_FILE, *self._sockets):
            (self._run / name).unlink(missing_ok=True)
        # Overwrite the saved backend status at every start. Unlike `pgpool -D`, this can mark frozen instances as down.
        (self._run / "pgpool_status").write_text("".join(f"{state}\n" for state in states))
        child = self._spawn(
            self._command,
            below=NICE_INCREMENT,
            cwd=self._run,
            env=os.environ | self._environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            process_group=0,
        )
        arguments = child.stdout, lambda: wake_sleeping(lambda: self.children), self._refuse, self.failed
        threading.Thread(target=_forward, args=arguments, name="log", daemon=True).start()
        self._restarts.started_at = now
        self._note_read()
        log.info("pgpool started, pid %d", child.pid)

    def _refuse(self) -> None:
        self.refused += 1

    def _clean_up(self, child: subprocess.Popen[bytes], now: float) -> None:
        pause_s = self._restarts.ended(now)
        level = self._crashes.level(now)
        log.log(level, "pgpool exited unexpectedly (%s), restarting in %.1f s", child.returncode, pause_s)
        _clean_up_group(child.pid)
        self._child = None


def has_read_its_files(run: Path) -> bool:
    """Return whether pgpool was started or reloaded after pool_passwd was last written."""
    return (run / READ).stat().st_mtime_ns >= (run / "pool_passwd").stat().st_mtime_ns


def _handles_sighup(pid: int) -> bool:
    """Return whether a process has installed a handler for SIGHUP (SigCgt in proc(5))."""
    try:
        status = Path(f"/proc/{pid}/status").read_text(errors="replace")
    except OSError:
        return False
    caught = int(status.partition("SigCgt:")[2].split()[0], 16)
    return bool(caught & 1 << (signal.SIGHUP - 1))


def _clean_up_group(group: int) -> None:
    """Remove what a killed main process leaves: shared memory, and children that keep the port and keep serving."""
    try:
        os.killpg(group, signal.SIGKILL)
        while True:
            # As PID 1 the agent inherits the orphans and must reap them. Otherwise this raises ChildProcessError.
            os.waitpid(-group, 0)
    except (ProcessLookupError, ChildProcessError):
        log.debug("nothing is left of process group %d", group)
    for segment in orphaned_segments(Path("/proc/sysvipc/shm").read_text(), group):
        try:
            run(["ipcrm", "-m", str(segment)], timeout_s=5)
        except CommandFailed as error:
            log.warning("cannot remove shared memory segment %d: %s", segment, error)


def pcp_processes(groups: set[int], proc: Path = Path("/proc")) -> list[int]:
    """Return the pids of the PCP processes in these process groups, found by their titles (pcp_child.c)."""
    found = []
    for pid, *_ in processes(proc):
        with contextlib.suppress(OSError):
            title = (proc / str(pid) / "cmdline").read_bytes()
            if title.startswith(b"pgpool: PCP") and os.getpgid(pid) in groups:
                found.append(pid)
    return found


def orphaned_segments(table: str, creator: int) -> list[int]:
    """Return the ids of the unattached segments in /proc/sysvipc/shm that `creator` created (proc(5))."""
    head, *rows = (line.split() for line in table.splitlines())
    segments = (dict(zip(head, row, strict=False)) for row in rows)
    return [int(s["shmid"]) for s in segments if int(s["cpid"]) == creator and s["nattch"] == "0"]
