"""Turns Ctrl-C, SIGTERM and SIGHUP into KeyboardInterrupt, or defers them, so that a command can clean up."""

import signal
import threading
from collections.abc import Callable, Iterable, Iterator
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
    received: list[str] = []

    def defer(number: int, frame: object) -> None:
        received.append(signal.Signals(number).name)
        on_signal()

    # An ignored signal stays ignored, so that it cannot interrupt a cleanup inside `signals_ignored`.
    with _handled_by(defer, [one for one in SIGNALS if signal.getsignal(one) is not signal.SIG_IGN]):
        yield
    if received:
        raise KeyboardInterrupt(received[0])


def signals_ignored() -> AbstractContextManager[None]:
    """Ignore the signals during the block. Commands that the block starts ignore them too."""
    return _handled_by(signal.SIG_IGN)


@contextmanager
def _handled_by(
    handler: Callable[[int, object], None] | signal.Handlers, signals: Iterable[int] = SIGNALS
) -> Iterator[None]:
    # Python sets and runs signal handlers only in the main thread.
    if threading.current_thread() is not threading.main_thread():
        yield
        return
    before = {one: signal.signal(one, handler) for one in signals}
    try:
        yield
    finally:
        for one, former in before.items():
            signal.signal(one, signal.SIG_DFL if former is None else former)
