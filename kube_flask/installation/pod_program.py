"""Runs a long `kubectl exec` whose stdin and stdout carry data, and whose stderr reports progress."""

import shlex
import subprocess
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress

from kube_flask.base.kubectl import EXEC_EXIT_NOTICE
from kube_flask.base.shell import Shell, StepFailed

__all__ = ["PodProgram"]

FALLBACK = "falling back to the backup "


class PodProgram:
    """A running command, which is killed after `timeout_s`. The last line on its stderr is its error message.

    `on_line` receives each line of its stderr, which otherwise goes to the log.
    """

    def __init__(
        self,
        command: Sequence[str],
        shell: Shell,
        timeout_s: float,
        on_line: Callable[[str], None] | None = None,
    ) -> None:
        shell.note(f"$ {shlex.join(command)}")
        pipe = subprocess.PIPE
        # In its own session, so that Ctrl-C reaches only this process, which then cleans up in order.
        self._child = subprocess.Popen(
            [*shell.prefix, *command], stdin=pipe, stdout=pipe, stderr=pipe, start_new_session=True
        )
        assert self._child.stdin
        assert self._child.stdout
        self.stdin, self.stdout = self._child.stdin, self._child.stdout
        self.last_line = ""
        self.fallbacks: list[str] = []
        """The lines in which a restore says that it takes an earlier backup."""
        self._on_line, self._timed_out = on_line or shell.note, ""
        self._reader = threading.Thread(target=self._read_progress, daemon=True)
        self._reader.start()
        self._timer = threading.Timer(timeout_s, self._time_out, (timeout_s,))
        self._timer.daemon = True
        self._timer.start()

    def result(self) -> str:
        """Close stdin, wait for the command and return the rest of its stdout. Raises StepFailed."""
        with suppress(BrokenPipeError):
            self.stdin.close()
        output = self.stdout.read().decode(errors="replace").strip()
        code = self._child.wait()
        self.close()
        if code:
            raise StepFailed(self._timed_out or self.last_line or f"kubectl exec exited with code {code}")
        return output

    def close(self) -> None:
        """Kill the command if it still runs."""
        self._timer.cancel()
        self._child.kill()
        self._child.wait()
        self.stdout.close()
        self._reader.join(5)
        with suppress(BrokenPipeError):
            self.stdin.close()

    def _time_out(self, timeout_s: float) -> None:
        self._timed_out = f"timed out after {timeout_s:g} s"
        self._child.kill()

    def _read_progress(self) -> None:
        assert self._child.stderr
        with self._child.stderr as lines:
            for raw in lines:
                line = raw.decode(errors="replace").strip()
                if line and not line.startswith(EXEC_EXIT_NOTICE):
                    self.last_line = line
                    if line.startswith(FALLBACK):
                        self.fallbacks.append(line)
                    self._on_line(line)
