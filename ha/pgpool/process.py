"""The pgpool process group: started, stopped fast, and cleaned up after a death."""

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

from ha.base.process import Child, CommandFailed, Heartbeat, Restarts, processes, run, send
from ha.base.settings import Settings
from ha.pgpool.children import wake_sleeping

__all__ = ["Pgpool", "has_read_its_files", "orphaned_segments", "pcp_processes"]

log = logging.getLogger("ha.pool")

PGPOOL = "/usr/sbin/pgpool"
PID_FILE = "pgpool.pid"
READ = "files-read"
"""As old as the last time that pgpool was told to read its files."""
BELOW_AGENT = 5
"""Steps of nice(1): hundreds of busy children must not keep the agent from seeing a new primary."""
FAST_STOP_S = 3.0
"""SIGINT ends even a pgpool that is wedged in its search within about 2 s."""
CHATTER = re.compile(rb" pcp_\w+ pid \d+: LOG:  (forked new pcp worker|PCP process with pid)")
"""Lines for every look at the view, and pgpool has no level that hides LOG without hiding ERROR."""
DONE = re.compile(rb"=== (Failover|Failback) done\.")
"""What its main process says when the children may go on (exec_child_restart in pgpool_main.c)."""
REFUSED = re.compile(rb"(LOG|ERROR|FATAL): +sorry, too many clients already", re.IGNORECASE)
"""For each client that found no place (child.c)."""
FAILED = re.compile(rb'ERROR: +password authentication failed for user "(.+)"')
"""For each whose password was not the one that pgpool knows (pool_auth.c)."""


def _forward(
    lines: IO[bytes],
    done: Callable[[], None],
    refused: Callable[[], None] = lambda: None,
    failed: Callable[[str], None] = lambda user: None,
) -> None:
    """pgpool's log to our output, without what our own questions cause.

    `done` is called after each failover, `refused` for each client that was turned away, `failed` for each login with
    another password than pgpool's.
    """
    with lines:
        for line in lines:
            if REFUSED.search(line):
                refused()
            if login := FAILED.search(line):
                failed(login[1].decode(errors="replace"))
            if DONE.search(line):
                threading.Thread(target=done, name="rouse", daemon=True).start()
            if not CHATTER.search(line):
                sys.stdout.buffer.write(line)
                sys.stdout.buffer.flush()


