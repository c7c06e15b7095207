"""The loop in which `deploy` and `up` wait, with scripted answers in place of kubectl."""

import json

import pytest

from kube_flask.base import manifests
from kube_flask.base.kubectl import Kubectl, KubectlError
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.commands.deploy import readiness
from kube_flask.installation import rollout, status, up_readiness
from kube_flask.installation.diagnosis import Problem
from kube_flask.installation.installation import Installation
from kube_flask.synth.settings import Settings as Platform

INSTALLATION = Installation(("kubectl",), "shop", "a cluster")


def workload(ready):
    counts = {"observedGeneration": 1, "replicas": 3, "updatedReplicas": 3, "readyReplicas": ready}
    metadata = {"name": "postgres", "generation": 1}
    return {"kind": "StatefulSet", "metadata": metadata, "spec": {"replicas": 3}, "status": counts}


def job(*conditions):
    state = {"conditions": [{"type": one, "status": "True"} for one in conditions]}
    return {"kind": "Job", "metadata": {"name": "migrate"}, "status": state}


@pytest.fixture
def shell(tmp_path, monkeypatch):
    for module in (readiness, rollout):
        monkeypatch.setattr(module, "POLL_S", 0.0)
    shown = []
    shell = Shell(tmp_path / "log", shown.append, shown.append)
    shell.shown = shown
    return shell


@pytest.fixture
def answer(monkeypatch):
    """Return a function that sets the objects of kubectl's next answers, and returns the list of its calls."""

    def script(*answers):
        left, calls = list(answers), []

        def run(_, *arguments, **options):
            calls.append(" ".join(arguments))
            return json.dumps({"kind": "List", "items": left.pop(0) if left else []})

        monkeypatch.setattr(Kubectl, "run", run)
        return calls

    return script


def test_each_change_and_each_stuck_pod_is_shown_once_and_the_wait_continues(shell, monkeypatch):
    monkeypatch.setattr(rollout, "DIAGNOSE_S", -1.0)
    monkeypatch.setattr(status, "start_problems", lambda *_: [Problem("a: no node fits", "")])
    answers = iter(["a", "a", None, "b", ""])

    def pending():
        if (awaited := next(answers)) is None:
            raise KubectlError([], "refused")
        return awaited

    rollout.wait_until(shell, INSTALLATION, pending, 60)
    waits = ["waiting for a", "waiting for the API server (refused)", "waiting for b"]
    assert shell.shown == ["\nproblem: a: no node fits", *waits]


def test_deploy_lists_the_pods_of_jobs_only_while_a_job_is_incomplete(shell, answer, monkeypatch):
    monkeypatch.setattr(readiness._Rollout, "_ask_agents", lambda *_, **__: None)
    monkeypatch.setattr(readiness._Rollout, "may_exec", True)
    calls = answer([workload(3), job()], [], [workload(2), job("Complete")], [workload(3), job("Complete")])
    assert (
        readiness.wait(shell, INSTALLATION, Platform(), [workload(0), job()], 60) == "the database is ready"
    )
    assert [call.startswith("get pods") for call in calls] == [False, True, False, False]


def test_up_tries_the_application_only_after_the_rollouts(shell, answer, tmp_path, monkeypatch):
    answer([workload(2)], [workload(3)], [workload(3)])
    errors = ["POST returned 503", None]
    monkeypatch.setattr(up_readiness, "round_trip", lambda _: errors.pop(0))
    assert up_readiness.wait(shell, Settings(root=tmp_path, cache=tmp_path)).startswith("a todo was written")
    assert shell.shown == [
        "waiting for postgres (2 of 3 ready)",
        "waiting for the todo application (POST returned 503)",
    ]


def test_without_the_todo_application_up_awaits_only_the_rollouts(shell, answer, tmp_path):
    settings = Settings(root=tmp_path, cache=tmp_path)
    manifests.folder(settings).mkdir()
    (manifests.folder(settings) / "0.yaml").write_text("kind: StatefulSet\nmetadata: {name: shop-postgres}\n")
    calls = answer([workload(3)])
    assert up_readiness.wait(shell, settings) == "the database is ready"
    assert calls == ["get statefulset/shop-postgres deployment/shop-pgpool --output=json"]


def test_at_its_timeout_up_names_the_unfinished_rollout_and_logs_the_pods(shell, answer, tmp_path):
    calls = answer([workload(2)])
    with pytest.raises(
        StepFailed, match=r"after 0 s, still waiting for postgres \(2 of 3 ready\)"
    ) as failure:
        up_readiness.wait(shell, Settings(root=tmp_path, cache=tmp_path, ready_timeout_s=0))
    assert failure.value.advice.endswith("--namespace=kube-flask get pods")
    assert calls[-1] == "get pods --output=wide"
