"""Runs a command so that it undoes its faults and exits, however this process is stopped."""

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from cluster.signals import signals_deferred, signals_ignored

CLEAN_UP_S = 600.0
"""How long an interrupted command may take to undo its faults."""


def run_to_end(command: Sequence[str], folder: Path, timeout_s: float) -> int:
    """Run a command and return its exit code. After an interruption or the timeout, let it clean up first.

    The command has its own session, so that Ctrl-C reaches it only once: a second one would abort its cleanup.
    """
    # With setpriv, the kernel interrupts the command even if this process gets SIGKILL.
    prefix = ("setpriv", "--pdeathsig", "INT") if shutil.which("setpriv") else ()
    path = os.pathsep.join((os.path.dirname(sys.executable), os.environ.get("PATH", os.defpath)))
    process = None
    try:
        with signals_deferred():
            process = subprocess.Popen(
                [*prefix, *command],
                cwd=folder,
                env={**os.environ, "PATH": path, "PYTHONUNBUFFERED": "1"},
                stdin=subprocess.DEVNULL,
                start_new_session=True,
            )
        with suppress(subprocess.TimeoutExpired):
            process.wait(timeout_s)
    finally:
        if process and process.poll() is None:
            with signals_ignored():
                process.send_signal(signal.SIGINT)
                try:
                    process.wait(CLEAN_UP_S)
                except subprocess.TimeoutExpired:
                    os.killpg(process.pid, signal.SIGKILL)
    return process.wait()
