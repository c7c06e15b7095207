"""The confirmation with which a move begins, and the claim templates with which it ends."""

import io
import sys
from contextlib import nullcontext
from types import SimpleNamespace

import pytest
from rich.console import Console

from kube_flask.base.shell import Shell, StepFailed
from kube_flask.base.volumes import Template
from kube_flask.commands.grow.storage_class import command
from kube_flask.commands.grow.storage_class.command import Move
from kube_flask.installation.installation import Installation
from kube_flask.installation.stateful_sets import StatefulSet
from kube_flask.synth.settings.backup import SIZE_FOLLOWS


def stateful_set(size, annotations=()):
    claim = {"spec": {"resources": {"requests": {"storage": size}}}}
    return {
        "metadata": {"annotations": dict.fromkeys(annotations)},
        "spec": {"volumeClaimTemplates": [claim]},
    }


@pytest.mark.parametrize(
    ("component", "annotations", "size"),
    [("postgres-reader", [], "20Gi"), ("backup", [], "10Gi"), ("backup", [SIZE_FOLLOWS], "40Gi")],
)
def test_the_other_volumes_follow_the_size_that_an_interrupted_run_gave_the_voting_instances(
    tmp_path, component, annotations, size
):
    installation = Installation((), "db", "shop")
    kubectl = SimpleNamespace(get=lambda _kind, name, *_: {"postgres": stateful_set("20Gi")}[name])
    move = Move(installation, Shell(tmp_path / "log"), "fast", None)
    final = move._final_template(
        StatefulSet(installation, kubectl, component), stateful_set("10Gi", annotations)
    )
    assert final == Template(size, "fast")


@pytest.mark.usefixtures("default_signals")
@pytest.mark.parametrize(
    ("claims", "typed", "yes", "moves"),
    [
        (["data-postgres-0"], "", False, False),
        (["data-postgres-0"], "kube-flask\n", False, False),
        (["data-postgres-0"], "db\n", False, True),
        (["data-postgres-0"], "", True, True),
        ([], "", False, True),
    ],
)
def test_volumes_are_deleted_only_after_a_confirmation(tmp_path, monkeypatch, claims, typed, yes, moves):
    runs = []
    monkeypatch.setattr(sys, "stdin", io.StringIO(typed))
    monkeypatch.setattr(command, "run_steps", lambda *given: runs.append(given))
    monkeypatch.setattr(Move, "check", lambda _: None)
    monkeypatch.setattr(Move, "old_claims", lambda _: claims)
    with nullcontext() if moves else pytest.raises(StepFailed, match="nothing was deleted"):
        command.run(Installation((), "db", "shop"), "fast", None, Console(), tmp_path, yes=yes)
    assert bool(runs) is moves
