"""The status observer runs its command only while clients fail. Here each "container" is a local shell."""

import itertools
import os
import time
from types import SimpleNamespace

import pytest

from kube_flask.chaos.checkers.history_index import HistoryIndex
from kube_flask.chaos.history import History, read
from kube_flask.chaos.kube import KubeError
from kube_flask.chaos.observers import status
from kube_flask.chaos.observers.status import StatusObserver
from kube_flask.chaos.observers.watch import Watch
from kube_flask.chaos.target import wait_until

RATE = 20.0
HEALTHY = """echo '{"healthy": true, "why": []}'"""
UNHEALTHY = """echo '{"healthy": false, "why": ["no instance is primary"]}'; exit 1"""


@pytest.fixture(autouse=True)
def _hurried(monkeypatch):
    for name, seconds in {"POLL_S": 0.005, "NOTICED_S": 0.05, "PAUSE_S": 0.01}.items():
        monkeypatch.setattr(status, name, seconds)


class Clients:
    """The counts of all workloads rise with every poll, except those of `failing`."""

    rates = dict.fromkeys(("pgpool", "direct-patient", "todos", "probe@a"), RATE)

    def __init__(self, *failing):
        self.failing, self.polls = failing, 0

    def counts(self):
        self.polls += 1
        return {name: 7 if name in self.failing else self.polls for name in self.rates}


@pytest.fixture
def pods(tmp_path):
    """Return a factory for containers, in each of which `ha` is the given script."""

    def make(**scripts):
        for name, script in scripts.items():
            (tmp_path / name).mkdir()
            (tmp_path / name / "ha").write_text(
                f'#!/bin/sh\n[ "$*" = "status --json" ] || exit 2\n{script}\n'
            )
            (tmp_path / name / "ha").chmod(0o755)
        return SimpleNamespace(
            members=list(scripts),
            container=lambda name: lambda argv: ["env", f"PATH={tmp_path / name}:{os.defpath}", *argv],
        )

    return make


@pytest.fixture
def observed(tmp_path):
    """Return a function that runs the observer until `done` accepts the history."""

    def run(pods, clients, done):
        path = tmp_path / "history.jsonl"
        with History(path) as history, Watch(history) as watch:
            watch.start(StatusObserver(pods.members, pods.container, clients))
            assert wait_until(lambda: done(HistoryIndex(read(path))), 20, every_s=0.01), watch.troubles
        assert watch.troubles == []
        return HistoryIndex(read(path))

    return run


def has(number):
    return lambda history: len(history.statuses) >= number


def test_nothing_is_requested_while_sql_clients_succeed(pods, observed):
    clients = Clients("todos", "probe@a")
    history = observed(pods(a=HEALTHY), clients, lambda _: clients.polls > 40)
    assert history.has_status_observer
    assert history.statuses == []


@pytest.mark.parametrize("failing", ["pgpool", "direct-patient"])
def test_each_pod_is_asked_in_turn_once_a_workload_has_failed_for_long(pods, observed, failing):
    began = time.monotonic()
    first, second, third = observed(pods(a=HEALTHY, b=UNHEALTHY), Clients(failing), has(3)).statuses[:3]
    assert (first.pod, first.healthy, first.why, first.error) == ("a", True, (), "")
    assert (second.pod, second.healthy, second.why, second.error) == (
        "b",
        False,
        ("no instance is primary",),
        "",
    )
    assert third.pod == "a"
    assert first.at >= began + status.NOTICED_S + 1 / RATE
    assert second.at >= first.at + first.took + status.PAUSE_S


def test_the_next_pod_is_asked_at_once_if_one_gives_no_verdict(pods, observed, monkeypatch):
    monkeypatch.setattr(status, "PAUSE_S", 100)
    some = pods(a="echo no such container >&2", b="echo '[]'", c=UNHEALTHY, d=HEALTHY)
    found = observed(some, Clients("pgpool"), has(3)).statuses
    assert [(one.pod, one.error) for one in found] == [("a", "no such container"), ("b", "[]"), ("c", "")]


def test_a_command_that_hangs_delays_no_other_pod_and_is_killed_at_the_end(pods, observed, monkeypatch):
    monkeypatch.setattr(status, "SLOW_S", 0.05)
    found = observed(pods(a="exec sleep 100", b=UNHEALTHY), Clients("pgpool"), has(3)).statuses
    [hung] = [one for one in found if one.pod == "a"]
    assert hung.error.startswith("no answer within")


def test_a_slow_answer_is_recorded(pods, observed, monkeypatch, tmp_path):
    monkeypatch.setattr(status, "SLOW_S", 0.05)
    # `a` answers only after `b` was queried, which happens once `a` counts as slow.
    slow = f"until [ -e {tmp_path}/queried ]; do sleep 0.01; done; {UNHEALTHY}"
    some = pods(a=slow, b=f"touch {tmp_path}/queried")
    history = observed(some, Clients("pgpool"), lambda seen: any(one.pod == "a" for one in seen.statuses))
    first = next(one for one in history.statuses if one.pod == "a")
    assert (first.why, first.error) == (("no instance is primary",), "")
    assert first.took > status.SLOW_S


def test_known_containers_are_used_while_the_api_server_is_down(pods, observed):
    some, calls = pods(a=HEALTHY, b=HEALTHY), itertools.count()
    container = some.container

    def only_once(name):
        if next(calls):
            raise KubeError("the API server did not answer")
        return container(name)

    some.container = only_once
    found = observed(some, Clients("pgpool"), has(2)).statuses[:2]
    assert [(one.pod, one.error) for one in found] == [("a", ""), ("b", "its container was not found")]
