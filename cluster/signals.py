"""Turns Ctrl-C, SIGTERM and SIGHUP into KeyboardInterrupt, or defers them, so that a command can clean up."""

import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager

SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


@contextmanager
def interrupted_by_signals() -> Iterator[None]:
    """Make the signals raise KeyboardInterrupt within the block."""

    def interrupt(number: int, frame: object) -> None:
        raise KeyboardInterrupt(signal.Signals(number).name)

    with _handled_by(interrupt):
        yield


@contextmanager
def signals_deferred(on_signal: Callable[[], None] = lambda: None) -> Iterator[None]:
    """Defer the signals during the block. If one arrived, raise KeyboardInterrupt afterwards."""
    if signal.getsignal(signal.SIGTERM) is signal.SIG_IGN:
        # Inside `signals_ignored`, a signal must not interrupt the caller afterwards either.
        yield
        return
    received: list[str] = []

    def defer(number: int, frame: object) -> None:
        received.append(signal.Signals(number).name)
        on_signal()

    with _handled_by(defer):
        yield
    if received:
        raise KeyboardInterrupt(received[0])


def signals_ignored() -> AbstractContextManager[None]:
    """Ignore the signals during the block. Commands that the block starts ignore them too."""
    return _handled_by(signal.SIG_IGN)


@contextmanager
def _handled_by(handler: Callable[[int, object], None] | signal.Handlers) -> Iterator[None]:
    # Python sets and runs signal handlers only in the main thread.
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    before = {one: signal.signal(one, handler) for one in SIGNALS}
    try:
        yield
    finally:
        for one, former in before.items():
            signal.signal(one, signal.SIG_DFL if former is None else former)
