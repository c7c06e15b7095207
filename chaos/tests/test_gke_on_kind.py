"""Runs the gke target with real faults against the kind cluster of `make up`, using a fake `gcloud`.

    .venv/bin/python -m pytest -m full chaos/tests/test_gke_on_kind.py

Every experiment that GKE supports runs once, which takes a few minutes each; `-k node-cut` selects some. The test needs
the cluster to itself. It loads pgpool's image into the control plane node, which runs the clients here, and fills
the nodes until they have as little free CPU as GKE's.
"""

from __future__ import annotations

import json
import os
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import pytest
import yaml

from chaos.targets.gke.tests.test_dry_run import OURS, listed
from kube_flask.base.settings import Settings, cache_dir
from kube_flask.chaos.events import FaultMark, Operation
from kube_flask.chaos.experiment import Experiment, ExperimentError, FaultStep, load, names
from kube_flask.chaos.history import read
from kube_flask.chaos.kube import COMPONENT
from kube_flask.chaos.run import check
from kube_flask.chaos.targets.gke.dry_run import DryRunCluster
from kube_flask.chaos.targets.gke.gke_target import LEASE_S, GkeTarget
from kube_flask.gke.tests import capacity
from kube_flask.gke.tests.examples import ROOT, SETTINGS
from kube_flask.gke.tests.recorded import ON
from kube_flask.synth.settings.presets import PRESETS
from kube_flask.synth.settings.quantity import cpu_cores

SHARE = 0.25
"""The fraction of the clients to run, because servers and clients share two cores here."""
RUN_S = 900
LATE_S = 60
BOOT_S = 20
LONGEST_STEADY_S = 30
LONGEST_FAULTS_S = 120
LONGEST_GAP_S = 60
BALLAST = "gke-capacity"
"""The namespace of the pods that fill the nodes."""
GCLOUD = """#!/bin/sh
case "$*" in
"container clusters list "*) echo '{clusters}' ;;
"container clusters get-credentials "*) cp {kubeconfig} "$KUBECONFIG" ;;
"compute instances list "*) echo '{instances}' ;;
"compute instances reset "*) docker kill "$4" && {{ (sleep {boot_s}; {start} "$4") > /dev/null 2>&1 & }} ;;
*) echo "ERROR: no answer to gcloud $*" >&2; exit 1 ;;
esac
"""
START = "import sys, kube_flask.chaos.faults.kind_nodes as k; k.DockerNodes(sys.argv[1]).start(sys.argv[2])"
"""Starts a node with its former address, which `docker start` does not ensure."""
Environment = dict[str, str]
pytestmark = pytest.mark.full


def offered() -> list[str]:
    """Return the experiments that the target accepts."""
    cluster = DryRunCluster(SETTINGS, lambda line: None)
    target, found = GkeTarget(SETTINGS, cluster, cluster), []
    for name in names():
        with suppress(ExperimentError):
            check(target, load(name))
            found.append(name)
    return found


def kubectl(kind: Settings, *arguments: str, stdin: str = "") -> str:
    return subprocess.run(
        [*kind.kubectl, *arguments], input=stdin, stdout=subprocess.PIPE, text=True, check=True
    ).stdout


def requested_m(pod: Any) -> int:
    requests = (one["resources"].get("requests", {}).get("cpu") for one in pod["spec"]["containers"])
    return round(1000 * sum(cpu_cores(cpu) for cpu in requests if cpu))


def free_on_gke_m(pods: Sequence[Any]) -> int:
    """Return the CPU that a GKE node has left beside these pods of ours, at the sizes of the preset `gke`.

    A node with an instance also has a kube-dns pod. The clients' node has all of GKE's Deployments.
    """
    sizes = {
        part: round(1000 * cpu_cores(PRESETS["gke"][part]["resources"]["cpu"]))
        for part in ("postgres", "pgpool", "todo")
    }
    parts = [pod["metadata"]["labels"].get(COMPONENT) for pod in pods]
    ours = sum(sizes.get(part) or requested_m(pod) for part, pod in zip(parts, pods, strict=True))
    return capacity.FREE_M - ours - (capacity.KUBE_DNS_M if "postgres" in parts else capacity.DEPLOYMENTS_M)


