"""The gke target without a cluster: client placement, output parsing, clock offsets, manifests and commands."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import psycopg2
import pytest

from kube_flask.chaos.events import Operation, dump
from kube_flask.chaos.kube import NodeInfo, PodInfo
from kube_flask.chaos.target import TargetError
from kube_flask.chaos.targets.gke.clients import collected, offset_of
from kube_flask.chaos.targets.gke.gke_target import clients_node, helpers, job, packed
from kube_flask.chaos.targets.gke.nodes import Command, VirtualMachine, instances_in, into_pod, shells_in
from kube_flask.chaos.targets.health import Server
from kube_flask.chaos.targets.kubernetes import Snapshot, aim
from kube_flask.gke.settings import GkeSettings
from kube_flask.gke.tests.examples import SETTINGS
from kube_flask.synth.settings.load import load
from kube_flask.synth.settings.quantity import cpu_cores

ROOT = Path(__file__).parents[4]
MEMBERS = [Server("postgres-0", "primary"), Server("postgres-1", "standby", streaming=1)]
SEEN = Snapshot(MEMBERS, {"postgres-0": "a", "postgres-1": "b"}, {"pgpool-x": "c"}, ["a", "b", "c", "d"])


def node(name: str, ready: bool = True) -> NodeInfo:
    return NodeInfo(name, "10.0.0.1", "10.4.0.0/24", ready, 0.0, True)


def pod(component: str, node: str) -> PodInfo:
    return PodInfo(f"{component}-0", node, "10.4.0.9", True, False, "", "u", component)


@pytest.mark.parametrize(
    ("pods", "chosen"),
    [
        ([("postgres", "a")], "b"),
        ([("postgres", "a"), ("pgpool", "b")], "c"),
        ([("postgres", "a"), ("pgpool", "b"), ("todo", "c")], "c"),
        ([("postgres", "a"), ("postgres", "c")], "b"),
    ],
)
def test_clients_avoid_instance_nodes_and_if_possible_pooler_nodes(
    pods: list[tuple[str, str]], chosen: str
) -> None:
    assert (
        clients_node([node("a"), node("b"), node("c"), node("d", False)], [pod(*it) for it in pods]) == chosen
    )


def test_no_free_node_for_the_clients_is_an_error() -> None:
    with pytest.raises(TargetError, match="none is left for the clients"):
        clients_node([node("a"), node("b", ready=False)], [pod("postgres", "a")])


@pytest.mark.parametrize(
    ("aims_at", "on", "nodes"),
    [
        ("node", "primary", ["a"]),
        ("node", "d", ["d"]),
        ("link", "primary<>standby", ["a", "b"]),
        ("member", "primary", []),
        ("cluster", "cluster", []),
    ],
)
def test_which_nodes_a_fault_hits(aims_at: str, on: str, nodes: list[str]) -> None:
    assert SEEN.hit(aims_at, aim(SEEN, aims_at, on)) == nodes


def test_clock_offset_comes_from_the_shortest_round_trip() -> None:
    assert offset_of([(10.0, 100.0, 14.0), (20.0, 110.5, 21.0), (30.0, 119.0, 33.0)]) == (-90.0, 0.5)


def operation(at: float) -> Operation:
    return Operation("pgpool", "r-1", at, at, at + 1, "ok")


def test_remote_history_is_shifted_to_the_local_clock_and_must_be_complete() -> None:
    line = json.dumps(dump(operation(5.0)))
    events, summary = collected(f"{line}\n{json.dumps({'lines': 1, 'error': ''})}\n", 100.0)
    assert (events, summary["error"]) == ([operation(105.0)], "")
    for torn in ("", line, f'{line}\n{{"lines": 2}}', f'{line[:9]}\n{{"lines": 1}}'):
        with pytest.raises(TargetError, match="clients' history"):
            collected(torn, 0.0)


def test_vms_are_parsed_from_gcloud_output() -> None:
    item: dict[str, Any] = {
        "name": "gke-a",
        "status": "STOPPING",
        "zone": "https://x/zones/us-central1-a",
        "creationTimestamp": "2026-11-28T10:00:00.000-08:00",
        "metadata": {
            "items": [{"key": "created-by", "value": "projects/1/zones/z/instanceGroupManagers/grp"}]
        },
    }
    made = VirtualMachine("stopping", "us-central1-a", "grp", "2026-11-28T10:00:00.000-08:00")
    lone = VirtualMachine("running", "z", "")
    other = {"name": "b", "status": "RUNNING", "zone": "z"}
    assert instances_in(json.dumps([item, other])) == {"gke-a": made, "b": lone}


def test_only_ready_non_terminating_pods_run_commands() -> None:
    def one(name: str, ready: str, **more: str) -> dict[str, Any]:
        status = {"conditions": [{"type": "Ready", "status": ready}]}
        return {"metadata": {"name": name, **more}, "spec": {"nodeName": name[0]}, "status": status}

    items = [
        one("a1", "True"),
        one("b1", "False"),
        one("c1", "True", deletionTimestamp="now"),
        one("c2", "True"),
    ]
    assert shells_in(json.dumps({"items": items})) == {"a": "a1", "c": "c2"}


def test_helper_objects_are_owned_by_the_job() -> None:
    made = helpers("r/pgpool:1", ("postgres-0",), "me", "uid-1")["items"]
    assert [item["metadata"]["name"] for item in made] == [
        "kube-flask-chaos-shells",
        "chaos-pgpool-me",
        "chaos-postgres-0-me",
    ]
    assert {item["metadata"]["ownerReferences"][0]["uid"] for item in made} == {"uid-1"}
    assert "ownerReferences" not in helpers("i", (), "me", "")["items"][0]["metadata"]
    spec = job("d", "r/pgpool:1")["spec"]
    assert spec["activeDeadlineSeconds"] > 0
    assert spec["template"]["spec"]["nodeSelector"] == {"kubernetes.io/hostname": "d"}


GKE_KEEPS_M = 70
"""Millicores that GKE reserves on a node with two cores."""
ON_EACH_M = 305
"""Millicores of GKE's own pods on every node: fluentbit, gke-metadata-server, kube-proxy."""
ON_ONE_M = 2 * 260
"""Millicores of the two DNS pods, which may both run on the clients' node."""


