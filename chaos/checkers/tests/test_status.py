"""The status must not be healthy once clients have failed for 15 s, and a long outage must have a status sample."""

from dataclasses import replace
from random import Random

import pytest

from chaos.checkers.tests.made import fault, indexed, op, standby, well
from chaos.checkers.tests.system import good
from kube_flask.chaos.checkers.history_index import STATUS_OBSERVED
from kube_flask.chaos.checkers.judge import judge
from kube_flask.chaos.checkers.status import false_healthy, unsampled
from kube_flask.chaos.events import Decision, Read, Sample, Status, dump, parse

OBSERVED = Decision("chaos", 0.0, STATUS_OBSERVED)


def client(workload, failing=(), took=0.1, outcome="fail"):
    """One attempt a second from 90 to 160 s. Those that start at the times `failing` take `took` seconds."""
    return [
        op(f"{workload}{at}", at + took, outcome, sent=at, workload=workload)
        if at in failing
        else op(f"{workload}{at}", at + 0.1, sent=at, workload=workload)
        for at in range(90, 160)
    ]


def patient(workload, until=130, outcome="ok"):
    """One attempt at a time. The one that starts at 100 s waits until `until`."""
    waiting = op(f"{workload}-waits", until, outcome, sent=100, workload=workload)
    return [waiting, *(one for one in client(workload) if not 100 <= one.sent < until)]


def reader(failing):
    return [Read("pgpool-read", "v", o.sent, o.sent, o.completed, o.outcome) for o in client("r", failing)]


def healthy(at, took=1.0):
    return Status("a", at, took, healthy=True)


DOWN = range(100, 131)
REFUSED = client("pgpool", DOWN)
WAITING = [op(f"w{at}", max(130, at + 0.1), sent=at, workload="application") for at in range(100, 140)]
VIOLATIONS = {
    "logins are refused": [REFUSED, healthy(120)],
    "at 15 s exactly": [REFUSED, healthy(115)],
    "clients fail for 3 s after the answer": [REFUSED, healthy(126)],
    "commits time out": [client("direct", DOWN, 3, "unknown"), healthy(120)],
    "commits hang and then succeed": [WAITING, healthy(120)],
    "clients never recover": [client("pgpool", range(100, 160)), healthy(150)],
    "one port fails": [client("pooled", DOWN), client("pgpool"), client("direct"), healthy(120)],
    "only reads fail": [reader(DOWN), client("pgpool"), healthy(120)],
    "logins fail while sessions work": [REFUSED, client("pgpool-session"), healthy(120)],
    "all sessions hang": [patient("pgpool-patient"), patient("direct-patient"), healthy(120)],
    "all sessions time out": [patient("pgpool-patient", outcome="unknown"), healthy(120)],
    "one sample in two outages": [REFUSED, client("direct", DOWN), healthy(120)],
    "another sample was right": [REFUSED, Status("b", 116, 1, why=("no primary",)), healthy(120)],
    "a worker node is cut off": [REFUSED, fault(99, 130, "node-cut", "kind-worker"), healthy(120)],
    "the clients' node was cut off earlier": [
        REFUSED,
        fault(50, 60, "node-cut", "kind-control-plane"),
        well(70),
        healthy(120),
    ],
}
CORRECT = {
    "the status is unhealthy": [REFUSED, Status("a", 120, 1, why=("no primary",))],
    "the command does not answer": [REFUSED, Status("a", 116, 1, error="no output")],
    "no sample": [REFUSED],
    "no client": [healthy(120)],
    "the command starts too early": [REFUSED, healthy(114.9, took=5)],
    "the command ends too late": [REFUSED, healthy(120, took=7.1)],
    "after the outage": [REFUSED, healthy(140)],
    "a success interrupts the outage": [client("pgpool", set(DOWN) - {110}), healthy(120)],
    "two ports fail in turn": [
        client("pgpool", range(100, 112)),
        client("pooled", range(112, 131)),
        healthy(120),
    ],
    "the client has stopped trying": [[one for one in REFUSED if not 118 < one.sent < 150], healthy(125)],
    "one login hangs": [client("application", {100}, took=50), healthy(120)],
    "a session hangs while logins work": [patient("pgpool-patient"), client("pgpool"), healthy(120)],
    "sessions fail while logins work": [
        client("application-session", DOWN),
        client("application"),
        healthy(120),
    ],
    "a session hangs while another works": [
        patient("pgpool-patient"),
        client("direct-patient"),
        healthy(120),
    ],
    "a standby refuses writes": [client("probe@b", DOWN), healthy(120)],
    "the demo application fails": [client("todos", DOWN), healthy(120)],
    "the clients' node is cut off": [REFUSED, fault(99, 130, "node-cut", "kind-control-plane"), healthy(120)],
}


@pytest.mark.parametrize("events", VIOLATIONS.values(), ids=VIOLATIONS)
def test_a_healthy_status_in_an_outage_is_found(events):
    [found] = false_healthy(indexed(*events))
    assert (found.checker, found.count) == ("false-healthy", 1)


@pytest.mark.parametrize("events", CORRECT.values(), ids=CORRECT)
def test_the_status_is_not_blamed(events):
    assert false_healthy(indexed(*events)) == []


def test_the_finding_names_the_pod_and_the_failing_clients():
    [found] = false_healthy(indexed(REFUSED, client("direct"), fault(99), healthy(120)))
    assert found.examples == ("in a at +21.000 s; failing: pgpool since +1.000 s",)


UNANSWERED = Status("a", 116, 0.1, error="exec failed")


@pytest.mark.parametrize(
    ("events", "why"),
    [
        ([OBSERVED, REFUSED], "it was not requested"),
        ([OBSERVED, REFUSED, Status("a", 105, 1), Status("a", 131, 1)], "it was not requested"),
        ([OBSERVED, REFUSED, UNANSWERED, standby("a", 116)], "a: exec failed"),
        ([OBSERVED, REFUSED, UNANSWERED, standby("a", 116), replace(UNANSWERED, pod="b")], "a: exec failed"),
        ([OBSERVED, REFUSED, UNANSWERED, standby("a", 116), Status("b", 117, 1)], None),
        ([OBSERVED, REFUSED, UNANSWERED, standby("a", 115.5), Sample("a", 116, 1, "silent")], None),
        ([OBSERVED, REFUSED, UNANSWERED, standby("a", 100), standby("b", 116)], None),
        ([OBSERVED, client("pgpool", range(100, 125))], None),
        ([OBSERVED, client("todos", DOWN)], None),
        # An old history, or another platform's.
        ([REFUSED], None),
    ],
)
def test_a_long_outage_needs_a_status_sample(events, why):
    expected = [f"The status was not recorded while pgpool failed from +100.000 s to +130.000 s ({why})."]
    assert list(unsampled(indexed(*events))) == (expected if why else [])


def test_a_missing_sample_makes_the_run_invalid():
    events = [*good(Random(1), 0), *(replace(one, workload="pooled") for one in REFUSED)]
    added = set(judge([*events, OBSERVED]).invalid_because) - set(judge(events).invalid_because)
    assert [why.partition(" while")[0] for why in added] == ["The status was not recorded"]


def test_a_sample_is_read_back_from_its_line():
    line = {
        "kind": "status",
        "pod": "a",
        "at": 1,
        "took": 2,
        "healthy": False,
        "why": ["no primary"],
        "error": "",
    }
    assert parse(line) == Status("a", 1, 2, why=("no primary",))
    assert dump(parse(line)) == line | {"why": ("no primary",)}
