"""The commands of the in-cluster clients, run as subprocesses against a local PostgreSQL."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from chaos.clients.tests.driving import eventually
from chaos.conftest import Postgres
from kube_flask.chaos.events import Operation, PoolView, Sample, parse
from kube_flask.chaos.history import stream
from kube_flask.chaos.targets.client_plan import Plan
from kube_flask.chaos.targets.clients_in_pod import Work

RUN = "chaos-clients"


@pytest.fixture
def plan(postgres: Postgres, passwords: Path) -> Plan:
    here = f"localhost:{postgres.endpoint.port}"
    return Plan(RUN, {"pgpool": 20, "direct-session": 10}, {"here": here}, here, here, seconds=60)


def called(*words: str, stdin: str = "", code: int = 0) -> str:
    done = subprocess.run(
        [sys.executable, "-m", "kube_flask.chaos.targets.clients_in_pod", *words],
        input=stdin,
        capture_output=True,
        text=True,
        env=os.environ,
    )
    assert done.returncode == code, done.stderr
    return done.stdout if code == 0 else done.stderr


@pytest.mark.full
def test_clients_run_in_the_background_and_stop_prints_their_history(plan: Plan, tmp_path: Path) -> None:
    called("prepare", stdin=plan.to_json())
    begun = json.loads(called("start", stdin=plan.to_json()))
    assert (begun["rates"], begun["alive"]) == ({"pgpool": 20, "direct-session": 10}, True)
    pools = json.dumps({"pgpool-x": "127.0.0.1"})
    eventually(lambda: min(json.loads(called("sync", RUN, stdin=pools))["counts"].values()) > 5)
    eventually(lambda: any(isinstance(event, PoolView) for event in stream(Work(RUN).history)))
    *lines, last = map(json.loads, called("stop", RUN).splitlines())
    assert (last["lines"], last["ended"], last["error"]) == (len(lines), True, "")
    events = [parse(line) for line in lines]
    assert {type(event) for event in events} >= {Operation, Sample, PoolView}
    acknowledged = sum(isinstance(e, Operation) and e.outcome == "ok" for e in events)
    assert acknowledged == sum(last["counts"].values())


@pytest.mark.parametrize(
    ("words", "stdin", "message"),
    [
        (("start",), "{}", "clients_in_pod start: not a plan"),
        (("present", "nothing"), "", "clients_in_pod present: "),
    ],
)
def test_failing_command_prints_a_one_line_error(words: tuple[str, ...], stdin: str, message: str) -> None:
    output = called(*words, stdin=stdin, code=1)
    assert output.startswith(message)
    assert output.count("\n") == 1


def test_client_process_is_alive_only_while_it_holds_the_lock(tmp_path: Path) -> None:
    work = Work(str(tmp_path))
    with work.held():
        assert work.alive
    assert not work.alive
    assert work.read("status", 7) == 7


def test_plan_round_trips_through_json(plan: Plan) -> None:
    assert Plan.from_json(plan.to_json()) == plan
