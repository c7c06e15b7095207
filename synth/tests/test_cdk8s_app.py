"""`cdk8s synth` in a fresh clone: it sets up .venv, reads my.yaml, and keeps dist/ when it fails."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from kube_flask.synth.toolchain import prepare

ROOT = Path(__file__).parents[2]
PREVIOUS = {"0002-postgres.k8s.yaml": "previous"}
FAKE_PYTHON = f"""#!/bin/bash
case "$*" in
  -c*) exit "${{VERSION_CHECK_EXIT:-0}}" ;;
  "-m venv --clear .venv") echo venv >> calls; mkdir -p .venv/bin; cp "$0" .venv/bin/python ;;
  *"-m pip"*) echo pip >> calls; exit "${{PIP_EXIT:-0}}" ;;
  *) PYTHONPATH="{ROOT}" exec "{sys.executable}" -P "$@" ;;
esac
"""
"""A python3 that only records the calls of venv and pip, and runs the real synth."""
SETUP = ("bash", "synth/setup_venv.sh")


@pytest.fixture
def clone(tmp_path):
    for folder in ("synth", "dist", "bin"):
        (tmp_path / folder).mkdir()
    for name in ("cdk8s.yaml", "Makefile", "requirements.lock", "synth/cdk8s_app.sh", "synth/setup_venv.sh"):
        shutil.copy(ROOT / name, tmp_path / name)
    for name, text in PREVIOUS.items():
        (tmp_path / "dist" / name).write_text(text)
    (tmp_path / "bin/python3").write_text(FAKE_PYTHON)
    (tmp_path / "bin/python3").chmod(0o755)
    return tmp_path


def run(clone, *command, **environ):
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(("MAKE", "CDK8S"))}
    env = inherited | {"PATH": f"{clone / 'bin'}:{os.environ['PATH']}"} | environ
    return subprocess.run(command, cwd=clone, env=env, capture_output=True, text=True, check=False)


def cdk8s_synth(clone, *args, **environ):
    prepare(toolchain := {})
    command = [toolchain["JSII_NODE"], ROOT / "node_modules/.bin/cdk8s", "synth", "--no-check-upgrade", *args]
    return run(clone, *command, **environ)


def files(folder):
    return {path.name: path.read_text() for path in folder.iterdir()}


def calls(clone):
    return (clone / "calls").read_text().split() if (clone / "calls").exists() else []


@pytest.mark.install
def test_sets_up_the_venv_and_uses_my_yaml(clone):
    (clone / "my.yaml").write_text("namespace: shop")
    done = cdk8s_synth(clone)
    assert (done.returncode, calls(clone)) == (0, ["venv", "pip"]), done.stderr
    assert "installing Python packages into .venv" in done.stderr
    assert "using the settings in my.yaml" in done.stderr
    assert "namespace: shop" in files(clone / "dist")["0002-postgres.k8s.yaml"]
    assert files(clone / "build/cdk8s") == files(clone / "dist")


@pytest.mark.install
def test_the_app_of_make_synth_ignores_my_yaml(clone):
    app = "bash synth/cdk8s_app.sh --defaults"
    assert f"cdk8s synth --app '{app}'" in (clone / "Makefile").read_text()
    (clone / "my.yaml").write_text("namespace: shop")
    assert run(clone, *app.split()).returncode == 0
    assert files(clone / "dist") == files(ROOT / "dist")


@pytest.mark.install
def test_another_output_folder_leaves_dist_alone(clone):
    done = cdk8s_synth(clone, "--output", "other")
    assert "no my.yaml found, using the default settings" in done.stderr
    assert (files(clone / "other"), files(clone / "dist")) == (files(ROOT / "dist"), PREVIOUS)


@pytest.mark.install
@pytest.mark.parametrize(
    ("environ", "message"),
    [
        ({"VERSION_CHECK_EXIT": "1"}, "python3 must be version 3.15 or newer"),
        ({"PIP_EXIT": "1"}, "pip could not install"),
        ({}, "my.yaml: postgres.node is not a setting"),
    ],
)
def test_a_failure_keeps_the_previous_dist(clone, environ, message):
    (clone / "my.yaml").write_text("postgres: {node: 5}")
    done = cdk8s_synth(clone, **environ)
    assert done.returncode != 0
    assert message in done.stderr
    assert files(clone / "dist") == PREVIOUS


@pytest.mark.parametrize("order", [1, -1], ids=["make first", "cdk8s first"])
def test_make_and_cdk8s_share_one_venv(clone, order):
    for command in [("make", ".make/python"), SETUP][::order]:
        assert run(clone, *command).returncode == 0
    assert calls(clone) == ["venv", "pip"]


def test_setup_is_repeated_after_a_failure_and_after_the_lock_file_changed(clone):
    assert run(clone, *SETUP, PIP_EXIT="1").returncode == 1
    assert run(clone, *SETUP).returncode == 0
    os.utime(clone / ".make/python", (0, 0))
    assert run(clone, *SETUP).returncode == 0
    assert calls(clone) == ["venv", "pip"] * 3


@pytest.mark.parametrize("has_python", [True, False])
def test_a_symlinked_venv_is_never_rebuilt(clone, has_python):
    (clone / "shared/bin").mkdir(parents=True)
    if has_python:
        shutil.copy(clone / "bin/python3", clone / "shared/bin/python")
    (clone / ".venv").symlink_to("shared")
    assert (run(clone, *SETUP).returncode == 0) is has_python
    assert calls(clone) == []
