"""GKE node operations against scripted gcloud and kubectl output, and the remote clients run locally."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import time
from pathlib import Path

import pytest

from chaos.clients.tests.driving import eventually
from chaos.conftest import Postgres
from kube_flask.base.kubectl import EXEC_EXIT_NOTICE
from kube_flask.chaos.faults.control import RUN_S, Control, FaultError
from kube_flask.chaos.history import History
from kube_flask.chaos.kube import NodeInfo
from kube_flask.chaos.target import TargetError
from kube_flask.chaos.targets.client_plan import Plan
from kube_flask.chaos.targets.gke import nodes as gke_nodes
from kube_flask.chaos.targets.gke.clients import RemoteLoad
from kube_flask.chaos.targets.gke.dry_run import DryRunCluster
from kube_flask.chaos.targets.gke.nodes import CALL_S, KINDS, Command, CommandRunner, GkeNodes
from kube_flask.gke.tests.examples import SETTINGS


class Scripted:
    """Answers each command by a word that it contains. Answers are used in order, and the last one repeats."""

    def __init__(self, **answers: list[object]) -> None:
        self._answers = answers
        self.calls: list[str] = []

    def run(self, command: Command, timeout_s: float = RUN_S) -> str:
        line = " ".join(command.words)
        word = next(word for word in self._answers if f" {word} " in f"{line} ")
        self.calls.append(word)
        found = self._answers[word]
        answer = found.pop(0) if len(found) > 1 else found[0]
        if isinstance(answer, Exception):
            raise answer
        return str(answer)


def states(*words: str) -> list[object]:
    made = {"items": [{"key": "created-by", "value": "x/grp"}]}
    rows = [(status.rpartition("@")[0] or status, status.rpartition("@")[2]) for status in words]
    return [
        json.dumps(
            [{"name": "n", "status": s, "zone": "z", "metadata": made, "creationTimestamp": created_at}]
        )
        for s, created_at in rows
    ]


def pods(name: str) -> str:
    status = {"conditions": [{"type": "Ready", "status": "True"}]}
    return json.dumps({"items": [{"metadata": {"name": name}, "spec": {"nodeName": "n"}, "status": status}]})


@pytest.fixture(autouse=True)
def _hurry(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gke_nodes, "POLL_S", 0.0)


@pytest.mark.parametrize(
    ("seen", "started"),
    [
        (("RUNNING",), 0),
        (("STOPPING", "STOPPING", "TERMINATED", "TERMINATED", "RUNNING"), 1),
        (("STAGING", "PROVISIONING", "RUNNING"), 0),
    ],
)
def test_vm_is_started_once_and_only_if_it_is_stopped(seen: tuple[str, ...], started: int) -> None:
    tool = Scripted(list=states(*seen), start=[""])
    GkeNodes(tool, SETTINGS).start("n")
    assert tool.calls.count("start") == started


def test_heal_waits_for_a_recreated_node() -> None:
    seen = states("RUNNING@1", "RUNNING@1", "RUNNING@1", "STAGING@2", "RUNNING@2")
    tool = Scripted(list=seen, managed=[""])
    nodes, kube = GkeNodes(tool, SETTINGS), DryRunCluster(SETTINGS, lambda line: None)
    fault = KINDS["node-recreated"].build(Control(kube, nodes, ready_s=0), "n")  # type: ignore[arg-type]
    fault.heal()
    assert tool.calls == []
    fault.inject()
    with pytest.raises(FaultError, match="n are not Ready"):
        fault.heal()
    assert tool.calls.count("managed") == 1


def test_a_reset_node_takes_no_commands_until_its_new_kubelet_is_ready(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    tool = Scripted(list=states("RUNNING"), reset=[""])
    nodes, kube = GkeNodes(tool, SETTINGS), DryRunCluster(SETTINGS, lambda line: None)
    infos = [NodeInfo("n", "", "", True, time.time() - 5, True)]
    monkeypatch.setattr(kube, "node_infos", lambda: infos)
    control = Control(kube, nodes, ready_s=0)
    fault = KINDS["node-killed"].build(control, "n")
    fault.inject()
    with pytest.raises(FaultError, match="n are not Ready"):
        fault.heal()
    assert control.running() == []
    infos[0] = NodeInfo("n", "", "", True, time.time(), True)
    fault.heal()
    assert (control.running(), tool.calls.count("reset")) == (["n"], 1)


def test_faults_that_gke_cannot_do_are_rejected() -> None:
    with pytest.raises(FaultError, match="cannot be paused"):
        GkeNodes(Scripted(), SETTINGS).pause("n")
    assert {"node-paused", "api-server-stopped"}.isdisjoint(KINDS)


def test_command_is_retried_on_a_replaced_pod_unless_it_already_ran() -> None:
    tool = Scripted(
        get=[pods("old"), pods("new")], old=["said", FaultError("no such pod"), ""], new=["said again"]
    )
    nodes = GkeNodes(tool, SETTINGS)
    assert [nodes.run("n", ["true"]), nodes.run("n", ["true"])] == ["said", "said again"]
    failed = Scripted(get=[pods("old")], old=["said", FaultError(f"{EXEC_EXIT_NOTICE} 1")])
    nodes = GkeNodes(failed, SETTINGS)
    nodes.run("n", ["true"])
    with pytest.raises(FaultError, match=EXEC_EXIT_NOTICE):
        nodes.run("n", ["false"])
    assert failed.calls.count("old") == 2


def test_command_reads_piped_input() -> None:
    assert CommandRunner().run(Command(("cat",), piped="echo packed")) == "packed\n"


class LocalRunner:
    """Runs the commands for the clients' pod on this machine instead."""

    def run(self, command: Command, timeout_s: float = CALL_S) -> str:
        words = [sys.executable, *command.words[command.words.index("python3") + 1 :]]
        done = subprocess.run(words, input=command.stdin, capture_output=True, text=True, timeout=timeout_s)
        if done.returncode:
            raise FaultError(done.stderr)
        return done.stdout


@pytest.fixture
def plan(postgres: Postgres, passwords: Path, hurried: None) -> Plan:
    here = f"127.0.0.1:{postgres.endpoint.port}"
    LocalRunner().run(
        Command(
            ("python3", "-m", "kube_flask.chaos.targets.clients_in_pod", "prepare"),
            Plan("", {}, {"a": here}, here, here, 1).to_json(),
        ),
    )
    return Plan("chaos-load", {"pgpool": 20}, {"a": here}, here, here, seconds=60)


def seen_alive(load: RemoteLoad) -> bool:
    load.sync()
    return bool(load._status["alive"])


@pytest.mark.full
def test_death_of_the_remote_clients_is_detected(plan: Plan, tmp_path: Path) -> None:
    def killed(load: RemoteLoad, poll: bool) -> None:
        with load:
            os.kill(json.loads((tmp_path / "work" / plan.run / "status.json").read_text())["pid"], 9)
            eventually(lambda: not seen_alive(load))
            if poll:
                load.counts()

    with History(tmp_path / "h.jsonl") as history:
        for poll, message in (
            (True, "The clients in the cluster exited: "),
            (False, "cleanly: they were killed"),
        ):
            shutil.rmtree(tmp_path / "work", ignore_errors=True)
            with pytest.raises(TargetError, match=message):
                killed(RemoteLoad(LocalRunner(), SETTINGS, plan, history, dict, 0.0), poll)
