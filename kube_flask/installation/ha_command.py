"""Runs a command of `ha` in a working pod, as if it ran here: with its question, its exit code and Ctrl-C.

`kubectl exec` passes on no signal, and its own exit code does not tell a lost connection from the command's. So a shell
in the pod reports the command's PID and exit code, and a second `kubectl exec` sends the signal. No terminal is
allocated, which would merge stderr into stdout.
"""

import argparse
import os
import re
import select
import shlex
import subprocess
import sys
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Self, TextIO

from kube_flask.base.kubectl import KubectlError
from kube_flask.base.shell import StepFailed, as_step_failure
from kube_flask.base.signals import signals_deferred
from kube_flask.installation.command_line import Invocation, note
from kube_flask.installation.containers import own_container
from kube_flask.installation.inventory import is_ready
from kube_flask.installation.pod_requests import INSTANCES
from kube_flask.typed import typed

__all__ = ["add_yes_option", "flags", "run_ha", "running_pods", "usable"]

Pod = Mapping[str, Any]
PID, EXIT = "kube-flask: pid ", "kube-flask: exit "
START = f'echo "{PID}$$" >&2; read -r go && exec "$@"'
"""`ha` starts only after a line on stdin, so a pod that answers too late cannot run the command a second time."""
SHELL = "sh", "-c", f'"$@"; echo "{EXIT}$?" >&2', "sh", "sh", "-c", START, "sh"
ANSWER_S, POLL_S = 20.0, 0.1
PREFIX = re.compile(r"^ha [a-z]+: ", re.MULTILINE)
"""`ha` starts its messages with its own name, which the user has not typed."""
UNKNOWN_OPTION = "ha: error: unrecognized arguments"


def add_yes_option(parser: argparse.ArgumentParser) -> None:
    """Add --yes."""
    parser.add_argument("--yes", action="store_true", help="do not ask for the namespace as a confirmation")


def flags(**options: str | bool | None) -> list[str]:
    """Return the command-line words for the options that are true or have a text, even an empty one."""
    given = {name.replace("_", "-"): value for name, value in options.items() if value not in (None, False)}
    return [f"--{name}" if value is True else f"--{name}={value}" for name, value in given.items()]


def usable(pods: Iterable[Pod]) -> list[Pod]:
    """Return the pods whose own container runs, the best first. An unready one can still reach the agents."""

    def is_running(pod: Pod) -> bool:
        states = pod["status"].get("containerStatuses", ())
        return any(one["name"] == own_container(pod) and "running" in one["state"] for one in states)

    def rank(pod: Pod) -> tuple[bool, bool, bool, str]:
        meta = pod["metadata"]
        is_voting = meta["labels"]["app.kubernetes.io/name"] == "postgres"
        return "deletionTimestamp" in meta, not is_ready(pod), not is_voting, meta["name"]

    return sorted(filter(is_running, pods), key=rank)


def running_pods(invocation: Invocation, components: Sequence[str] = INSTANCES) -> list[Pod]:
    """Return the usable pods of these components, the best first. Raises StepFailed."""
    with as_step_failure(invocation.installation.cluster):
        return usable(invocation.kubectl.get("pods", invocation.installation.selector(*components))["items"])


def run_ha(
    invocation: Invocation, arguments: Sequence[str], *, asks: bool = False, pods: Sequence[Pod] | None = None
) -> int:
    """Run `ha` once, in the first of the pods that answers, and return its exit code.

    asks: the command may ask for a confirmation. Otherwise it leaves this process's stdin to the calling script.
    Raises StepFailed, and KeyboardInterrupt if the command has not begun.
    """
    failures = []
    for pod in running_pods(invocation) if pods is None else pods:
        with _Session(invocation, pod, arguments) as session:
            if not (why := session.connect()):
                return session.run(asks=asks)
        failures.append(f"{pod['metadata']['name']}: {why}")
        note(f"cannot use {failures[-1]}")
    problem = "no pod has answered" if failures else "no PostgreSQL pod is running"
    raise StepFailed(f"{problem}, so nothing was done", invocation.command("status"))


