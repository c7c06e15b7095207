"""The claim templates with which a move ends."""

from types import SimpleNamespace

import pytest

from cluster.operations.installation import Installation
from cluster.operations.stateful_sets import StatefulSet
from cluster.shell import Shell
from cluster.storage_class.command import Move
from cluster.volumes import Template
from synth.settings.backup import SIZE_FOLLOWS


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
