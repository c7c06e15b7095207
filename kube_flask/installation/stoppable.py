"""Runs a program in a pod so that Ctrl-C terminates it. Without a terminal, `kubectl exec` would leave it running."""

import os
import secrets
import select
import signal
import subprocess
from collections.abc import Sequence
from contextlib import suppress
from typing import IO

from kube_flask.base.shell import StepFailed
from kube_flask.base.waiting import attempts
from kube_flask.installation.command_line import note
from kube_flask.installation.containers import DRAINING_STDIN
from kube_flask.installation.pods import Pod

__all__ = ["run"]

MARKER = "KUBE_FLASK_RUN"
"""The variable by which the program and its children are found in the pod."""
TERMINATE = (
    'for file in $(grep -lszxF "$0" /proc/[0-9]*/environ); do pid=${file%/*}; kill "${pid##*/}"; done; true'
)
POLL_S, STOP_S = 0.1, 30.0
CHUNK = 64 * 1024


def run(pod: Pod, program: Sequence[str]) -> int:
    """Run the program with this process's streams, and return its exit code. Raises KeyboardInterrupt."""
    marker = f"{MARKER}={secrets.token_hex(8)}"
    for number in (signal.SIGTERM, signal.SIGHUP):
        # `nohup` has asked to ignore a hangup.
        if signal.getsignal(number) == signal.SIG_DFL:
            signal.signal(number, signal.default_int_handler)
    # In its own session kubectl survives Ctrl-C, and its exit then shows that the program has ended.
    command = pod.command(*DRAINING_STDIN, "env", marker, *program)
    with subprocess.Popen(command, stdin=subprocess.PIPE, bufsize=0, start_new_session=True) as kubectl:
        assert kubectl.stdin
        try:
            _forward_stdin(kubectl, kubectl.stdin)
            return kubectl.wait()
        except KeyboardInterrupt:
            try:
                _terminate(pod, marker, kubectl)
            finally:
                if kubectl.poll() is None:
                    note(f"the program may still run in {pod.name}; `kube-flask sessions` shows its session")
                    kubectl.kill()
            raise


def _forward_stdin(kubectl: subprocess.Popen[bytes], pipe: IO[bytes]) -> None:
    """Copy stdin, and close the pipe only at a regular end.

    Ctrl-C also ends the program that writes stdin, and psql would then run half of a statement.
    """
    with suppress(BrokenPipeError):
        while kubectl.poll() is None:
            if select.select([0], [], [], POLL_S)[0]:
                if not (data := os.read(0, CHUNK)):
                    pipe.close()
                    return
                while data:
                    data = data[pipe.write(data) :]


def _terminate(pod: Pod, marker: str, kubectl: subprocess.Popen[bytes]) -> None:
    # The first attempt finds nothing if the program is still starting.
    for _ in attempts(STOP_S, POLL_S):
        with suppress(StepFailed, subprocess.TimeoutExpired):
            pod.run("sh", "-c", TERMINATE, marker, timeout_s=STOP_S)
            kubectl.wait(1)
        if kubectl.poll() is not None:
            return
