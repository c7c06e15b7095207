"""The `kube-flask` command of a clone: `make install` links it, and messages show a path that works."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from kube_flask.typed import typed

ROOT = Path(__file__).parents[2]


def install(folder: Path) -> subprocess.CompletedProcess[str]:
    command = ["make", "--no-print-directory", "--old-file=.make/python", "install", f"BIN={folder}"]
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)


@pytest.mark.install
def test_the_linked_program_works_from_any_directory(tmp_path: Path) -> None:
    output = install(tmp_path / "bin").stdout.splitlines()
    assert "is not on PATH" in output[-2]
    assert output[-1].startswith("next: kube-flask up ")
    assert install(tmp_path / "bin").returncode == 0
    (tmp_path / "my.yaml").write_text("images: {registry: corp.example/db}\n")
    words = [tmp_path / "bin" / "kube-flask", "synth", "--settings", "my.yaml", "--out", "-"]
    done = subprocess.run(words, cwd=tmp_path, env={}, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr) == (0, "")
    objects = list(yaml.load_all(done.stdout, yaml.CSafeLoader))
    assert (objects[0]["kind"], objects[-1]["kind"]) == ("Namespace", "NetworkPolicy")
    assert "image: corp.example/db/postgres:" in done.stdout
    assert (tmp_path / "bin" / "kubectl-kube_flask").samefile(words[0])
    assert {path.name for path in tmp_path.iterdir()} == {"bin", "my.yaml"}


@pytest.mark.parametrize("target", ["", "/nowhere/kube-flask"])
def test_install_does_not_overwrite_another_program(tmp_path: Path, target: str) -> None:
    there = tmp_path / "kube-flask"
    there.symlink_to(target) if target else there.write_text("mine")
    done = install(tmp_path)
    assert (done.returncode, "is another program" in done.stdout) == (2, True)
    assert os.readlink(there) == target if target else there.read_text() == "mine"


def test_suggested_commands_use_the_full_path_unless_the_program_is_on_path(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    own = tmp_path / "bin" / "kube-flask"
    own.parent.mkdir()
    own.touch(0o755)
    monkeypatch.setattr(sys, "executable", str(own.with_name("python")))
    monkeypatch.setenv("PATH", str(own.parent))
    assert typed("run `kube-flask up`") == "run `kube-flask up`"
    monkeypatch.setenv("PATH", "")
    assert typed("run `kube-flask up`") == f"run `{own} up`"
    monkeypatch.chdir(tmp_path)
    others = "; kubectl -n kube-flask get pods; docker kill kube-flask-worker"
    assert typed(f"kube-flask down{others}") == f"bin/kube-flask down{others}"
