"""The files of `--format helm`. e2e/test_helm_template.py checks what Helm renders from them."""

import json
import subprocess

import pytest
import yaml

from ha.commands.refused_pods import refusal
from kube_flask.synth.__main__ import main
from kube_flask.synth.helm.objects import LOG_IN
from kube_flask.synth.helm.output import NAMESPACE, STATIC


def test_a_parent_chart_is_not_overwritten(tmp_path, capsys):
    (tmp_path / "Chart.yaml").write_text("name: app\n")
    assert main(["--format=helm", f"--out={tmp_path}"]) == 2
    assert "give a new or empty folder" in capsys.readouterr().err
    assert {one.name: one.read_text() for one in tmp_path.iterdir()} == {"Chart.yaml": "name: app\n"}


@pytest.mark.parametrize(("out", "message"), [("-", "a chart needs a folder"), (__file__, "give a folder")])
def test_a_chart_needs_a_folder(capsys, out, message):
    assert main(["--format=helm", f"--out={out}"]) == 2
    assert message in capsys.readouterr().err


@pytest.mark.full
def test_a_chart_is_rewritten_without_stale_files_or_a_namespace(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    options, chart = (
        ["--format=helm", "--set=name=shop", "--set=namespace=web"],
        tmp_path / "charts/shop-kube-flask",
    )
    assert main([*options, "--set=todo.enabled=true"]) == 0
    assert "images.registry is not set" in capsys.readouterr().err
    assert main([*options, "--set=todo.enabled=false", "--set=images.registry=registry.example/db"]) == 0
    assert "images.registry is not set" not in capsys.readouterr().err
    assert yaml.safe_load((chart / "Chart.yaml").read_text())["kubeVersion"] == ">=1.33.0-0"
    files = json.loads((chart / "index.json").read_text())["files"]
    assert sorted(f"manifests/{one.name}" for one in (chart / "manifests").iterdir()) == files
    assert not any("todo" in name for name in files)
    objects = [one for name in files for one in yaml.load_all((chart / name).read_text(), yaml.CSafeLoader)]
    assert {one["metadata"].get("namespace") for one in objects} == {None, NAMESPACE}
    assert not {one["kind"] for one in objects} & {"Namespace", "ValidatingWebhookConfiguration"}
    for template in (chart / "templates").iterdir():
        assert template.read_bytes() == (STATIC / "templates" / template.name).read_bytes()


REFUSED = [{"involvedObject": {"uid": "ours"}, "lastTimestamp": "2030", "message": "denied"}]


@pytest.mark.parametrize(
    ("kind", "status", "events", "expected"),
    [
        ("StatefulSet", {"replicas": 2}, REFUSED, "denied"),
        ("StatefulSet", {"replicas": 3}, REFUSED, ""),
        ("StatefulSet", {"replicas": 2}, [REFUSED[0] | {"involvedObject": {"uid": "other"}}], ""),
        ("Job", {}, REFUSED, "denied"),
        ("Job", {"active": 1}, REFUSED, ""),
        ("Job", {"conditions": [{"type": "Complete", "status": "True"}]}, REFUSED, ""),
        (
            "Deployment",
            {"conditions": [{"type": "ReplicaFailure", "status": "True", "message": "no"}]},
            [],
            "no",
        ),
        ("Deployment", {}, REFUSED, ""),
    ],
)
def test_helm_test_names_a_refusal_only_while_a_pod_is_missing(kind, status, events, expected):
    workload = {"kind": kind, "metadata": {"uid": "ours"}, "spec": {"replicas": 3}, "status": status}
    assert refusal(workload, events) == expected


def test_helm_test_logs_in_with_its_own_password_and_no_other_libpq_variable(tmp_path):
    for program, script in (("python3", "true"), ("psql", "env | grep ^PG")):
        (tmp_path / program).write_text(f"#!/bin/sh\n{script}")
        (tmp_path / program).chmod(0o755)
    env = {
        "PATH": f"{tmp_path}:/usr/bin:/bin",
        "MONITOR_PASSWORD": "own",
        "PGPASSWORD": "a",
        "PGSERVICE": "b",
    }
    printed = subprocess.check_output(["sh", "-ec", LOG_IN, "test", "url"], env=env, text=True)
    assert printed.split() == ["url", "PGPASSWORD=own"]
