"""Runs the gke target with real faults against the kind cluster of `make up`, using a fake `gcloud`.

    .venv/bin/python -m pytest -m full chaos/tests/test_gke_on_kind.py

It takes about 10 min and needs the cluster to itself. It loads pgpool's image into the control plane node, which runs
the clients here.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import yaml

from chaos.targets.gke.tests.test_dry_run import OURS, listed
from kube_flask.base.settings import Settings, cache_dir
from kube_flask.chaos.events import FaultMark, Operation
from kube_flask.chaos.experiment import Experiment, FaultStep, load
from kube_flask.chaos.history import read
from kube_flask.chaos.targets.gke.gke_target import LEASE_S
from kube_flask.gke.tests.examples import ROOT, SETTINGS
from kube_flask.gke.tests.recorded import ON

SHARE = 0.25
"""The fraction of the clients to run, because servers and clients share two cores here."""
RUN_S = 900
LATE_S = 60
GCLOUD = """#!/bin/sh
case "$*" in
"container clusters list "*) echo '{clusters}' ;;
"container clusters get-credentials "*) cp {kubeconfig} "$KUBECONFIG" ;;
"compute instances list "*) echo '{instances}' ;;
*) echo "ERROR: no answer to gcloud $*" >&2; exit 1 ;;
esac
"""
Environment = dict[str, str]
pytestmark = pytest.mark.full


@pytest.fixture(scope="module")
def kind() -> Iterator[Settings]:
    settings = Settings(root=ROOT, cache=cache_dir(os.environ))
    if not settings.kubeconfig.exists():
        pytest.skip("there is no kind cluster; `make up` creates one")
    image_path = "{.spec.template.spec.containers[0].image}"
    named = "--namespace=kube-flask", "get", "deployment/pgpool", f"--output=jsonpath={image_path}"
    image = subprocess.run([*settings.kubectl, *named], capture_output=True, text=True, check=True).stdout
    # GKE would pull the image. `make up` does not load it into the control plane node, which runs no platform pod.
    with subprocess.Popen(["docker", "save", image], stdout=subprocess.PIPE) as save:
        enter = ["docker", "exec", "--interactive", settings.nodes[0]]
        into = [*enter, "ctr", "--namespace=k8s.io", "images", "import", "-"]
        subprocess.run(into, stdin=save.stdout, stdout=subprocess.DEVNULL, check=True)
    # On GKE the clients' node has its own cores. Here it shares them with the servers, and a kernel with real-time
    # group scheduling refuses SCHED_RR in containers. Without more CPU weight, a failover makes the clients late.
    subprocess.run(["docker", "update", f"--cpu-shares={64 * 1024}", settings.nodes[0]], check=True)
    yield settings
    subprocess.run(["docker", "update", "--cpu-shares=1024", settings.nodes[0]], check=True)


@pytest.fixture
def cloud(kind: Settings, tmp_path: Path) -> Environment:
    """The environment of a user with access to the cluster: gcloud is on PATH, and nothing is cached yet."""
    instances = [{"name": name, "status": "RUNNING", "zone": "z"} for name in kind.workload_nodes]
    kubeconfig = tmp_path / "kubeconfig"
    kubeconfig.write_text(kind.kubeconfig.read_text().replace(kind.context, SETTINGS.context))
    [(_, clusters)] = listed(**OURS)
    script = GCLOUD.format(clusters=clusters, kubeconfig=kubeconfig, instances=json.dumps(instances))
    programs = tmp_path / "bin"
    programs.mkdir()
    for name in ("gcloud", "gke-gcloud-auth-plugin"):
        (programs / name).write_text(script)
        (programs / name).chmod(0o755)
    path = f"{programs}:{os.environ['PATH']}"
    return {**os.environ, "PATH": path, "XDG_CACHE_HOME": str(tmp_path / "cache")}


def words(*arguments: str) -> list[str]:
    return [sys.executable, "-m", "chaos", *arguments, *ON]


def called(cloud: Environment, *arguments: str) -> tuple[int, str]:
    done = subprocess.run(
        words(*arguments), cwd=ROOT, env=cloud, capture_output=True, text=True, timeout=RUN_S
    )
    return done.returncode, done.stdout + done.stderr


def experiment(folder: Path, name: str, fault: FaultStep) -> str:
    """Write a variant of pod-lost with fewer clients, another fault, and bounds loose enough for a slow machine."""
    made = load("pod-lost").slowed(SHARE).with_faults([fault], name)
    variant = Experiment.model_dump(made, mode="json") | {
        "bounds": {"write_gap": 60, "redundancy": 240},
        "targets": {},
    }
    (folder / f"{name}.yaml").write_text(yaml.safe_dump(variant))
    return str(folder / f"{name}.yaml")


def on_nodes(kind: Settings, script: str) -> str:
    return "".join(
        subprocess.run(
            ["docker", "exec", node, "sh", "-c", script], capture_output=True, text=True, check=True
        ).stdout
        for node in kind.workload_nodes
    )


def chains(kind: Settings) -> str:
    return on_nodes(kind, "iptables -t raw -S | grep KF-CHAOS || true")


def ours(kind: Settings) -> str:
    get = [*kind.kubectl, "--namespace=kube-flask", "get", "jobs,daemonsets,services", "--output=name"]
    label = "--selector=app.kubernetes.io/part-of=kube-flask-chaos"
    return subprocess.run([*get, label], capture_output=True, text=True, check=True).stdout


def wait_for(condition: Callable[[], bool], within_s: float) -> None:
    deadline = time.monotonic() + within_s
    while not condition():
        assert time.monotonic() < deadline, f"not within {within_s:g} s"
        time.sleep(2)


@pytest.mark.parametrize(
    ("kind_of_fault", "on", "hold_s"), [("pod-lost", "primary", 0), ("link-cut", "primary<>candidate", 20)]
)
def test_experiment_passes_and_leaves_nothing_behind(
    kind_of_fault: str, on: str, hold_s: float, cloud: Environment, kind: Settings, tmp_path: Path
) -> None:
    name = f"gke-{kind_of_fault}"
    before = set((ROOT / "build" / "chaos").rglob(f"{name}/*/*.jsonl"))
    path = experiment(tmp_path, name, FaultStep(kind=kind_of_fault, on=on, hold_s=hold_s))
    code, output = called(cloud, "run", path, "--yes")
    assert code == 0, output
    (history,) = set((ROOT / "build" / "chaos").rglob(f"{name}/*/*.jsonl")) - before
    events = read(history)
    injected, healed = (event.at for event in events if isinstance(event, FaultMark))
    acknowledged = [e.completed for e in events if isinstance(e, Operation) and e.outcome == "ok"]
    # Both clocks are the same here, so the writes must span the fault.
    assert min(acknowledged) < injected
    assert any(at > healed for at in acknowledged)
    assert (ours(kind), chains(kind)) == ("", "")


def test_node_heals_itself_after_the_chaos_process_dies_and_heal_removes_the_rest(
    cloud: Environment, kind: Settings, tmp_path: Path
) -> None:
    path = experiment(
        tmp_path, "gke-orphaned", FaultStep(kind="link-cut", on="primary<>candidate", hold_s=110)
    )
    with subprocess.Popen(words("run", path, "--yes"), cwd=ROOT, env=cloud) as runner:
        wait_for(lambda: "KF-CHAOS" in chains(kind), RUN_S)
        broken = time.monotonic()
        runner.send_signal(signal.SIGKILL)
    assert "job.batch/kube-flask-chaos" in ours(kind)
    wait_for(lambda: not chains(kind), LEASE_S + LATE_S)
    assert time.monotonic() - broken > LEASE_S / 2, "the fault was healed before the node's timer expired"
    code, output = called(cloud, "run", path, "--yes")
    assert (code, "Another run is using" in output) == (2, True), output
    code, output = called(cloud, "heal")
    assert code == 0, output
    assert "Removed job.batch/kube-flask-chaos, left by an earlier run." in output
    assert ours(kind) == ""