def fill_nodes(kind: Settings, image: str) -> None:
    """Reserve each node's surplus CPU with a DaemonSet, whose pod a drain leaves alone."""
    kubectl(kind, "delete", "namespace", BALLAST, "--ignore-not-found")
    kubectl(kind, "create", "namespace", BALLAST)
    running = "--all-namespaces", "--field-selector=status.phase=Running", "--output=json"
    pods = json.loads(kubectl(kind, "get", "pods", *running))["items"]
    for node in json.loads(kubectl(kind, "get", "nodes", "--output=json"))["items"]:
        name = node["metadata"]["name"]
        here = [pod for pod in pods if pod["spec"]["nodeName"] == name]
        wanted = free_on_gke_m([pod for pod in here if pod["metadata"]["namespace"] == kind.namespace])
        assert wanted >= capacity.CHAOS_SHELL_M, f"the pods of {name} would not fit on a GKE node"
        free = round(1000 * cpu_cores(node["status"]["allocatable"]["cpu"])) - sum(map(requested_m, here))
        container = {"name": "ballast", "image": image, "command": ["sleep", "infinity"]}
        container["resources"] = {"requests": {"cpu": f"{max(free - wanted, 0)}m"}}
        spec = {
            "containers": [container],
            "nodeSelector": {"kubernetes.io/hostname": name},
            "tolerations": [{"operator": "Exists"}],
            "terminationGracePeriodSeconds": 0,
        }
        template = {"metadata": {"labels": {"node": name}}, "spec": spec}
        manifest = {"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": name}}
        manifest["spec"] = {"selector": {"matchLabels": {"node": name}}, "template": template}
        kubectl(kind, f"--namespace={BALLAST}", "create", "--filename=-", stdin=json.dumps(manifest))
        kubectl(kind, f"--namespace={BALLAST}", "rollout", "status", f"daemonset/{name}", "--timeout=120s")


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
    with ExitStack() as undo:
        undo.callback(
            subprocess.run, ["docker", "update", "--cpu-shares=1024", settings.nodes[0]], check=True
        )
        undo.callback(kubectl, settings, "delete", "namespace", BALLAST, "--ignore-not-found")
        fill_nodes(settings, image)
        yield settings


@pytest.fixture
def cloud(kind: Settings, tmp_path: Path) -> Iterator[Environment]:
    """The environment of a user with access to the cluster: gcloud is on PATH, and nothing is cached yet."""
    instances = [{"name": name, "status": "RUNNING", "zone": "z"} for name in kind.workload_nodes]
    kubeconfig = tmp_path / "kubeconfig"
    kubeconfig.write_text(kind.kubeconfig.read_text().replace(kind.context, SETTINGS.context))
    [(_, clusters)] = listed(**OURS)
    start = shlex.join([sys.executable, "-c", START, kind.name])
    script = GCLOUD.format(
        clusters=clusters, kubeconfig=kubeconfig, instances=json.dumps(instances), boot_s=BOOT_S, start=start
    )
    programs = tmp_path / "bin"
    programs.mkdir()
    for name in ("gcloud", "gke-gcloud-auth-plugin"):
        (programs / name).write_text(script)
        (programs / name).chmod(0o755)
    path = f"{programs}:{os.environ['PATH']}"
    environment = {**os.environ, "PATH": path, "XDG_CACHE_HOME": str(tmp_path / "cache")}
    yield environment
    # The Job of a run that was killed would fail all further tests.
    if ours(kind):
        called(environment, "heal")


def words(*arguments: str) -> list[str]:
    return [sys.executable, "-m", "chaos", *arguments, *ON]


def called(cloud: Environment, *arguments: str) -> tuple[int, str]:
    done = subprocess.run(
        words(*arguments), cwd=ROOT, env=cloud, capture_output=True, text=True, timeout=RUN_S
    )
    return done.returncode, done.stdout + done.stderr


def experiment(folder: Path, original: Experiment) -> str:
    """Write a variant with fewer clients, short phases, and bounds loose enough for a slow machine."""
    variant = original.slowed(SHARE).adjusted(None, LONGEST_GAP_S).model_dump(mode="json") | {
        "name": f"gke-{original.name}",
        "steady_s": min(original.steady_s, LONGEST_STEADY_S),
        "targets": {},
    }
    end_s = max((step.after_s + step.hold_s for step in original.faults), default=0)
    if end_s > LONGEST_FAULTS_S:
        for step in variant["faults"]:
            step.update({key: step[key] * LONGEST_FAULTS_S / end_s for key in ("after_s", "hold_s")})
    path = folder / f"{variant['name']}.yaml"
    path.write_text(yaml.safe_dump(variant))
    return str(path)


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


@pytest.mark.parametrize("name", offered())
def test_experiment_passes_and_leaves_nothing_behind(
    name: str, cloud: Environment, kind: Settings, tmp_path: Path
) -> None:
    histories = f"gke-{name}/*/*.jsonl"
    before = set((ROOT / "build" / "chaos").rglob(histories))
    code, output = called(cloud, "run", experiment(tmp_path, load(name)), "--yes")
    assert code == 0, output
    (history,) = set((ROOT / "build" / "chaos").rglob(histories)) - before
    events = read(history)
    marks = [event.at for event in events if isinstance(event, FaultMark)]
    acknowledged = [e.completed for e in events if isinstance(e, Operation) and e.outcome == "ok"]
    assert len(marks) == 2 * len(load(name).faults)
    # Both clocks are the same here, so the writes must span the faults.
    assert all(min(acknowledged) < at < max(acknowledged) for at in marks)
    assert (ours(kind), chains(kind)) == ("", "")


def test_node_heals_itself_after_the_chaos_process_dies_and_heal_removes_the_rest(
    cloud: Environment, kind: Settings, tmp_path: Path
) -> None:
    cut = FaultStep(kind="link-cut", on="primary<>candidate", hold_s=110)
    path = experiment(tmp_path, load("pod-lost").with_faults([cut], "orphaned"))
    with subprocess.Popen(words("run", path, "--yes"), cwd=ROOT, env=cloud) as runner:
        wait_for(lambda: runner.poll() is not None or "KF-CHAOS" in chains(kind), RUN_S)
        assert runner.poll() is None, "the run ended before its fault"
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
