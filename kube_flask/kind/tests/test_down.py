"""`kube-flask down` deletes a kind cluster only after a confirmation."""

import io
import sys
from contextlib import nullcontext

import pytest
from rich.console import Console

from kube_flask.base.settings import Settings
from kube_flask.base.shell import StepFailed
from kube_flask.kind import down


@pytest.mark.parametrize(
    ("typed", "yes", "is_deleted"),
    [("", False, False), ("y\n", False, False), ("kube-flask\n", False, True), ("", True, True)],
)
def test_down_needs_the_clusters_name_or_yes(tmp_path, monkeypatch, typed, yes, is_deleted):
    deleted = []
    monkeypatch.setattr(sys, "stdin", io.StringIO(typed))
    monkeypatch.setattr(down.shutil, "which", lambda _: "docker")
    monkeypatch.setattr(down.docker, "engine", lambda _: object())
    monkeypatch.setattr(down.kind_cluster, "binary", lambda *_: "kind")
    monkeypatch.setattr(down.kind_cluster, "delete", lambda *given: deleted.append(given))
    with nullcontext() if is_deleted else pytest.raises(StepFailed, match="nothing was deleted"):
        down.run(Settings(root=tmp_path, cache=tmp_path), Console(), yes=yes)
    assert bool(deleted) is is_deleted
