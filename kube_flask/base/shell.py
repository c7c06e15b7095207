"""Runs the commands of one step and writes their output to the step's log file."""

import re
import shlex
import shutil
import subprocess
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from kube_flask.base.kubectl import Kubectl, KubectlError


class StepFailed(Exception):
    """A step failed. `advice` is what the user should try next, or empty.

    With `has_explained`, the end of the step's log adds nothing to the message, and is not shown.
    """

    def __init__(self, message: str, advice: str = "", *, has_explained: bool = False) -> None:
        super().__init__(message)
        self.has_explained = has_explained
        self.advice = advice


@contextmanager
def as_step_failure(context: str = "", advice: str = "") -> Iterator[None]:
    """Convert a KubectlError into StepFailed, with `context` before kubectl's own error message."""
    try:
        yield
    except KubectlError as error:
        raise StepFailed(f"{context}: {error.reason}" if context else error.reason, advice) from error


def short(words: Sequence[str]) -> str:
    """Abbreviate a command for an error message: `env A=b /x/python -m synth --out y` → `python -m synth`."""
    named = [w for w in words if w != "env" and not re.match(r"[A-Z_]+=|--kubeconfig|--context", w)]
    return " ".join([Path(named[0]).name, *named[1:3]])


class Shell:
    """Runs commands and logs them to one file. `show` displays progress, `announce` prints a permanent line."""

    def __init__(
        self,
        log: Path,
        show: Callable[[str], None] = lambda text: None,
        announce: Callable[[str], None] = lambda text: None,
    ) -> None:
        self.log = log
        self._show = show
        self._announce = announce
        log.parent.mkdir(parents=True, exist_ok=True)
        log.write_text("")
        # Kill child processes when this process dies: an orphaned build would interfere with the next run.
        self.prefix = ("setpriv", "--pdeathsig", "KILL") if shutil.which("setpriv") else ()

    def note(self, text: str) -> None:
        """Append a line to the log."""
        with self.log.open("a") as out:
            out.write(text.rstrip("\n") + "\n")

    def say(self, text: str) -> None:
        """Report progress on the screen and in the log. On a terminal, the next report replaces this one."""
        self.note(f"# {text}")
        self._show(text)

    def announce(self, text: str) -> None:
        """Log a message and print it as a permanent line."""
        self.note(f"# {text}")
        self._announce(text)

    def kubectl(self, program: Sequence[str]) -> Kubectl:
        """Return a kubectl that writes its commands and their output to this log."""
        return Kubectl(program, log=self.note, log_output=True)

    def run(
        self,
        command: Sequence[str | Path],
        *,
        cwd: Path | None = None,
        env: Mapping[str, str] | None = None,
        stdin: Path | None = None,
        advice: str = "",
    ) -> None:
        """Run a command without a timeout, streaming its output to the log.

        Raises:
            StepFailed: the command could not be started or exited with an error.

        """
        words = [str(w) for w in command]
        self.note(f"$ {shlex.join(words)}")
        with self.log.open("ab") as out, (stdin or Path("/dev/null")).open("rb") as source:
            try:
                code = subprocess.run(
                    [*self.prefix, *words],
                    cwd=cwd,
                    env=env,
                    stdin=source,
                    stdout=out,
                    stderr=out,
                    check=False,
                ).returncode
            except OSError as error:
                raise StepFailed(f"{words[0]} could not be started: {error}", advice) from error
        if code != 0:
            raise StepFailed(f"{short(words)} exited with code {code}", advice)

    def try_output(
        self, command: Sequence[str | Path], *, timeout_s: float = 60, text: str | None = None
    ) -> str | None:
        """Return a command's stdout, or None if it fails or times out. `text` is its standard input."""
        words = [str(w) for w in command]
        self.note(f"$ {shlex.join(words)}")
        try:
            done = subprocess.run(
                words, input=text, capture_output=True, text=True, timeout=timeout_s, check=False
            )
        except (OSError, subprocess.TimeoutExpired) as error:
            self.note(f"  {error}")
            return None
        self.note((done.stdout + done.stderr).rstrip("\n"))
        return done.stdout.strip() if done.returncode == 0 else None

    def require_output(
        self,
        command: Sequence[str | Path],
        *,
        timeout_s: float = 60,
        text: str | None = None,
        advice: str = "",
    ) -> str:
        """Return a command's stdout.

        Raises:
            StepFailed: the command failed or timed out.

        """
        output = self.try_output(command, timeout_s=timeout_s, text=text)
        if output is None:
            raise StepFailed(f"{short([str(w) for w in command])} failed", advice)
        return output
