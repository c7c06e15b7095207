"""Runs kubectl against one cluster and namespace, with a timeout. Uses only the standard library."""

import json
import shlex
import subprocess
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

__all__ = ["Kubectl", "KubectlError"]

EXEC_EXIT_NOTICE = "command terminated with exit code"
"""The line that `kubectl exec` adds to stderr when the command in the pod fails."""


class KubectlError(Exception):
    """kubectl exited with an error, timed out or could not be started.

    `reason` is one line for a user. `returncode` is None unless kubectl exited by itself.
    """

    def __init__(
        self,
        arguments: Sequence[str],
        reason: str,
        returncode: int | None = None,
        stdout: str = "",
        stderr: str = "",
    ) -> None:
        super().__init__(f"kubectl {shlex.join(arguments)}: {stderr.strip() or reason}")
        self.arguments = tuple(arguments)
        self.reason = reason
        self.returncode = returncode
        self.stdout = stdout
        self.stderr = stderr


@dataclass(frozen=True)
class Kubectl:
    """kubectl with fixed connection options. `dataclasses.replace` makes a copy for another namespace."""

    program: Sequence[str] = ("kubectl",)
    """The executable, optionally followed by options for every call."""
    kubeconfig: Path | None = None
    context: str | None = None
    namespace: str | None = None
    timeout_s: float = 60.0
    """Default timeout of one call."""
    log: Callable[[str], None] = lambda line: None
    """Receives every command line. Standard input is never logged, so pass secrets there."""
    log_output: bool = False
    """Also log stdout and stderr. Leave this off when kubectl reads Secrets."""
    new_session: bool = False
    """Start kubectl in its own session, so that Ctrl-C in the terminal does not interrupt it."""

    def command(self, *arguments: str) -> list[str]:
        """Return the full command line, for callers that print it or stream its output."""
        options = {"kubeconfig": self.kubeconfig, "context": self.context, "namespace": self.namespace}
        return [*self.program, *(f"--{name}={value}" for name, value in options.items() if value), *arguments]

    def run(self, *arguments: str, stdin: str = "", timeout_s: float | None = None) -> str:
        """Run kubectl and return its stdout, unstripped. Raises KubectlError."""
        command = self.command(*arguments)
        timeout_s = self.timeout_s if timeout_s is None else timeout_s
        self.log(f"$ {shlex.join(command)}")
        try:
            done = subprocess.run(
                command,
                input=stdin,
                capture_output=True,
                encoding="utf-8",
                # Pod logs can contain arbitrary bytes.
                errors="backslashreplace",
                timeout=timeout_s,
                check=False,
                start_new_session=self.new_session,
            )
        except subprocess.TimeoutExpired:
            # Not chained: TimeoutExpired holds the output so far, which may contain a Secret.
            raise self._unfinished(arguments, f"kubectl timed out after {timeout_s:g} s") from None
        except OSError as error:
            raise self._unfinished(arguments, f"kubectl could not be started: {error}") from error
        if self.log_output:
            self.log((done.stdout + done.stderr).rstrip("\n"))
        if done.returncode:
            reason = _last_error_line(done.stderr) or f"kubectl exited with code {done.returncode}"
            raise KubectlError(arguments, reason, done.returncode, done.stdout, done.stderr)
        return done.stdout

    def try_run(self, *arguments: str, stdin: str = "", timeout_s: float | None = None) -> str | None:
        """Like `run`, but return None instead of raising KubectlError."""
        try:
            return self.run(*arguments, stdin=stdin, timeout_s=timeout_s)
        except KubectlError:
            return None

    def get(self, *arguments: str, timeout_s: float | None = None) -> Any:
        """Return the parsed JSON of `kubectl get`. Raises KubectlError.

        With `--ignore-not-found`, the result is None if nothing matches.
        """
        output = self.run("get", *arguments, "--output=json", timeout_s=timeout_s)
        return json.loads(output) if output.strip() else None

    def _unfinished(self, arguments: Sequence[str], reason: str) -> KubectlError:
        self.log(f"  {reason}")
        return KubectlError(arguments, reason)


def _last_error_line(stderr: str) -> str:
    lines = [line for line in stderr.splitlines() if line.strip() and not line.startswith(EXEC_EXIT_NOTICE)]
    return lines[-1] if lines else ""
