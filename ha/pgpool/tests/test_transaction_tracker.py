"""When a relayed session may be closed."""

import pytest

from ha.pgpool.transaction_tracker import TransactionTracker


def message(kind, body=b""):
    return kind + (len(body) + 4).to_bytes(4) + body


def ready(status=b"I"):
    return "server", message(b"Z", status)


def sends(*kinds):
    return "client", b"".join(message(kind, b"text\0") for kind in kinds)


STARTUP = "client", message(b"", (3 << 16).to_bytes(4) + b"user\0shop\0\0")
ASKS_FOR_TLS = "client", message(b"", (80877103).to_bytes(4))
LOGIN = [STARTUP, ("server", message(b"R", bytes(4))), sends(b"p"), ready()]


@pytest.mark.parametrize("chunk", [1, 7, 1000])
@pytest.mark.parametrize(
    ("traffic", "is_idle"),
    [
        ([], False),
        (LOGIN[:-1], False),
        (LOGIN, True),
        ([ASKS_FOR_TLS, ("server", b"N"), *LOGIN], True),
        ([ASKS_FOR_TLS, ("server", b"S"), *LOGIN], False),
        ([("client", b"\x16\x03\x01\x02\x00\x01\x00\x01"), ready()], False),
        ([*LOGIN, sends(b"Q")], False),
        ([*LOGIN, sends(b"Q"), ready()], True),
        ([*LOGIN, sends(b"Q"), ready(b"T")], False),
        ([*LOGIN, sends(b"Q"), ready(b"E")], False),
        ([*LOGIN, sends(b"Q"), ("server", message(b"D", ready()[1]))], False),
        ([*LOGIN, sends(b"P", b"B", b"E", b"H")], False),
        ([*LOGIN, sends(b"P", b"B", b"E", b"S", b"B", b"E", b"S"), ready()], False),
        ([*LOGIN, sends(b"P", b"B", b"E", b"S", b"B", b"E", b"S"), ready(), ready()], True),
        ([*LOGIN, sends(b"Q"), sends(b"d", b"c"), ready()], True),
        ([*LOGIN, ("client", b"Q\0")], False),
    ],
)
def test_a_session_is_idle_only_between_transactions(traffic, is_idle, chunk):
    tracker = TransactionTracker()
    for side, data in traffic:
        for start in range(0, len(data), chunk):
            getattr(tracker, f"from_{side}")(data[start : start + chunk])
    assert tracker.is_idle == is_idle
