"""Runs recorder.py inside an instance's container and appends its output to the history.

The recorder samples the instance and tries to write to it, even while its node is cut off. The runner is the process
that runs the experiment.
"""

from __future__ import annotations

import json
import subprocess
import tempfile
import threading
import time
import uuid
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import IO, Any

from kube_flask.chaos.clients.postgres import Login
from kube_flask.chaos.events import (
    Decision,
    Event,
    Machine,
    Operation,
    PoolView,
    Present,
    Read,
    Sample,
    parse,
)
from kube_flask.chaos.history import History
from kube_flask.chaos.kube import KubeError
from kube_flask.chaos.observers import recorder

LONGEST_S = 1800.0
"""The recorder exits by itself after this time, in case the runner has crashed."""
END_S = 10.0
POLL_S = 0.2
RESTART_DELAY_S = 1.0
LOADER = "import sys; exec(compile(sys.stdin.read(int(sys.stdin.readline())), 'recorder', 'exec'))"
"""Reads the script's length and then the script from stdin, and runs it.

The recorder keeps the rest of stdin and exits when it closes. A separate stop command would be slow on a node that was
just unpaused, and the recorder's last rows would be missed.
"""
Place = Callable[[Sequence[str]], Sequence[str]]
"""Wraps a command so that it runs in the recorder's container, with stdin and stdout connected to this process."""


def in_container(node: str, container: str, argv: Sequence[str]) -> list[str]:
    """Wrap a command to run in a container on a kind node, without using the node's network or the API server.

    `container` is the container's id, as listed by `ctr --namespace=k8s.io tasks`.
    """
    enter = ["docker", "exec", "--interactive", node, "ctr", "--namespace=k8s.io", "tasks", "exec"]
    return [*enter, f"--exec-id=chaos-{uuid.uuid4().hex[:12]}", container, *argv]


class NodeRecorder:
    """Runs the recorder of one instance. `run` is the prefix of the values that it writes.

    `place` is called at every start, because the instance's container can be replaced. `writer` is the login for the
    writes. None means the application's role, whose password is mounted in the container.
    """

    def __init__(
        self, member: str, run: str, place: Callable[[], Place], writer: Login | None = None
    ) -> None:
        self.name = f"recorder on {member}"
        self.begun = threading.Event()
        """Set once the recorder produces events. Wait for it before a fault: a paused node cannot be entered."""
        self._place, self._writer = place, writer
        self._command = command(member, run, writer)

    def observe(self, history: History, stop: threading.Event) -> None:
        """Record until `stop`. If the recorder exits early, say with its container, record a Decision and restart it.

        Raises RuntimeError if nothing was recorded, and ValueError for output that cannot be parsed.
        """
        output = ""
        while not stop.is_set():
            try:
                output = self._record(self._place(), history, stop)
            except KubeError as error:
                output = str(error)
            if not stop.is_set():
                history.append(Decision(self.name, time.monotonic(), f"ended: {output}"))
                stop.wait(RESTART_DELAY_S)
        if not self.begun.is_set():
            raise RuntimeError(f"the {self.name} produced no events: {output}")

    def _record(self, place: Place, history: History, stop: threading.Event) -> str:
        """Run the recorder in one container until it exits, and return the end of its stderr."""
        pipe = subprocess.PIPE
        with (
            tempfile.TemporaryFile("w+", encoding="utf-8", errors="replace") as errors,
            subprocess.Popen(
                place(self._command), stdin=pipe, stdout=pipe, stderr=errors, text=True
            ) as process,
        ):
            assert process.stdin is not None
            assert process.stdout is not None
            _send_script(process.stdin, self._writer)
            stopper = threading.Thread(
                target=_stop_recorder, args=(process, process.stdin, stop), daemon=True
            )
            stopper.start()
            boot = recorder.BOOT.read_text() if recorder.BOOT.exists() else ""
            try:
                for event in collect(process.stdout, boot):
                    history.append(event)
                    self.begun.set()
            except BaseException:
                process.kill()
                raise
            stopper.join()
            errors.seek(0)
            return " ".join(errors.read().split())[-300:]


def command(member: str, run: str, writer: Login | None) -> list[str]:
    """Return the command that reads the recorder's script from stdin, followed by the password of `writer`, if any."""
    flags = [f"--member={member}", f"--run={run}", f"--seconds={LONGEST_S:g}"]
    if writer:
        flags += [f"--user={writer.user}", f"--database={writer.database}", "--password-follows"]
    return ["python3", "-c", LOADER, *flags]


def _send_script(stdin: IO[str], writer: Login | None) -> None:
    script = Path(recorder.__file__).read_text()
    with suppress(BrokenPipeError):  # the process exited immediately; its stderr has the reason
        stdin.write(f"{len(script)}\n{script}")
        if writer:
            stdin.write(f"{writer.password}\n")
        stdin.flush()


def _stop_recorder(process: subprocess.Popen[str], stdin: IO[str], stop: threading.Event) -> None:
    """Stop the recorder when `stop` is set. Its output up to then is still read."""
    while not stop.wait(POLL_S) and process.poll() is None:
        pass
    with suppress(BrokenPipeError):
        stdin.close()
    try:
        process.wait(END_S)
    except subprocess.TimeoutExpired:
        process.kill()


def collect(lines: Iterable[str], boot: str, now: Callable[[], float] = time.monotonic) -> Iterator[Event]:
    """Yield the events in a recorder's output. An incomplete last line is ignored.

    Writes that started but never finished are yielded last, with the outcome unknown.

    A recorder with the same `boot` id shares this machine's clock. Otherwise its first line gives the clock offset,
    which is too large by that line's transit time. Raises ValueError for a line that is not recorder output.
    """
    offset: float | None = None
    begun: dict[str, Operation] = {}
    for line in lines:
        if not line.endswith("\n"):
            break
        raw = _decoded(line)
        if raw.get("kind") == "clock":
            offset = 0.0 if boot and raw["boot"] == boot else now() - raw["monotonic"]
        elif offset is None:
            raise ValueError(f"expected the recorder's clock in its first line, got: {line[:200]!r}")
        elif raw.get("kind") == "begun":
            sent = raw["sent"] + offset
            begun[raw["value"]] = Operation(
                raw["workload"], raw["value"], sent, sent, sent, "unknown", "its recorder ended"
            )
        else:
            event = shifted(parse(raw), offset)
            if isinstance(event, Operation):
                begun.pop(event.value, None)
            yield event
    yield from begun.values()


def _decoded(line: str) -> dict[str, Any]:
    try:
        raw = json.loads(line)
    except ValueError:
        raw = None
    if not isinstance(raw, dict):
        raise ValueError(f"invalid recorder output: {line[:200]!r}")
    return raw


def shifted(event: Event, offset: float) -> Event:
    """Return the event with `offset` seconds added to its times. Raises ValueError for unsupported event types."""
    match event:
        case Operation() | Read():
            intended, sent, completed = (t + offset for t in (event.intended, event.sent, event.completed))
            return replace(event, intended=intended, sent=sent, completed=completed)
        case Sample() | PoolView() | Machine() | Present() | Decision():
            return replace(event, at=event.at + offset)
    raise ValueError(f"unexpected event type from a remote recorder: {event}")