class _Session:
    """One `kubectl exec` of the command."""

    def __init__(self, invocation: Invocation, pod: Pod, arguments: Sequence[str]) -> None:
        self._invocation, self._name = invocation, pod["metadata"]["name"]
        self._where = self._name, f"--container={own_container(pod)}", "--"
        command = invocation.kubectl.command("exec", "--stdin", *self._where, *SHELL, "ha", *arguments)
        invocation.shell.note(f"$ {shlex.join(command)}")
        pipe = subprocess.PIPE
        # In its own session, so that Ctrl-C does not end kubectl before the command has said what became of its work.
        self._child = subprocess.Popen(
            command, stdin=pipe, stdout=pipe, stderr=pipe, bufsize=0, start_new_session=True
        )
        assert self._child.stdin
        assert self._child.stdout
        assert self._child.stderr
        self._stdin, self._stdout, self._stderr = self._child.stdin, self._child.stdout, self._child.stderr
        self._open = [self._stdout.fileno(), self._stderr.fileno()]
        self._unfinished_line, self._is_json = b"", "--json" in arguments
        self._pid = self._last_error = ""
        self._exit_code: int | None = None

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._child.kill()
        self._child.wait()
        for stream in (self._stdin, self._stdout, self._stderr):
            stream.close()

    def connect(self) -> str:
        """Wait until the pod's shell is ready to start the command. Return why it is not, or ""."""
        deadline = time.monotonic() + ANSWER_S
        while self._open and not self._pid:
            if time.monotonic() > deadline:
                return f"no answer within {ANSWER_S:.0f} s"
            self._relay()
        return "" if self._pid else self._last_error or "kubectl exec has failed"

    def run(self, *, asks: bool) -> int:
        """Start the command, and return its exit code. Raises StepFailed."""
        signals: list[bool] = []
        # The command decides what a signal means at this point, and has the exit code for it.
        with suppress(KeyboardInterrupt), signals_deferred(lambda: signals.append(True)):
            self._send(b"go\n")
            if not asks or sys.stdin is None:
                self._stdin.close()
            while self._open and self._exit_code is None:
                if signals:
                    signals.clear()
                    self._interrupt()
                self._relay()
            # The streams are separate, so the last output can arrive after the exit code.
            self._stdin.close()
            while self._open and not signals:
                self._relay()
        if self._exit_code is None:
            raise self._lost(f"lost the connection to {self._name}")
        if self._last_error.startswith(UNKNOWN_OPTION):
            raise StepFailed(
                f"{self._name} runs an older release, so nothing was done",
                "finish the upgrade of kube-flask, or use the `ha` command of that release's manual",
            )
        return self._exit_code

    def _interrupt(self) -> None:
        kill = "sh", "-c", f"kill -INT {int(self._pid)} 2>/dev/null || true"
        try:
            self._invocation.kubectl.run("exec", *self._where, *kill, timeout_s=ANSWER_S)
        except KubectlError as error:
            raise self._lost(f"the interrupt has not reached {self._name} ({error.reason})") from error

    def _lost(self, why: str) -> StepFailed:
        return StepFailed(f"{why}; what the command has begun may go on", self._invocation.command("status"))

    def _relay(self) -> None:
        """Pass on what any of the streams has, or wait for a moment."""
        keyboard = [sys.stdin.fileno()] if self._pid and not self._stdin.closed else []
        for stream in select.select([*self._open, *keyboard], [], [], POLL_S)[0]:
            # One byte at a time, so that a script's next command gets the lines after the answer.
            data = os.read(stream, 1 if stream in keyboard else 1 << 16)
            if stream in keyboard:
                self._send(data)
                if data in (b"", b"\n"):
                    self._stdin.close()
            elif not data:
                self._open.remove(stream)
            elif stream == self._stdout.fileno():
                self._show(data, sys.stdout)
            else:
                *lines, self._unfinished_line = (self._unfinished_line + data).split(b"\n")
                for line in lines:
                    self._read_error_line(line.decode(errors="replace"))

    def _read_error_line(self, line: str) -> None:
        if not self._pid and line.startswith(PID):
            self._pid = line.removeprefix(PID)
        elif ended := re.fullmatch(rf"{EXIT}(\d+)", line):
            self._exit_code = int(ended[1])
        else:
            self._last_error = line
            if self._pid:
                self._show(f"{line}\n".encode(), sys.stderr)

    def _send(self, data: bytes) -> None:
        with suppress(BrokenPipeError):
            self._stdin.write(data)

    def _show(self, data: bytes, stream: TextIO) -> None:
        if not self._is_json:
            text = typed(PREFIX.sub("", data.decode(errors="surrogateescape")))
            data = text.encode(errors="surrogateescape")
        # A closed pipe or terminal must not cut the command off in the middle of its work.
        with suppress(OSError), open(stream.fileno(), "wb", closefd=False) as raw:
            raw.write(data)
