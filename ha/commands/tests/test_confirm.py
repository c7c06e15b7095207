"""The prompt for a confirmation, in a terminal."""

import _thread
import os
import sys
import threading

import pytest

from ha.commands.confirm import ask

pytestmark = pytest.mark.usefixtures("default_signals")


@pytest.fixture
def keyboard(monkeypatch):
    keys, device = os.openpty()
    with open(device) as terminal:
        monkeypatch.setattr(sys, "stdin", terminal)
        yield keys
    os.close(keys)


def test_the_typed_line_is_returned(keyboard, capsys):
    os.write(keyboard, b"shop\n")
    assert (ask("Name: "), capsys.readouterr().out) == ("shop", "Name: ")


def test_a_signal_that_interrupts_no_system_call_ends_the_wait(keyboard):
    """Like a signal that arrives just before the read, interrupt_main only marks its handler as due."""
    interrupt, too_late = threading.Timer(0.05, _thread.interrupt_main), threading.Event()
    rescue = threading.Timer(5, lambda: (too_late.set(), os.write(keyboard, b"\n")))
    rescue.start()
    interrupt.start()
    with pytest.raises(KeyboardInterrupt):
        ask("Name: ")
    rescue.cancel()
    assert not too_late.is_set()
