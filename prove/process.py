"""Runs a command so that it undoes its faults and exits, however this process is stopped."""

import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from kube_flask.base.signals import signals_deferred
from kube_flask.chaos.target import wait_until

CLEAN_UP_S = 600.0
"""How long an interrupted command may take to undo its faults."""


def run_to_end(command: Sequence[str], folder: Path, timeout_s: float) -> int:
    """Run a command and return its exit code. After an interruption or the timeout, let it clean up first.

    The command has its own session, so that Ctrl-C reaches it only once: a second one would abort its cleanup.
    """
    # With setpriv, the kernel interrupts the command even if this process gets SIGKILL.
    prefix = ("setpriv", "--pdeathsig", "INT") if shutil.which("setpriv") else ()
    path = os.pathsep.join((os.path.dirname(sys.executable), os.environ.get("PATH", os.defpath)))
    interrupted = False

    def interrupt() -> None:
        nonlocal interrupted
        interrupted = True

    # A KeyboardInterrupt inside Popen.wait or Popen.poll can leave Popen's lock held. Every later wait then blocks.
    with signals_deferred(interrupt):
        process = subprocess.Popen(
            [*prefix, *command],
            cwd=folder,
            env={**os.environ, "PATH": path, "PYTHONUNBUFFERED": "1"},
            stdin=subprocess.DEVNULL,
            start_new_session=True,
        )
        wait_until(lambda: process.poll() is not None or interrupted, timeout_s, every_s=0.05)
        if process.returncode is None:
            process.send_signal(signal.SIGINT)
            try:
                process.wait(CLEAN_UP_S)
            except subprocess.TimeoutExpired:
                os.killpg(process.pid, signal.SIGKILL)
        return process.wait()
