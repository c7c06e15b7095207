"""Recovery time ends with the last client that fails or waits, not with the first that succeeds."""

import math

import pytest

from kube_flask.chaos.checkers.recovery import CLIENTS, recovery_times
from kube_flask.chaos.clients import application
from kube_flask.chaos.events import Operation

FAULT = 100.0


def attempts(workload, *rows):
    return [Operation(workload, f"v{sent}", sent, sent, sent + took, outcome) for sent, took, outcome in rows]


@pytest.mark.parametrize(
    ("workload", "rows", "expected"),
    [
        ("application", [(99, 0.1, "ok"), (101, 2, "ok")], {"connections": 0}),
        ("application", [(101, 0.1, "ok"), (103, 5, "fail"), (104, 0.1, "ok")], {"connections": 3}),
        ("application-read", [(107, 2.5, "ok"), (108, 0.1, "ok")], {"connections": 7}),
        ("todos-application", [(102, 30, "unknown"), (103, 0.1, "ok")], {"http": 2}),
        ("application-session", [(101, 9, "unknown"), (111, 0.1, "ok")], {"sessions": 10}),
        ("application-session", [(90, 1, "fail"), (101, 0.1, "ok")], {"sessions": 0}),
        # One session hangs to the end of the run, while the others work.
        ("application-session", [(101, 60, "unknown"), (158, 0.1, "ok")], {"sessions": math.inf}),
        ("application", [(99, 0.1, "ok"), (101, 5, "fail")], {"connections": math.inf}),
        ("pgpool", [(101, 1, "fail")], {}),
    ],
)
def test_recovery_times(workload, rows, expected):
    assert recovery_times(attempts(workload, *rows), FAULT) == expected


def test_every_workload_of_the_application_is_judged():
    assert set(CLIENTS) == {application.CONNECT, application.READ, application.SESSION, application.HTTP}
