"""Let a command end in order after Ctrl-C, SIGTERM, SIGHUP or the loss of its `kubectl exec`."""

from __future__ import annotations

import os
import signal
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress

__all__ = ["INTERRUPTED", "interruptible", "interrupts_noted", "say"]

INTERRUPTED = 130
"""The exit code that shells use for SIGINT."""
SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def say(text: str, *, is_error: bool = False) -> None:
    """Print a line at once. If the terminal or pipe is gone, discard this and all later output to it."""
    stream = sys.stderr if is_error else sys.stdout
    try:
        print(text, file=stream, flush=True)
    except OSError:
        # Python flushes the stream again when it exits, and would then change the exit code.
        with suppress(OSError), open(os.devnull, "w") as nowhere:
            os.dup2(nowhere.fileno(), stream.fileno())


def interruptible() -> AbstractContextManager[None]:
    """Make the first signal within the block raise KeyboardInterrupt. Further ones do not disturb its handler."""
    received: list[int] = []

    def interrupt(number: int, frame: object) -> None:
        received.append(number)
        if len(received) == 1:
            raise KeyboardInterrupt

    return _handled_by(interrupt)


@contextmanager
def interrupts_noted(notice: str = "") -> Iterator[list[int]]:
    """Collect the signals within the block in the yielded list, and print `notice` for the first one."""
    received: list[int] = []

    def note(number: int, frame: object) -> None:
        if notice and not received:
            # `print` is not reentrant, and this may have interrupted it.
            with suppress(OSError):
                os.write(2, f"{notice}\n".encode())
        received.append(number)

    with _handled_by(note):
        yield received


@contextmanager
def _handled_by(handler: Callable[[int, object], None]) -> Iterator[None]:
    # A signal that is ignored, as under nohup(1), stays ignored.
    caught = [one for one in SIGNALS if signal.getsignal(one) is not signal.SIG_IGN]
    before = {one: signal.signal(one, handler) for one in caught}
    try:
        yield
    finally:
        for one, former in before.items():
            signal.signal(one, former or signal.SIG_DFL)