class Pgpool(Child):
    """One pgpool in a process group of its own; its log goes to this program's output."""

    def __init__(self, settings: Settings, run: Path, heart: Heartbeat, program: str = PGPOOL) -> None:
        super().__init__(heart.beat)
        self._run = run
        self._sockets = (f".s.PGSQL.{settings.port}", f".s.PGSQL.{settings.pgpool.pcp_port}")
        self._command = [program, "-n", "-f", "pgpool.conf", "-a", "pool_hba.conf", "-F", "pcp.conf"]
        self._restarts = Restarts()
        self._complete = False
        self.refused = 0
        """Clients turned away since this agent began."""
        self.failed: Callable[[str], None] = lambda user: None
        """Told of each role whose password pgpool refused; set by its owner."""

    def tend(self, now: float, states: Sequence[str]) -> bool:
        """Start it, or start it again after a death, with a pause that grows while it keeps dying.

        states: `up` or `down` for each backend, what pgpool is to believe at first. Returns whether it began anew.
        """
        if self.running:
            if not self._lost_its_pid_file():
                return False
            log.error("pgpool runs without its pid file: a child of it removed what all of them share")
            self.restart(now, states)
            return True
        if self._child is not None:
            self._clean_up(self._child, now)
        if now < self._restarts.not_before:
            return False
        self._start(now, states)
        return True

    def _lost_its_pid_file(self) -> bool:
        """Whether a child of it ran the parent's exit handler.

        A child that is killed between its fork and its first line does so, and removes the semaphores, sockets and pid
        file that all share; what goes on serving can do no failover.
        """
        there = (self._run / PID_FILE).exists()
        lost, self._complete = self._complete and not there, there
        return lost

    def restart(self, now: float, states: Sequence[str]) -> None:
        """Stop it fast and start it anew; `states` as for tend."""
        self.stop()
        self._restarts.deaths = 0
        self._start(now, states)

    def reload(self) -> None:
        """Reread pgpool.conf; no session notices."""
        if self._child is not None:
            self._child.send_signal(signal.SIGHUP)
            self._note_read()

    def _note_read(self) -> None:
        with contextlib.suppress(OSError):
            (self._run / READ).touch()

    def nudge(self) -> None:
        """Have it start the children that are missing now, and not up to 2 s later.

        With dynamic process management a child that ends is replaced by service_child_processes alone, which pgpool's
        main process calls after a pause of 2 s or a signal. After a failover most children end, and no client would be
        served meanwhile. SIGCHLD is the signal that it expects anyway.
        """
        if self._child is not None and self.running:
            self._child.send_signal(signal.SIGCHLD)

    def end_pcp(self) -> None:
        """End PCP's processes."""
        self.end(pcp_processes(self.pids))

    def end(self, pids: Iterable[int]) -> None:
        """End some of its children, which pgpool replaces.

        By SIGKILL, because it runs none of the parent's exit handlers in them, and because pgpool starts no new one
        for a child that exits after SIGQUIT (POOL_EXIT_NO_RESTART).
        """
        for pid in pids:
            log.warning("SIGKILL to pgpool's child %d", pid)
            send(pid, signal.SIGKILL)

    @property
    def children(self) -> list[int]:
        """Its children now."""
        return [pid for pid, _, parent, _ in processes() if parent in self.pids]

    def stop(self) -> None:
        """SIGINT, then SIGKILL for whatever is left of the group."""
        groups = self.pids
        self._end(signal.SIGINT, FAST_STOP_S)
        for group in groups:
            _sweep(group)

    def _start(self, now: float, states: Sequence[str]) -> None:
        self._complete = False
        for name in (PID_FILE, *self._sockets):
            (self._run / name).unlink(missing_ok=True)
        # Written at every start, so that no state survives one: what -D is for, but with frozen servers left out.
        (self._run / "pgpool_status").write_text("".join(f"{state}\n" for state in states))
        child = self._spawn(
            self._command,
            below=BELOW_AGENT,
            cwd=self._run,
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
        log.error("pgpool ended by itself (%s), next start in %.1f s", child.returncode, pause_s)
        _sweep(child.pid)
        self._child = None


def has_read_its_files(run: Path) -> bool:
    """Whether pgpool was told to read them after they were written; pool_passwd is the last that counts."""
    return (run / READ).stat().st_mtime_ns >= (run / "pool_passwd").stat().st_mtime_ns


def _sweep(group: int) -> None:
    """End what a killed main process left: children that keep the port and serve on unchecked, shared memory."""
    try:
        os.killpg(group, signal.SIGKILL)
        while True:
            # As PID 1 the orphans are ours; elsewhere they are somebody else's to wait for.
            os.waitpid(-group, 0)
    except (ProcessLookupError, ChildProcessError):
        log.debug("nothing is left of process group %d", group)
    for segment in orphaned_segments(Path("/proc/sysvipc/shm").read_text(), group):
        try:
            run(["ipcrm", "-m", str(segment)], timeout_s=5)
        except CommandFailed as error:
            log.warning("shared memory segment %d stays: %s", segment, error)


def pcp_processes(groups: set[int], proc: Path = Path("/proc")) -> list[int]:
    """PCP's main and worker processes in these process groups, by the title pgpool gives them (pcp_child.c)."""
    found = []
    for pid, *_ in processes(proc):
        with contextlib.suppress(OSError):
            title = (proc / str(pid) / "cmdline").read_bytes()
            if title.startswith(b"pgpool: PCP") and os.getpgid(pid) in groups:
                found.append(pid)
    return found


def orphaned_segments(table: str, creator: int) -> list[int]:
    """Ids of the segments in /proc/sysvipc/shm that this process made and nobody is attached to (proc(5))."""
    head, *rows = (line.split() for line in table.splitlines())
    segments = (dict(zip(head, row, strict=False)) for row in rows)
    return [int(s["shmid"]) for s in segments if int(s["cpid"]) == creator and s["nattch"] == "0"]
