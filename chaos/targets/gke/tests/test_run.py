"""A whole run of the gke target, with real clients on this machine and a fake cluster."""

from __future__ import annotations

import time
from dataclasses import replace
from pathlib import Path
from typing import cast

import pytest

from chaos.conftest import Postgres
from chaos.targets.gke.tests.test_nodes import LocalRunner
from kube_flask.chaos.events import Budget, FaultMark, Operation, PoolView, Present, Sample
from kube_flask.chaos.experiment import Experiment, FaultStep
from kube_flask.chaos.faults.control import FaultError
from kube_flask.chaos.history import read
from kube_flask.chaos.kube import Kube
from kube_flask.chaos.run import run_experiment
from kube_flask.chaos.target import TargetError
from kube_flask.chaos.targets.client_plan import Plan
from kube_flask.chaos.targets.gke.dry_run import DryRunCluster
from kube_flask.chaos.targets.gke.gke_target import GkeTarget
from kube_flask.chaos.targets.gke.nodes import CALL_S, Command
from kube_flask.gke.tests.examples import ROOT, made

MEMBER = "postgres-0"
SETTINGS = made(root=ROOT)
MOVED = 1000.0
"""The fake offset of the clients' clock, in seconds."""
QUICK = Experiment(
    name="quick",
    promise="Nothing is lost.",
    workloads={"pgpool": 10.0},
    steady_s=0.5,
    faults=(FaultStep(kind="pod-lost", on="primary"),),
)


class Cluster(DryRunCluster):
    """A fake cluster whose single instance and clients run on this machine. All else answers as in a dry run."""

    def __init__(self) -> None:
        self.lines: list[str] = []
        super().__init__(SETTINGS, self.lines.append, (MEMBER,))
        self._pods = [replace(pod, ip="127.0.0.1") for pod in self._pods]

    def run(self, command: Command, timeout_s: float = CALL_S) -> str:
        if "kube_flask.chaos.targets.clients_in_pod" not in command.words:
            return super().run(command)
        self.lines.append(command.line)
        return LocalRunner().run(command, timeout_s)

    def config_map_labels(self, name: str) -> dict[str, str]:
        return {"app.kubernetes.io/version": "0.9.1"}

    def budget(self, name: str) -> Budget:
        return Budget(name, time.monotonic(), current=1, desired=0, allowed=1, expected=1)

    def evict(self, pod: str, dry_run: bool = False, namespace: str | None = None) -> int:
        return 201

    def log(self, pod: str, last_s: float, most: int) -> list[str]:
        return []


class Target(GkeTarget):
    """A GkeTarget whose addresses all point to the local PostgreSQL."""

    port = 0

    def plan(self, run: str, rates: object = None) -> Plan:
        here = f"127.0.0.1:{self.port}"
        return Plan(run, QUICK.workloads, {MEMBER: here}, here, here, 60)


@pytest.fixture
def target(postgres: Postgres, passwords: Path, hurried: None, monkeypatch: pytest.MonkeyPatch) -> Target:
    monkeypatch.setattr(Target, "port", postgres.endpoint.port)
    monkeypatch.setattr("kube_flask.chaos.targets.gke.gke_target.PORT", postgres.endpoint.port)
    monkeypatch.setattr("kube_flask.chaos.targets.gke.gke_target.clock_offset", lambda settings: MOVED)
    todo = replace(postgres, login=replace(postgres.login, database="todo"))
    todo.query("CREATE TABLE IF NOT EXISTS todos (title text)")
    cluster = Cluster()
    return Target(SETTINGS, cast(Kube, cluster), cluster)


@pytest.mark.full
def test_run_is_checked_with_the_history_of_the_in_cluster_clients(target: Target, tmp_path: Path) -> None:
    path = tmp_path / "h.jsonl"
    with target:
        verdict = run_experiment(target, QUICK, path)
    events = read(path)
    assert {type(event) for event in events} >= {Operation, Sample, PoolView, Present, FaultMark, Budget}
    # The clients' timestamps were shifted by the clock offset.
    ours = [event.at for event in events if isinstance(event, FaultMark)]
    theirs = [event.completed for event in events if isinstance(event, Operation)]
    assert min(theirs) - max(ours) > MOVED / 2
    assert (verdict.run.target, verdict.run.version) == ("gke", "0.9.1")
    assert not verdict.findings
    lines = "\n".join(cast(Cluster, target._tool).lines)
    places = [
        lines.index(word)
        for word in (
            "create --filename",
            "clients_in_pod start",
            "delete pod",
            "clients_in_pod stop",
            "forget",
        )
    ]
    assert places == sorted(places)
    assert lines.endswith("--wait=false")


@pytest.mark.full
def test_a_fault_that_would_hit_the_clients_is_refused(target: Target) -> None:
    with target, pytest.raises(TargetError, match=r"The clients run on .* would hit it"):
        target.fault("node-killed", target.clients_on)


@pytest.mark.full
def test_the_primary_is_found_although_no_agent_answers(
    target: Target, silent: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = cast(Cluster, target._tool)
    cluster._answers["ha status"] = ""
    assert target.fault("postmaster-killed", "primary").on == MEMBER
    monkeypatch.setattr("kube_flask.chaos.targets.gke.gke_target.PORT", silent)
    assert [server.role for server in target.servers()] == ["silent"]
    cluster._pods = [replace(pod, ip="") for pod in cluster._pods]
    assert [server.error for server in target.servers()] == ["no address"]


def test_second_concurrent_run_is_rejected(target: Target, monkeypatch: pytest.MonkeyPatch) -> None:
    def there(command: Command, timeout_s: float = CALL_S) -> str:
        assert "create" in command.words
        raise FaultError(
            "`kubectl create` failed: Error from server (AlreadyExists): jobs.batch already exists"
        )

    monkeypatch.setattr(target._tool, "run", there)
    with pytest.raises(TargetError, match=r"Another run is using cluster kube-flask .* chaos heal --on gke"):
        target.__enter__()


def test_helper_objects_are_removed_if_entering_fails(
    target: Target, monkeypatch: pytest.MonkeyPatch
) -> None:
    def unequipped() -> None:
        raise TargetError("there is no pgrep")

    monkeypatch.setattr(target, "check_nodes", unequipped)
    with pytest.raises(TargetError, match="no pgrep"):
        target.__enter__()
    assert "delete jobs,daemonsets,services" in cast(Cluster, target._tool).lines[-1]