def test_clients_fit_on_a_node_of_the_default_machine_type() -> None:
    cores = int(GkeSettings.machine_type.rpartition("-")[2])
    platform = load("gke")
    # Anti-affinity allows at most one pgpool and one todo pod on the clients' node, which has no PostgreSQL instance.
    beside = sum(cpu_cores(part.resources.cpu) for part in (platform.pgpool, platform.todo))
    shells = helpers("i", (), "me", "")["items"][0]
    requested = [
        made["spec"]["template"]["spec"]["containers"][0]["resources"]["requests"]["cpu"]
        for made in (job("d", "i"), shells)
    ]
    free = cores - beside - (GKE_KEEPS_M + ON_EACH_M + ON_ONE_M) / 1000
    assert sum(map(cpu_cores, requested)) <= free


@pytest.mark.parametrize("text", ["{}", "it's\n$JOB_UID"])
def test_printed_command_line_passes_the_same_input(text: str) -> None:
    line = Command(("cat", "-", "/dev/null"), text).line
    output = subprocess.run(
        ["sh", "-c", line], capture_output=True, text=True, env={"JOB_UID": "7"}, check=True
    ).stdout
    assert output == text.replace("$JOB_UID", "7") + "\n"


def test_exec_with_stdin_exits_when_its_input_closes() -> None:
    words = into_pod(SETTINGS, "postgres-0", "sh", "-c", "echo up; exec cat", stdin="").words
    assert words[words.index("exec") :][:3] == ("exec", "--stdin", "postgres-0")
    with subprocess.Popen(words[words.index("--") + 1 :], stdin=-1, stdout=-1) as process:
        assert process.stdin is not None
        assert process.stdout is not None
        assert process.stdout.readline() == b"up\n"
        process.stdin.close()
        assert process.wait(10) == 0


def test_printed_command_expands_variables_but_not_scripts() -> None:
    line = Command(("echo", "$POD", "$x $1")).line
    assert (
        subprocess.run(["sh", "-c", f"POD=a; x=b; {line}"], capture_output=True, text=True).stdout
        == "a $x $1\n"
    )


def test_printed_command_stores_its_output_in_a_variable() -> None:
    line = Command(("cat",), "seven", into="JOB_UID").line
    assert (
        subprocess.run(["sh", "-c", f"{line}\necho $JOB_UID"], capture_output=True, text=True).stdout
        == "seven\n"
    )


def test_packed_source_imports_without_the_hosts_libraries(tmp_path: Path) -> None:
    subprocess.run(f"{packed(ROOT)} | tar x", shell=True, cwd=tmp_path, check=True)
    assert not list(tmp_path.glob("kube_flask/chaos/**/tests"))
    # -S hides this environment's packages. Of the image's packages, the clients may use only psycopg2.
    for installed in Path(psycopg2.__file__).parents[1].glob("psycopg2*"):
        (tmp_path / installed.name).symlink_to(installed)
    modules = ("targets.clients_in_pod", "targets.clients", "observers.watch", "clients.generator")
    needed = ", ".join(f"kube_flask.chaos.{module}" for module in modules)
    done = subprocess.run(
        [sys.executable, "-ES", "-W", "error", "-c", f"import {needed}"],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
