import signal

from kube_flask.base.signals import signals_deferred, signals_ignored


def test_a_deferred_block_does_not_interrupt_a_cleanup_that_ignores_signals():
    received = []
    with signals_ignored(), signals_deferred(lambda: received.append("signal")):
        signal.raise_signal(signal.SIGINT)
    assert received == []
