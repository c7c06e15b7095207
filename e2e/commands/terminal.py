"""Runs a shell command in a pseudo-terminal, so that prompts and Ctrl-C work as they do for a person."""

from __future__ import annotations

import os
import re
import select
import signal
import subprocess
import termios
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Self

__all__ = ["CTRL_C", "Outcome", "Terminal"]

CTRL_C = "\x03"
SIZE = 50, 250
NOISE = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]|\r|command terminated with exit code \d+\s*")
"""Colours, carriage returns, and the line that `kubectl exec` adds."""


@dataclass(frozen=True)
class Outcome:
    """A command that has ended."""

    command: str
    code: int
    output: str

    @property
    def lines(self) -> list[str]:
        """The lines of the output that are not empty."""
        return [line for line in self.output.splitlines() if line.strip()]

    def __str__(self) -> str:
        return f"`{self.command}` exited with {self.code}:\n{self.output[-4000:]}"


class Terminal:
    """Context manager that starts a command, and kills what is left of it on exit."""

    def __init__(self, command: str, environment: Mapping[str, str], folder: Path, within: float) -> None:
        self._command, self._within, self._deadline = command, within, time.monotonic() + within
        self._screen, device = os.openpty()
        termios.tcsetwinsize(device, SIZE)
        # A test run in the background of a script inherits an ignored SIGINT.
        shell = "setsid", "--ctty", "env", "--default-signal=INT", "bash", "-o", "pipefail", "-c", command
        self._process = subprocess.Popen(
            shell, stdin=device, stdout=device, stderr=device, env=environment, cwd=folder
        )
        os.close(device)
        self._received = b""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if self._process.poll() is None:
            os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()
        os.close(self._screen)

    @property
    def output(self) -> str:
        """What the command has printed so far, with the echo of the typed text."""
        return NOISE.sub("", self._received.decode(errors="replace"))

    def wait_for(self, pattern: str) -> None:
        """Read until the output matches. Raises AssertionError if the command ends or hangs first."""
        while not re.search(pattern, self.output):
            assert self._read(), f"`{self._command}` ended without printing {pattern!r}:\n{self.output}"

    def press(self, keys: str) -> None:
        """Type these keys."""
        os.write(self._screen, keys.encode())

    def finish(self) -> Outcome:
        """Wait until the command ends. Raises AssertionError if it hangs."""
        while self._read():
            pass
        return Outcome(self._command, self._process.wait(self._within), self.output)

    def _read(self) -> bool:
        """Wait for more output. Return False when no process has the terminal open any more."""
        ready, _, _ = select.select([self._screen], [], [], max(0.0, self._deadline - time.monotonic()))
        assert ready, f"`{self._command}` still runs after {self._within:g} s:\n{self.output}"
        with suppress(OSError):
            self._received += (more := os.read(self._screen, 1 << 16))
            return bool(more)
        return False
